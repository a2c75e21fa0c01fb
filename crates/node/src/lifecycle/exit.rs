//! The ways in which a node ends.

use mainstay_replica::shared_store::AppliedPosition;
use tokio::sync::watch;

/// Why a node ended in an orderly way.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum ExitReason {
    /// It was told to stop.
    #[display("it was told to stop")]
    Requested,
    /// Its storage failed. A supervisor should restart it.
    #[display("its storage failed: {why}")]
    StorageFailed {
        /// The error.
        why: String,
    },
    /// The cluster removed it. Restarting it with the same directory has no use.
    #[display("the cluster removed it")]
    Removed,
}

impl ExitReason {
    /// The exit code of a process that runs one node: 74 (`EX_IOERR` of sysexits.h) if the storage
    /// failed, otherwise 0.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Requested | Self::Removed => 0,
            Self::StorageFailed { .. } => 74,
        }
    }
}

/// How one run of a node has ended.
pub(super) enum RunEnd {
    Exit(ExitReason),
    /// A repair needs another run. The channel closes when the store of this one is freed.
    Restart(watch::Receiver<AppliedPosition>),
}
