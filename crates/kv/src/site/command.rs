//! The commands that concern the site, and the rules that it shares with the other one. All of them
//! can be repeated, also by another leader: those that depend on a state name it, and are refused in
//! any other.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    SettingValues, TokenVerifier,
    losses::RecordedLoss,
    pair::PairRules,
    site::{Chain, HighWaterMarks, SiteEvent, SiteRole, Takeover},
};

/// A command that concerns the site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteCommand {
    /// Changes the role or the chain.
    Change(SiteChange),
    /// Adds an event to the history, or replaces the one of the same time, kind and epoch.
    Note(SiteEvent),
    /// Changes nothing. The leader acknowledges it once it would survive a failover; all earlier
    /// entries then would, too.
    Barrier {
        /// The epoch of [`Site::chain`](crate::Site::chain) in which those entries were applied.
        epoch: u64,
    },
    /// Marks a segment as applied. A standby with another hash has to be filled again.
    Checkpoint {
        /// The epoch of the chain.
        epoch: u64,
        /// The number of the segment.
        segment: u64,
        /// The sequence at its end.
        sequence: u64,
        /// The primary's hash there, if it was recorded.
        hash: Option<u128>,
    },
    /// The next bytes of a base. The last ones replace the state and make the site a standby.
    Fill {
        /// The epoch of the chain.
        epoch: u64,
        /// The base.
        base: PrimaryBaseSnapshot,
        /// The offset of these bytes in the base; 0 restarts the fill.
        offset: u64,
        /// A part of the chunks of its snapshot, each preceded by its length (u32, little endian).
        bytes: Bytes,
    },
    /// Changes some settings of both sites, and leaves the others; needs format 5.
    ChangeSettings(SettingValues),
    /// Replaces the rules of both sites; needs format 5.
    ChangePair {
        /// The [`Pair::version`](crate::Pair::version) that is replaced; 0 if no rules are stored.
        replaces: u64,
        /// The new rules; `None` if the cluster has no archive any more.
        rules: Option<PairRules>,
    },
    /// Records writes that a member of the primary has and the others lack; needs format 5.
    RecordLoss(RecordedLoss),
    /// Renews a lease, with another time to live from now on; needs format 6. It is here because
    /// [`Command`](crate::Command) cannot grow, and counts as a keep-alive everywhere.
    ExtendLease {
        /// The lease.
        id: u64,
        /// Its new time to live.
        ttl_ms: u64,
    },
    /// Makes both sites accept the tokens that this public key verifies; needs format 8.
    AddTokenVerifier(TokenVerifier),
    /// Lets up to [`ENDED_LEASES_MAX`](crate::ENDED_LEASES_MAX) leases of this user expire, so that
    /// the next entries end them; needs format 8. The outcome is `LeaseRevoked` with the number of
    /// leases.
    ExpireLeasesOf(String),
}

/// A change of role or chain; made by [`Site::change`](crate::Site::change).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteChange {
    /// The number of changes before this one.
    pub changes: u64,
    /// The role from now on.
    pub role: SiteRole,
    /// The chain from now on.
    pub chain: Chain,
    /// The takeover from now on.
    pub takeover: Option<Takeover>,
    /// For a failover: revision and sequence jump above these, as in a restore.
    pub jump_above: Option<HighWaterMarks>,
    /// An event to add to the history.
    pub event: Option<SiteEvent>,
}

/// A base of the primary's chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryBaseSnapshot {
    /// The index of its last entry in the primary's log.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// Tells bases of the same entry apart.
    pub upload: u32,
    /// The first segment that can have entries after the base.
    pub next_segment: u64,
    /// The replicated format of its state.
    pub format: u64,
}
