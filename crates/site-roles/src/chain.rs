//! How chains follow each other.
//!
//! A cluster's first chain is named by its id. Every failover and switchover ends a chain and begins
//! the next one, whose id is derived from what END says.

use mainstay_kv::{Chain, HighWaterMarks};
use serde::{Deserialize, Serialize};

/// By how much a fenced cluster that replaces the primary raises the epoch. That outranks a standby
/// which takes over at the same time, and tells the other site that what the chain holds is not kept.
pub const REPLACEMENT_EPOCHS: u64 = 2;

/// The end of a chain: its cluster must not acknowledge any further write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ChainEnd {
    /// The cluster that goes on from here, and has a chain of its own.
    pub successor: u64,
    /// The successor's epoch.
    pub successor_epoch: u64,
    /// When it was written, in milliseconds since 1970 by the writer's clock.
    pub wall_ms: u64,
    /// Why the chain ended.
    pub kind: ChainEndKind,
}

/// Why a chain ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChainEndKind {
    /// The successor ended it; its cluster may have applied further entries.
    Failover,
    /// Its cluster ended it after its last entry.
    Switchover,
    /// A switchover after which the successor is to switch back.
    Drill,
    /// A restored or recovered cluster ended it, and begins a history of its own at these numbers. With
    /// the successor 0, an operator has chosen to start anew without its data.
    NewCluster(HighWaterMarks),
}

impl ChainEnd {
    /// Whether the successor, if there is one, begins a history of its own.
    #[must_use]
    pub const fn ends_history(&self) -> bool {
        matches!(self.kind, ChainEndKind::NewCluster(_))
    }

    /// Whether a chain of the same history follows the one of `epoch` that this ends. Epochs rise, so
    /// end markers that name each other do not make a loop.
    #[must_use]
    pub fn leads_on_from(&self, epoch: u64) -> bool {
        !self.ends_history() && self.successor_epoch > epoch
    }
}

/// The archive chain that the successor named in `end`, the END marker of `chain`, writes next.
#[must_use]
pub fn chain_after(chain: Chain, end: &ChainEnd) -> Chain {
    Chain { id: chain_id(end.successor, end.successor_epoch), epoch: end.successor_epoch, ..chain }
}

/// The id of the archive chain that a cluster begins by taking over in `epoch`. It is a hash, so that
/// every site can derive it, and never 0, which stands for a cluster's own first chain.
#[must_use]
pub fn chain_id(cluster_id: u64, epoch: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&cluster_id.to_le_bytes(), epoch).max(1)
}
