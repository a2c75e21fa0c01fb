//! What a node tells the checkers of a simulation.

use std::{
    any::Any,
    collections::BTreeSet,
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// Identifies a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct EntryMark {
    /// Its log index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The checksum of its payload.
    pub checksum: u32,
}

/// The node ids of a membership entry.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberSets {
    /// One set, or two while the voters change.
    pub voters: Vec<BTreeSet<u64>>,
    /// The members without a vote.
    pub learners: BTreeSet<u64>,
    /// The members with a reservation.
    pub reserved: BTreeSet<u64>,
}

/// A value of a type that this crate does not know. It is not part of a run's trace, so all
/// attachments compare as equal.
#[derive(Clone)]
pub struct Attachment(Arc<dyn Any + Send + Sync>);

impl Attachment {
    /// Wraps `value`.
    pub fn new(value: impl Any + Send + Sync) -> Self {
        Self(Arc::new(value))
    }

    /// The value, if it has this type.
    #[must_use]
    pub fn get<T: Any>(&self) -> Option<&T> {
        self.0.downcast_ref()
    }
}

impl fmt::Debug for Attachment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("..")
    }
}

impl PartialEq for Attachment {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for Attachment {}

impl Hash for Attachment {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// Something that a node has just done.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the sentence of each event names its fields")]
pub enum NodeEvent {
    /// A vote is durable; it `is_committed` if a quorum is known to have voted so.
    VoteSaved { term: u64, candidate: u64, is_committed: bool },
    /// The entry was handed to the log.
    Appended(EntryMark),
    /// The entry that is appended at `index` in `term` has these `members`.
    MembershipAppended { index: u64, term: u64, members: MemberSets },
    /// openraft may treat the log `through` this index as durable.
    Flushed { through: u64 },
    /// The log really is on disk `through` this index.
    Durable { through: u64 },
    /// The log is truncated `from` this index on.
    Truncated { from: u64 },
    /// The log is purged `through` this index.
    Purged { through: u64 },
    /// A start has cut a torn write off the log.
    TornTail,
    /// The `entry` was applied, and has left the store with this position and `hash`.
    Applied { entry: EntryMark, sequence: u64, revision: u64, hash: u128 },
    /// The store has made so many `changes` since it last yielded, which stand for CPU time.
    Worked { changes: u64 },
    /// A [`StoreFault`](super::StoreFault) has made the store wrong `from` this index on.
    StoreWentWrong { from: u64 },
    /// The snapshot of the entry `index` is durable.
    SnapshotSaved { index: u64 },
    /// The leader's snapshot of the entry `index` has replaced the store.
    SnapshotInstalled { index: u64, sequence: u64, hash: u128 },
    /// A proposal is sent to the leader.
    ProposalForwarded,
    /// The store has refused a write of `user` because of a change of users or roles. The write was
    /// proposed under the replicated `format`.
    CheckOutdated { user: String, format: u64 },
    /// Leadership returns `to` this node of the preferred zone.
    LeadershipReturns { to: u64 },
    /// The node has judged its own health. `view` is the `NodeView` that `mainstay status` would get
    /// from it, and `alerts` are the names of the alerts that fire.
    HealthJudged { view: Attachment, alerts: Vec<String> },
    /// The node may leave for a repair.
    RepairGranted { is_voter: bool },
    /// It no longer needs that grant.
    RepairGrantReleased,
    /// It begins to do `what`.
    RepairBegan { what: &'static str },
    /// A repair is complete.
    RepairDone,
    /// The node has set its whole directory aside.
    DirectoryGivenUp,
    /// The node has ended to start again in its process; `is_store_kept` if the old store lives on.
    RunEnded { is_store_kept: bool },
}
