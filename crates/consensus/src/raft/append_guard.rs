//! Keeps a leader from overwriting entries that this node knows to be committed.
//!
//! In Raft a leader has them all, unless a member has forgotten what it acknowledged, as after its
//! directory was put back to a copy.
//!
//! This node may then have the only copy of acknowledged writes. So every
//! append and snapshot is checked before openraft sees it, and after a proof none is admitted again.
//!
//! A member that has forgotten its vote, too, lets a term be led twice. Then even entries with the
//! same index and term differ. So a second leader of a term counts as a proof, and for later terms
//! the bytes of an entry are compared whenever the leader sends one again.
//!
//! `mainstay_repair` asks the leaders that this module suspects, and finds out what is lost.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use mainstay_peer::entry::is_envelope;
use mainstay_replica::{damage::Fork, shared_store::SharedStore};
use mainstay_storage::{LogEntry, LogPosition, Storage};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::raft::{
    entry::stored_entry,
    type_config::{TypeConfig, position},
};

/// Why a node whose log is forked rejects Raft's calls.
pub(crate) const LOG_IS_FORKED: &str = "this node has committed entries that its leader lacks";

/// Compares what leaders send with this node's committed log.
pub struct AppendGuard {
    storage: Storage,
    store: SharedStore,
    /// The leader whose log is to be examined.
    suspect: watch::Sender<u64>,
    /// The newest term whose leader has shown that it has this node's committed entries.
    verified_term: AtomicU64,
    has_second_leader: AtomicBool,
}

impl AppendGuard {
    /// A guard that checks leaders against this node's committed log in `storage`. No leader is
    /// suspected and no term is verified yet; 0 stands for none in both fields.
    pub(crate) fn new(storage: Storage, store: SharedStore) -> Self {
        Self {
            storage,
            store,
            suspect: watch::Sender::new(0),
            verified_term: AtomicU64::new(0),
            has_second_leader: AtomicBool::new(false),
        }
    }

    /// A receiver that gets the id of each leader whose log may lack entries that this node has
    /// committed.
    pub fn suspects(&self) -> watch::Receiver<u64> {
        self.suspect.subscribe()
    }

    /// Whether a second node has claimed to lead the term in which this node already follows a
    /// leader.
    pub fn has_second_leader(&self) -> bool {
        self.has_second_leader.load(Relaxed)
    }

    /// Records that the leader of `term` has this node's committed entries, so that it is not
    /// suspected again.
    pub fn note_verified(&self, term: u64) {
        self.verified_term.fetch_max(term, Relaxed);
    }

    /// Whether an AppendEntries request may be passed to openraft. This guards against a fork: a
    /// leader that lacks entries which this node has committed. Raft rules that out, unless a
    /// member has forgotten what it acknowledged, for example because its disk was restored from a
    /// copy.
    ///
    /// A request that proves a fork is rejected, and the fork is reported. A leader whose commit
    /// index is merely lower than this node's is admitted, but published as a suspect, so that the
    /// repair task examines its log.
    pub(crate) async fn admits(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let term = request.vote.leader_id.term;
        let leader = request.vote.leader_id.voted_for;
        let entry_ids = request.entries.iter().map(|entry| &entry.log_id);
        let named_ids = request.leader_commit.iter().chain(&request.prev_log_id).chain(entry_ids);
        if !self.admits_positions(term, leader, named_ids.map(position)) {
            return false;
        }
        // There is nothing to check if nothing is committed, or if the leader is of an old term.
        let Some(committed) = self.committed_entry_required_in(term) else { return true };
        // If a member has forgotten its vote, a term can have had two leaders, whose entries differ
        // despite equal index and term. So the last entry of the request that this node already has
        // is compared byte for byte.
        let own_last = self.storage.last().map(|last| last.index);
        let resent_count =
            request.entries.partition_point(|entry| Some(entry.log_id.index) <= own_last);
        let last_resent = request.entries[..resent_count].last().cloned().map(stored_entry);
        if let Some(Ok(theirs)) = last_resent
            && let Some(own) = Box::pin(self.own_proposal_at(theirs.index)).await
            && own.term == theirs.term
            && own.payload != theirs.payload
        {
            self.report(leader);
            return false;
        }
        // A lower commit index proves nothing, because a new leader may not have advanced it yet.
        // But the leader's log may also be too short, so it is examined, once for each term.
        let is_behind = request.leader_commit.map(|id| id.index) < Some(committed.index);
        if is_behind && self.verified_term.load(Relaxed) < term {
            self.suspect.send_replace(leader);
        }
        true
    }

    /// Whether a message from the `leader` of `term` may be passed to openraft. `theirs` are the
    /// log positions that the message names.
    ///
    /// The message is rejected if it proves a fork: that the cluster's log has diverged from what
    /// this node has committed. The proof is a position that contradicts the committed log, or a
    /// second leader in one term. The fork is reported, and all later messages are rejected.
    pub(crate) fn admits_positions(
        &self,
        term: u64,
        leader: u64,
        mut theirs: impl Iterator<Item = LogPosition>,
    ) -> bool {
        if self.store.damage().is_forked() {
            // This tells the repair task which leader to compare logs with.
            self.suspect.send_replace(leader);
            return false;
        }
        // There is nothing to check if nothing is committed, or if the leader is of an old term.
        let Some(committed) = self.committed_entry_required_in(term) else { return true };
        // While a snapshot is being installed, the log may still have stale entries that it
        // replaces. So the log is used for comparison only if it holds the last committed entry.
        let own_position_at = |index| {
            let holds_committed = self.storage.position_at(committed.index) == Some(committed);
            self.storage.position_at(index).filter(|_own| holds_committed)
        };
        // In openraft, a committed vote names the node that has won the election of its term.
        let is_second_leader = self
            .storage
            .vote()
            .is_some_and(|own| own.committed && own.term == term && own.node_id != leader);
        self.has_second_leader.fetch_or(is_second_leader, Relaxed);
        let is_forked = is_second_leader
            || theirs.any(|theirs| contradicts(committed, theirs, own_position_at));
        if is_forked {
            self.report(leader);
        }
        !is_forked
    }

    /// Reports a fork: `leader` lacks entries that this node has committed. From now on, no append
    /// or snapshot is admitted.
    pub fn report(&self, leader: u64) {
        if !self.store.damage().is_forked() {
            self.store.damage().report_fork(Fork::Unexamined);
        }
        self.suspect.send_replace(leader);
    }

    /// The last committed entry, which the leader of `term` must have too. `None` if nothing is
    /// committed, or if `term` is so old that its leader may rightly lack the entry.
    fn committed_entry_required_in(&self, term: u64) -> Option<LogPosition> {
        let committed = self.committed()?;
        (term >= self.term_since(committed)).then_some(committed)
    }

    /// The last entry that this node knows to be committed. Purged entries are always committed.
    pub fn committed(&self) -> Option<LogPosition> {
        self.storage
            .committed()
            .into_iter()
            .chain(self.storage.purged())
            .max_by_key(|position| position.index)
    }

    /// A term from which on every leader must have the entry `committed`: this node's current term,
    /// and at least the entry's own. Read the entry before calling this, so that the term is not
    /// older than its commit.
    pub fn term_since(&self, committed: LogPosition) -> u64 {
        self.storage.vote().map_or(0, |vote| vote.term).max(committed.term)
    }

    /// This node's entry at `index`, if it is readable and holds a proposal. Blank and membership
    /// entries can be equal in two forked logs, so comparing them proves nothing.
    async fn own_proposal_at(&self, index: u64) -> Option<LogEntry> {
        self.storage.try_read(index..index + 1, 0).await.ok()?.pop().filter(is_envelope)
    }
}

/// Whether the leader's entry `theirs` proves that its log lacks this node's entry `committed`.
/// This rests on two rules of Raft: the terms in a log never decrease, and two logs that share an
/// entry share all earlier ones. `own` looks up this node's entry at an index, if it still has it.
fn contradicts(
    committed: LogPosition,
    theirs: LogPosition,
    own: impl FnOnce(u64) -> Option<LogPosition>,
) -> bool {
    match theirs.index.cmp(&committed.index) {
        std::cmp::Ordering::Greater => theirs.term < committed.term,
        std::cmp::Ordering::Equal => theirs.term != committed.term,
        std::cmp::Ordering::Less => {
            theirs.term > committed.term || own(theirs.index).is_some_and(|own| own != theirs)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_contradicts_the_committed_log_only_if_no_continuation_of_that_can_have_it() {
        // Entries up to 4 are purged, 5 and 6 are of term 2, and 7 to 9 of term 4.
        let own = |index| {
            (index > 4).then_some(LogPosition { index, term: if index < 7 { 2 } else { 4 } })
        };
        let committed = LogPosition { index: 9, term: 4 };
        for (index, term, is_proof) in [
            (3, 1, false),
            (3, 4, false),
            (3, 5, true),
            (6, 2, false),
            (6, 3, true),
            (7, 2, true),
            (9, 4, false),
            (9, 5, true),
            (10, 3, true),
            (10, 4, false),
            (10, 6, false),
        ] {
            let theirs = LogPosition { index, term };
            assert_eq!(contradicts(committed, theirs, own), is_proof, "{theirs}");
        }
    }
}
