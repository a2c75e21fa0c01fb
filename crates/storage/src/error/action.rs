//! The calls to a file that can fail at a start.

use std::fmt;

/// A call to the disk; it is displayed as a verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is the call of its name")]
pub enum FileAction {
    Read,
    Open,
    List,
    LookFor,
    Measure,
    Create,
    Fill,
    Write,
    Copy,
    Sync,
    Rename,
    Enter,
    Remove,
    Close,
}

impl fmt::Display for FileAction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Read => "read",
            Self::Open => "open",
            Self::List => "list",
            Self::LookFor => "look for",
            Self::Measure => "measure",
            Self::Create => "create",
            Self::Fill => "fill",
            Self::Write => "write",
            Self::Copy => "copy",
            Self::Sync => "sync",
            Self::Rename => "rename",
            Self::Enter => "enter in its directory",
            Self::Remove => "remove",
            Self::Close => "close",
        })
    }
}
