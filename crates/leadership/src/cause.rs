//! The explanation of an election. It is sent to peers and stored, so variants keep their order.

use serde::{Deserialize, Serialize};

/// Why there was an election.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, derive_more::Display)]
pub enum ElectionCause {
    /// No leader was known: a cluster's first election, or one after this node's restart.
    #[display("no leader was known")]
    NoLeader,
    /// The leader was silent: phi passed the threshold in force, and the leader lease had expired.
    #[display("the leader was silent (suspicion level phi {phi:.1}, threshold {threshold:.1})")]
    Silence {
        /// Phi of the silence when the campaign began.
        phi: f64,
        /// The threshold that it passed.
        threshold: f64,
    },
    /// The leader sent nothing for the longest time that the detector may veto an election, or
    /// until openraft's election timer fired.
    #[display("the leader's lease expired")]
    LeaseExpired,
    /// The leader's disk stalled and it handed over.
    #[display("the leader's disk stalled (a sync of {oldest_sync_ms} ms, budget {budget_ms} ms)")]
    Stall {
        /// Age of its oldest unfinished sync, in milliseconds.
        oldest_sync_ms: u64,
        /// The stall budget that it passed, in milliseconds.
        budget_ms: u64,
    },
    /// The leader's storage failed and it handed over.
    #[display("the leader's storage failed")]
    StorageFailed,
    /// The leader's event loop lagged and it handed over.
    #[display("the leader lagged by {lag_ms} ms")]
    Lag {
        /// By how much its timers were late, in milliseconds.
        lag_ms: u64,
    },
    /// No quorum responded to the leader in time, over links that were slow to it alone, and it
    /// handed over.
    #[display("no quorum answered the leader for {quorum_age_ms} ms")]
    NoQuorum {
        /// The time since a quorum last confirmed it, in milliseconds.
        quorum_age_ms: u64,
    },
    /// An operator asked for another leader.
    #[display("an operator asked for it")]
    Operator,
    /// The leader shut down gracefully and handed over.
    #[display("the leader shut down")]
    Shutdown,
    /// Another node won, and has not reported the cause.
    #[display("the new leader has not told why")]
    Untold,
    /// The leader's disk was nearly full and it handed over to a voter with space.
    #[display("the leader's disk was nearly full")]
    DiskFull,
    /// The leader did not hear voters that another one heard, and it handed over to that one.
    #[display("the leader did not hear {voters} voters that another one heard")]
    Unheard {
        /// How many voters did not respond to it.
        voters: u64,
    },
    /// The leader's disk had become much slower than its peers', and it handed over.
    #[display("the leader's disk had become slow")]
    SlowDisk,
    /// The leader's links had become much slower than those among its peers, and it handed over.
    #[display("the leader's links had become slow")]
    SlowLinks,
    /// The leader handed over to a voter of the preferred zone.
    #[display("leadership returned to the preferred zone")]
    PreferredZone,
    /// The leader's store was damaged and it handed over.
    #[display("the leader's store was damaged")]
    Damaged,
    /// The leader's options did not suffice for the stored rules, and it handed over.
    #[display("the leader's options did not suffice")]
    Options,
    /// The leader's connections had closed, and its port refused new ones.
    #[display("the leader crashed (its connections closed and its port refused new ones)")]
    Crash,
}

impl ElectionCause {
    /// The cause in one word, as the API and the metrics show it.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::NoLeader => "no_leader",
            Self::Silence { .. } => "silence",
            Self::LeaseExpired => "lease_expired",
            Self::Stall { .. } => "stall",
            Self::StorageFailed => "storage_failed",
            Self::Lag { .. } => "lag",
            Self::NoQuorum { .. } => "no_quorum",
            Self::Operator => "operator",
            Self::Shutdown => "shutdown",
            Self::Untold => "untold",
            Self::DiskFull => "disk_full",
            Self::Unheard { .. } => "unheard",
            Self::Damaged => "damaged",
            Self::Options => "options",
            Self::Crash => "crash",
            Self::SlowDisk => "slow_disk",
            Self::SlowLinks => "slow_links",
            Self::PreferredZone => "preferred_zone",
        }
    }

    /// Whether a leader handed over because it could not write, or only slowly.
    #[must_use]
    pub const fn is_leader_fault(&self) -> bool {
        matches!(
            self,
            Self::Stall { .. }
                | Self::StorageFailed
                | Self::Lag { .. }
                | Self::NoQuorum { .. }
                | Self::DiskFull
                | Self::Unheard { .. }
                | Self::Damaged
                | Self::SlowDisk
                | Self::SlowLinks
        )
    }

    /// Every name that [`Self::as_str`] can return.
    pub const WORDS: [&'static str; 18] = [
        "no_leader",
        "silence",
        "lease_expired",
        "stall",
        "storage_failed",
        "lag",
        "no_quorum",
        "operator",
        "shutdown",
        "untold",
        "disk_full",
        "unheard",
        "slow_disk",
        "slow_links",
        "preferred_zone",
        "damaged",
        "options",
        "crash",
    ];
}
