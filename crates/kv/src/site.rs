//! The role of a cluster in a pair of sites: primary or standby, and in which epoch.
//!
//! A standby applies the envelopes of the primary, wrapped in [`Command::Replicated`], and nothing
//! else, so both have the same sequence, clock and hash. The [`Site`] is the one thing in which
//! they differ. It is replicated within its cluster and stored in snapshots, but is no part of the
//! hash.
//!
//! The store only enforces the role. When to change it is decided above it.
//!
//! [`Command::Replicated`]: crate::Command::Replicated

mod command;
mod event;

use serde::{Deserialize, Serialize};

pub use command::{PrimaryBaseSnapshot, SiteChange, SiteCommand};
pub use event::{SiteEvent, SiteEventKind};

/// The first format with [`SiteRole::Draining`], and in which a closed site may open again in the
/// same chain.
pub const DRAINING_FORMAT: u64 = 6;

/// The role of a cluster and how it got that role. The default is a primary whose role never
/// changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The number of changes so far. A change names it, so that of two concurrent ones only the
    /// first takes effect.
    pub changes: u64,
    /// The cluster's role.
    pub role: SiteRole,
    /// The chain that it writes or follows. While that is its own first one, the id is 0, and
    /// `home` is the pair that it was restored or recovered from, if any.
    pub chain: Chain,
    /// Set while a standby is taking over.
    pub takeover: Option<Takeover>,
    /// The entry that made it the primary; its chain begins after it.
    pub opened_at: Option<SiteLogPosition>,
    /// Holds [`Self::closing_entry`] or [`Self::reopened_at`], depending on the role; read it through
    /// them. Both entries have the same sequence and state.
    pub closed_at: Option<SiteLogPosition>,
    /// The first segment that a standby has not applied completely.
    pub next_segment: u64,
    /// The base of this chain from which a standby was filled, if any.
    pub base: Option<PrimaryBaseSnapshot>,
    /// The ids of the newest chains before this one, oldest first.
    pub earlier_chains: Vec<u64>,
    /// The newest events, oldest first.
    pub history: Vec<SiteEvent>,
}

/// The role of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteRole {
    /// It takes writes.
    #[default]
    Primary,
    /// It was the primary and applies nothing: it is switching over, or has found that another site
    /// took over.
    Closed(Option<Successor>),
    /// It applies the entries of the chain.
    Standby,
    /// Its state does not belong to the chain and has to be replaced by a base.
    Filling,
    /// As `Closed`, at the beginning of a switchover: it archives its last entries, and has not
    /// tried to end its chain. Needs format 6.
    Draining(Successor),
}

/// The standby that a switchover makes the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Successor {
    /// Its cluster.
    pub cluster_id: u64,
    /// Whether it switches back as soon as it can.
    pub is_drill: bool,
}

/// Identifies a chain. Every epoch has its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chain {
    /// Its id, which names its directory in the archive.
    pub id: u64,
    /// Its epoch.
    pub epoch: u64,
    /// The cluster that was the first primary; it identifies the pair of sites.
    pub home: u64,
}

/// Who ordered a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Takeover {
    /// The standby itself, when the permit expired.
    Automatic,
    /// An operator.
    Requested,
    /// An operator, regardless of which site holds the permit.
    Forced,
}

/// An entry of this cluster's log, and the state after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteLogPosition {
    /// The log index.
    pub index: u64,
    /// The term.
    pub term: u64,
    /// The store's sequence.
    pub sequence: u64,
    /// The store's revision.
    pub revision: u64,
    /// The highest wall time of all entries so far, in milliseconds since 1970. It lies in the
    /// future if a leader's clock was ever ahead.
    pub wall_ms: u64,
    /// The store's hash.
    pub hash: u128,
}

impl Site {
    /// Whether the cluster applies its clients' commands.
    #[must_use]
    pub const fn is_primary(&self) -> bool {
        matches!(self.role, SiteRole::Primary)
    }

    /// Whether it was the primary, and applies nothing now.
    #[must_use]
    pub const fn is_closed(&self) -> bool {
        matches!(self.role, SiteRole::Closed(_) | SiteRole::Draining(_))
    }

    /// At a closed site: the entry that closed it. Its chain ends there at the latest.
    #[must_use]
    pub fn closing_entry(&self) -> Option<SiteLogPosition> {
        self.closed_at.filter(|_at| self.is_closed())
    }

    /// At a primary that has taken a switchover back in this chain: the entry that opened it again.
    #[must_use]
    pub fn reopened_at(&self) -> Option<SiteLogPosition> {
        self.closed_at.filter(|_at| self.is_primary())
    }

    /// A change based on this site's present state; it alters nothing until its fields are set.
    #[must_use]
    pub const fn change(&self) -> SiteChange {
        let Self { changes, role, chain, takeover, .. } = *self;
        SiteChange { changes, role, chain, takeover, jump_above: None, event: None }
    }
}

/// The highest numbers that a cluster is known to have used. A new epoch must exceed them, after a
/// recovery, a restore or a failover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HighWaterMarks {
    /// The sequence.
    pub sequence: u64,
    /// The revision.
    pub revision: u64,
}

impl HighWaterMarks {
    /// The higher of each number.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            sequence: self.sequence.max(other.sequence),
            revision: self.revision.max(other.revision),
        }
    }
}
