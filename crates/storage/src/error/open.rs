//! Why a directory cannot be opened.
//!
//! Each message states the finding, that nothing was changed, and the remedy.

use std::io;

use mainstay_world::ErrorClass;

use crate::{
    entry::LogPosition,
    error::{
        corruption::{Corruption, CorruptionKind, RecordError, VoteFileError},
        failure::is_full,
    },
    identity::{DAMAGE_REMEDY, ForeignFileError},
};

/// Why this node must not use the directory.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A call to the disk failed.
    #[error("cannot {action} {file}")]
    File {
        /// The call that failed.
        action: FileAction,
        /// The file's name.
        file: String,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// There is no room for the segment or the vote file that is written at start.
    #[error("no room to {action} {file}; free some space and start again, nothing was lost")]
    NoRoom {
        /// The call that failed.
        action: FileAction,
        /// The file's name.
        file: String,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// A file of another node, cluster, epoch or program, or with a newer format.
    #[error("{file} cannot be used; nothing was changed, {}", source.remedy())]
    Foreign {
        /// The file's name.
        file: String,
        /// The reason.
        #[source]
        source: ForeignFileError,
    },
    /// A file was damaged after it was written.
    #[error(
        "{file} is damaged at byte {offset} and acknowledged writes may be missing; nothing was \
         changed, {DAMAGE_REMEDY}"
    )]
    Damaged {
        /// The file's name.
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The kind of damage.
        #[source]
        source: Corruption,
    },
    /// A file that must exist is missing.
    #[error(
        "the directory has no {missing} though it has {present}; a file was removed or lost, \
         {DAMAGE_REMEDY}"
    )]
    Missing {
        /// The kind of the missing file.
        missing: &'static str,
        /// The kind of the file that proves that it existed.
        present: &'static str,
    },
    /// The oldest segments are missing, and no snapshot covers their entries.
    #[error(
        "the log begins after {purged}, but the snapshot covers {}; a file was removed or lost, \
         {DAMAGE_REMEDY}",
        covered.map_or_else(|| "nothing".to_owned(), |covered| covered.to_string())
    )]
    BeginningMissing {
        /// The position before the first entry of the log.
        purged: LogPosition,
        /// The last position that the newest snapshot covers.
        covered: Option<LogPosition>,
    },
}

impl OpenError {
    /// Whether files of this node are damaged, unreadable or missing, as opposed to those of another
    /// node or version, or a disk that is full.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::File { action, source, .. } => {
                *action == FileAction::Read
                    && ErrorClass::of(source) == ErrorClass::Permanent
                    && source.kind() != io::ErrorKind::PermissionDenied
            }
            Self::NoRoom { .. } => false,
            Self::Foreign { source, .. } => source.is_damage(),
            Self::Damaged { source, .. } => {
                !matches!(source.0, CorruptionKind::Record(RecordError::Kind(_)))
            }
            Self::Missing { .. } | Self::BeginningMissing { .. } => true,
        }
    }

    pub(crate) fn vote(file: &str, fault: VoteFileError) -> Self {
        match fault {
            VoteFileError::Foreign(source) => Self::foreign(file, source),
            fault => Self::damaged(file, 0, fault.into()),
        }
    }

    pub(crate) fn file(action: FileAction, file: &str, source: io::Error) -> Self {
        let file = file.to_owned();
        if is_full(&source) {
            Self::NoRoom { action, file, source }
        } else {
            Self::File { action, file, source }
        }
    }

    pub(crate) fn foreign(file: &str, source: ForeignFileError) -> Self {
        Self::Foreign { file: file.to_owned(), source }
    }

    pub(crate) fn damaged(file: &str, offset: u64, damage: CorruptionKind) -> Self {
        Self::Damaged { file: file.to_owned(), offset, source: Corruption(damage) }
    }
}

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
