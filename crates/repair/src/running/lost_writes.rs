//! Finds out which committed entries of this node its leader lacks, once
//! [`AppendGuard`](mainstay_consensus::AppendGuard) suspects or has proven that there are any. That
//! happens only if other members have lost data, and means that the two logs have *forked*.
//!
//! Only clients' writes count as lost. If this node has none of those beyond the fork, the repair
//! replaces its log. A loss is proposed to the leader, so that the cluster reports it even without
//! this node.
//!
//! That report has limits:
//!
//! - At a standby, the loss is shown only while this node runs.
//! - This node proves nothing about its last batch if it was killed right after it, or if it was a
//!   follower that never learned of the commit.
//! - The loss may go unnoticed if the new leader has already purged those positions of its log.

use std::time::Duration;

use mainstay_kv::{Envelope, RecordedLoss, Store};
use mainstay_peer::{
    entry::is_envelope,
    message::{CopyRequest, CopyResponse, LogOutline, NodePhase, PeerRequest, PeerResponse},
};
use mainstay_replica::damage::{Damage, Fork, LostWrites};
use mainstay_storage::{LogEntry, TermSpan};
use mainstay_world as world;

use crate::running::RunningNode;

/// The pause before a comparison is repeated.
const EXAMINATION_PAUSE: Duration = Duration::from_secs(1);

/// The bytes of entries that are read at a time.
const READ_BYTES_MAX: usize = 1024 * 1024;

/// Compares this node's log with that of each leader that is suspected of lacking committed
/// entries. If clients' writes are lost, it asks that leader to record the loss. Runs until the
/// node stops.
pub(crate) async fn run(node: RunningNode) {
    let mut suspects = node.member.append_guard.suspects();
    let mut recorded_loss = None;
    while suspects.changed().await.is_ok() {
        let leader_log = LeaderLog { node: &node, leader: *suspects.borrow_and_update() };
        Box::pin(leader_log.examine()).await;
        if let Some(loss) = node.store.damage().loss()
            && recorded_loss != Some(loss)
            && Box::pin(leader_log.try_record_loss(loss)).await
        {
            recorded_loss = Some(loss);
        }
        world::sleep(EXAMINATION_PAUSE).await;
    }
}

/// Compares this node's log with that of a leader, by calls to that leader.
pub(crate) struct LeaderLog<'a> {
    pub(crate) node: &'a RunningNode,
    pub(crate) leader: u64,
}

/// The result of comparing the two logs up to one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Equal,
    Differs,
    /// One of the two nodes cannot read that entry, or does not know its term.
    Unknown,
}

impl LeaderLog<'_> {
    /// Checks whether the leader has all entries that this node knows to be committed. It can lack
    /// some if a member has lost data that it had acknowledged. The two logs have then *forked*.
    /// This reports the fork as damage, and finds out whether clients' writes are among the lost
    /// entries.
    pub(crate) async fn examine(&self) {
        let damage = self.node.store.damage();
        if !damage.is_forked() && self.lacks_committed().await == Some(true) {
            // Reports the fork, after which this node accepts no more entries or snapshots.
            self.node.member.append_guard.report(self.leader);
        }
        // A fork or a loss is always the first item in the list of damage.
        let is_extent_unknown = match damage.all().first() {
            Some(Damage::Forked(fork)) => *fork == Fork::Unexamined,
            Some(Damage::LostWrites(lost)) => lost.shared_index.is_none(),
            Some(_) | None => false,
        };
        if is_extent_unknown {
            self.report_extent_of_fork().await;
        }
    }

    /// Finds the point at which this node's log and the leader's have forked. Then reports either
    /// the range of lost revisions, or that no client's write is affected. If the leader does not
    /// respond, nothing is reported, and a later examination tries again.
    async fn report_extent_of_fork(&self) {
        let damage = self.node.store.damage();
        let last_revision = self.node.store.read(Store::revision);
        let Some(shared) = self.last_shared_index().await else { return };
        if damage.loss().is_none() && self.has_no_client_write_after(shared).await {
            return damage.report_fork(Fork::WithoutClientWrites);
        }
        // Revisions are remembered only for some log indexes. The nearest one at or before the fork
        // gives a lower bound for the lost revisions.
        let shared_revision =
            self.node.store.hashes().upto(shared).map(|checkpoint| checkpoint.revision).max();
        let first_revision = shared_revision.map(|revision| revision + 1);
        damage.report_loss(LostWrites {
            shared_index: Some(shared),
            first_revision,
            last_revision,
        });
    }

    /// Whether all of this node's entries after the index `shared` can be read, and none is a
    /// client's write. Entries that are not known to be committed count too, since they may have
    /// been acknowledged.
    async fn has_no_client_write_after(&self, shared: u64) -> bool {
        // An *envelope* is an entry with a command for the store, unlike Raft's blank and
        // membership entries. Some commands are the cluster's own, such as clock ticks.
        let is_internal = |entry: &LogEntry| {
            !is_envelope(entry)
                || Envelope::from_bytes(&entry.payload)
                    .is_ok_and(|envelope| !envelope.proposal.is_client_write())
        };
        let end = self.node.storage.last().map_or(0, |last| last.index + 1);
        let mut next = shared + 1;
        while next < end {
            let entries =
                self.node.storage.try_read(next..end, READ_BYTES_MAX).await.unwrap_or_default();
            if entries.is_empty() || !entries.iter().all(is_internal) {
                return false;
            }
            next += entries.len() as u64;
        }
        true
    }

    /// Asks the leader to record `loss` in the replicated state, and returns whether it has done
    /// so.
    async fn try_record_loss(&self, loss: LostWrites) -> bool {
        let LostWrites { first_revision, last_revision, .. } = loss;
        let member = self.node.peers.node_id;
        let request =
            PeerRequest::RecordLoss(RecordedLoss { member, first_revision, last_revision });
        let response = self.node.call(self.leader, &request).await;
        // The leader responds as it does to forwarded writes, with one outcome for each proposal.
        let Some(PeerResponse::Forwarded(outcomes)) = response else { return false };
        matches!(outcomes[..], [Ok(_)])
    }

    /// Whether the leader lacks the last entry that this node knows to be committed, or has a
    /// different one at its index. `None` if that cannot be found out now, or if the leader may
    /// have been deposed, since an earlier leader can rightly lack the entry.
    async fn lacks_committed(&self) -> Option<bool> {
        let guard = &self.node.member.append_guard;
        let committed = guard.committed()?;
        // Every leader of this term or a later one must have the entry.
        let term = guard.term_since(committed);
        // The outline gives the terms of the leader's entries, and the end of its log.
        let outline = self.node.outline_of(self.leader, term).await?;
        if !matches!(outline.phase, NodePhase::Leading { is_current: true, .. }) {
            return None;
        }
        if outline.last.is_none_or(|last| last.index < committed.index) {
            return Some(true);
        }
        // Equal terms are not enough: after a loss of data, two leaders may have written different
        // entries in the same term.
        let differs = self.compare_terms(&outline, committed.index) == Comparison::Differs
            || self.compare_payloads(&outline, committed.index).await? == Comparison::Differs;
        // The append guard suspects a leader whose commit index is lower than this node's. This
        // term's leader has now been examined, and need not be suspected again.
        guard.note_verified(term);
        Some(differs)
    }

    /// Finds by bisection the last index up to which this node's log provably equals the leader's;
    /// 0 if nothing provably does. `None` if the leader does not respond.
    async fn last_shared_index(&self) -> Option<u64> {
        // With the term 0, the leader describes its log without first confirming its leadership.
        let outline = self.node.outline_of(self.leader, 0).await?;
        let mut shared = self.oldest_comparable(&outline);
        let mut unshared = self.node.storage.last()?.index + 1;
        if self.compare_terms(&outline, shared) != Comparison::Equal {
            return Some(0);
        }
        while shared + 1 < unshared {
            let index = u64::midpoint(shared, unshared);
            match self.compare_payloads(&outline, index).await? {
                Comparison::Equal => shared = index,
                Comparison::Differs | Comparison::Unknown => unshared = index,
            }
        }
        Some(shared)
    }

    /// The lowest index whose term both this node and the leader, whose log `outline` describes,
    /// can still know: the later of their purge points.
    fn oldest_comparable(&self, outline: &LogOutline) -> u64 {
        let own = self.node.storage.purged().map_or(0, |purged| purged.index);
        let theirs = outline.last.map_or(0, |last| outline.terms.trace(last)[0].first);
        own.max(theirs)
    }

    /// Compares this node's log with the leader's up to `index`. It finds this node's newest
    /// *envelope* (an entry with a command) at or before `index`, and compares the bytes of that
    /// entry. Blank and membership entries are skipped, since they can be equal in logs that
    /// differ.
    ///
    /// If either side has no such entry, the terms decide. The result is `Unknown` if this node
    /// cannot read its log, and `None` if the leader does not respond.
    async fn compare_payloads(&self, outline: &LogOutline, index: u64) -> Option<Comparison> {
        let oldest = self.oldest_comparable(outline);
        for index in (oldest + 1..=index).rev() {
            let read = self.node.storage.try_read(index..index + 1, 0).await;
            let Some(own) = read.unwrap_or_default().pop() else {
                return Some(Comparison::Unknown);
            };
            if !is_envelope(&own) {
                continue;
            }
            let wanted = TermSpan { term: own.term, first: index, last: index };
            let response =
                self.node.ask_for_copy(self.leader, CopyRequest::Entries(wanted)).await?;
            let CopyResponse::Entries { payloads, .. } = response else { return None };
            return Some(match payloads.first() {
                Some(theirs) if *theirs == own.payload => Comparison::Equal,
                Some(_other) => Comparison::Differs,
                None => self.compare_terms(outline, index),
            });
        }
        Some(self.compare_terms(outline, oldest.min(index)))
    }

    /// Compares this node's entry at `index` with the leader's by their terms, which the leader's
    /// `outline` lists. The result is `Unknown` if either term is not known.
    ///
    /// In Raft, equal index and term mean equal entries. But a term can have two leaders if a
    /// member has lost its stored vote. If this node has seen two leaders in its current term,
    /// entries of that term are `Unknown` instead of `Equal`.
    fn compare_terms(&self, outline: &LogOutline, index: u64) -> Comparison {
        let storage = &self.node.storage;
        let own_term = storage.position_at(index).map(|position| position.term);
        let leaders_term = outline.last.and_then(|last| outline.terms.term_at(last, index));
        let had_two_leaders = self.node.member.append_guard.has_second_leader()
            && own_term == storage.vote().map(|vote| vote.term);
        if own_term.is_none() || leaders_term.is_none() {
            Comparison::Unknown
        } else if own_term != leaders_term {
            Comparison::Differs
        } else if had_two_leaders {
            Comparison::Unknown
        } else {
            Comparison::Equal
        }
    }
}
