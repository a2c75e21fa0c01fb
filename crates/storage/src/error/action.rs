//! The calls to a file that can fail at a start.

/// A call to the disk; it is displayed as a verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "lowercase")]
#[expect(missing_docs, reason = "each is the call of its name")]
pub enum FileAction {
    Read,
    Open,
    List,
    #[display("look for")]
    LookFor,
    Measure,
    Create,
    Fill,
    Write,
    Copy,
    Sync,
    Rename,
    #[display("enter in its directory")]
    Enter,
    Remove,
    Close,
}
