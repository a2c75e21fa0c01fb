//! Permanent failures of storage, and the detection of a full disk.

use std::{io, sync::Arc};

use mainstay_world::ErrorClass;

use crate::error::corruption::Corruption;

/// Why storage cannot accept writes any more. After a failure nothing is written or synced. The
/// remedy is a restart, which rewrites what it reads and trusts only what it could sync.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StorageFailure {
    /// A write failed. Whether any of it was written is unknown.
    #[error("cannot write {file} at byte {offset}; the outcome is unknown, restart the node")]
    Write {
        /// The file's name.
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The error of the disk.
        #[source]
        source: Arc<io::Error>,
    },
    /// A sync failed. Data written since the previous sync may or may not be durable.
    #[error("cannot sync {file}; what was last written may be lost, restart the node")]
    Sync {
        /// The file's name, or the directory.
        file: String,
        /// The error of the disk.
        #[source]
        source: Arc<io::Error>,
    },
    /// A file of the log cannot be created, opened or read.
    #[error("cannot {action} {file}; nothing was changed, restart the node")]
    File {
        /// The failed action, as a verb.
        action: &'static str,
        /// The file's name.
        file: String,
        /// The error of the disk.
        #[source]
        source: Arc<io::Error>,
    },
    /// A part of the log that was valid before is damaged now.
    #[error(
        "{file} is damaged at byte {offset}; the disk does not keep what it is given, \
         restart the node and see docs/runbook/damaged-data.md"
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
    /// Storage was shut down before this could be written. Nothing was written.
    #[error("storage has been shut down; nothing was written")]
    Stopped,
}

impl StorageFailure {
    pub(crate) fn write(file: &str, offset: u64, source: io::Error) -> Self {
        Self::Write { file: file.to_owned(), offset, source: Arc::new(source) }
    }

    pub(crate) fn sync(file: &str, source: io::Error) -> Self {
        Self::Sync { file: file.to_owned(), source: Arc::new(source) }
    }

    /// The error of the disk, if there is one.
    pub(crate) fn cause(&self) -> Option<&io::Error> {
        match self {
            Self::Write { source, .. } | Self::Sync { source, .. } | Self::File { source, .. } => {
                Some(source)
            }
            Self::Damaged { .. } | Self::Stopped => None,
        }
    }

    /// Whether the cause may be temporary, so that the pending data can be written to another file.
    pub(crate) fn is_retryable(&self) -> bool {
        self.cause().is_some_and(|error| ErrorClass::of(error) != ErrorClass::Permanent)
    }

    pub(crate) fn file(action: &'static str, file: &str, source: io::Error) -> Self {
        Self::File { action, file: file.to_owned(), source: Arc::new(source) }
    }
}

/// Whether the error means that the disk is full.
pub(crate) fn is_full(error: &io::Error) -> bool {
    ErrorClass::of(error) == ErrorClass::Full
}

/// Whether there is enough free space to accept writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FreeSpaceState {
    /// The next segment is ready and there is room for a snapshot.
    Ok,
    /// The reserve is being used up: accept no new proposals until it is restored.
    ReserveUsed,
}
