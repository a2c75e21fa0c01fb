//! Finds out which committed entries of this node its leader lacks, once
//! [`AppendGuard`](mainstay_consensus::AppendGuard) suspects or has proven that there are any.
//!
//! Only clients' writes count as lost. A log that has none of those beyond the leader's is replaced
//! by the repair. A loss is proposed to the leader, so that the cluster reports it without this
//! node, too.

use std::time::Duration;

use mainstay_kv::{Envelope, RecordedLoss, Store};
use mainstay_peer::{
    entry::is_envelope,
    message::{CopyRequest, CopyResponse, LogOutline, NodePhase, PeerRequest, PeerResponse},
};
use mainstay_replica::{
    damage::{Damage, Fork, LostWrites},
    versions::{COPIES_SINCE, LOSS_RECORDS_SINCE},
};
use mainstay_storage::{LogEntry, TermSpan};
use mainstay_world as world;

use crate::running::RunningNode;

/// The pause before a comparison is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// The bytes of entries that are read at a time.
const READ_BYTES_MAX: usize = 1024 * 1024;

/// Examines each leader that is suspected, until the node stops.
pub(crate) async fn run(node: RunningNode) {
    let mut suspects = node.member.append_guard.suspects();
    let mut recorded = None;
    while suspects.changed().await.is_ok() {
        let leader = LeaderLog { node: &node, leader: *suspects.borrow_and_update() };
        Box::pin(leader.examine()).await;
        if let Some(loss) = node.store.damage().loss().filter(|loss| recorded != Some(*loss))
            && Box::pin(leader.record(loss)).await
        {
            recorded = Some(loss);
        }
        world::sleep(PAUSE).await;
    }
}

/// The log of a leader, as this node can ask for it.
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
    /// Asks the leader whether it has this node's committed entries, and if not, which it lacks.
    pub(crate) async fn examine(&self) {
        let damage = self.node.store.damage();
        if !damage.is_forked() && self.lacks_committed().await == Some(true) {
            self.node.member.append_guard.report(self.leader);
        }
        let is_open = match damage.all().first() {
            Some(Damage::Forked(fork)) => *fork == Fork::Unexamined,
            Some(Damage::LostWrites(lost)) => lost.shared_index.is_none(),
            Some(_) | None => false,
        };
        if !is_open {
            return;
        }
        let last_revision = self.node.store.read(Store::revision);
        let Some(shared) = self.last_shared().await else {
            let versions = self.node.peers.links.peer_versions().all().remove(&self.leader);
            if versions.is_some_and(|known| known.protocol < COPIES_SINCE)
                && damage.loss().is_none()
            {
                // This leader will never tell, and unknown is not fine.
                damage.report_loss(LostWrites {
                    shared_index: None,
                    first_revision: None,
                    last_revision,
                });
            }
            return;
        };
        if damage.loss().is_none() && self.has_only_own_entries_after(shared).await {
            return damage.report_fork(Fork::WithoutClientWrites);
        }
        let before =
            self.node.store.hashes().upto(shared).map(|checkpoint| checkpoint.revision).max();
        let first_revision = before.map(|revision| revision + 1);
        damage.report_loss(LostWrites {
            shared_index: Some(shared),
            first_revision,
            last_revision,
        });
    }

    /// Whether all entries after `shared` can be read, and none is a client's write. Those that are not
    /// known to be committed count, too: they may have been acknowledged.
    async fn has_only_own_entries_after(&self, shared: u64) -> bool {
        let is_own = |entry: &LogEntry| {
            !is_envelope(entry)
                || Envelope::from_bytes(&entry.payload)
                    .is_ok_and(|envelope| !envelope.proposal.is_client_write())
        };
        let end = self.node.storage.last().map_or(0, |last| last.index + 1);
        let mut next = shared + 1;
        while next < end {
            let entries =
                self.node.storage.try_read(next..end, READ_BYTES_MAX).await.unwrap_or_default();
            if entries.is_empty() || !entries.iter().all(is_own) {
                return false;
            }
            next += entries.len() as u64;
        }
        true
    }

    /// Asks the leader to record `loss`; returns whether it has.
    async fn record(&self, loss: LostWrites) -> bool {
        let LostWrites { first_revision, last_revision, .. } = loss;
        let member = self.node.peers.node_id;
        let request =
            PeerRequest::RecordLoss(RecordedLoss { member, first_revision, last_revision });
        let response = self.node.call(self.leader, LOSS_RECORDS_SINCE, &request).await;
        matches!(response, Some(PeerResponse::Forwarded(outcomes)) if matches!(outcomes[..], [Ok(_)]))
    }

    /// `None` if that cannot be found out now.
    async fn lacks_committed(&self) -> Option<bool> {
        let guard = &self.node.member.append_guard;
        let committed = guard.committed()?;
        let term = guard.term_since(committed);
        let outline = self.node.outline_of(self.leader, term).await?;
        if !matches!(outline.phase, NodePhase::Leading { is_current: true, .. }) {
            return None;
        }
        if outline.last.is_none_or(|last| last.index < committed.index) {
            return Some(true);
        }
        let lacks = self.compare_terms(&outline, committed.index) == Comparison::Differs
            || self.compare(&outline, committed.index).await? == Comparison::Differs;
        guard.note_verified(term);
        Some(lacks)
    }

    /// The last entry that the leader is shown to have as well, or else 0.
    async fn last_shared(&self) -> Option<u64> {
        let outline = self.node.outline_of(self.leader, 0).await?;
        let mut shared = self.oldest_comparable(&outline);
        let mut unshared = self.node.storage.last()?.index + 1;
        if self.compare_terms(&outline, shared) != Comparison::Equal {
            return Some(0);
        }
        while shared + 1 < unshared {
            let index = u64::midpoint(shared, unshared);
            match self.compare(&outline, index).await? {
                Comparison::Equal => shared = index,
                Comparison::Differs | Comparison::Unknown => unshared = index,
            }
        }
        Some(shared)
    }

    /// The first index of which both nodes may know the term: the later of their purge points.
    fn oldest_comparable(&self, outline: &LogOutline) -> u64 {
        let own = self.node.storage.purged().map_or(0, |purged| purged.index);
        let theirs = outline.last.map_or(0, |last| outline.terms.trace(last)[0].first);
        own.max(theirs)
    }

    /// Compares the newest envelope up to `index` with the leader's; `None` if that does not respond.
    /// Other entries are alike in two logs that differ.
    async fn compare(&self, outline: &LogOutline, index: u64) -> Option<Comparison> {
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

    /// Compares by Raft's rule that index and term identify an entry, which does not hold in a term
    /// that has had two leaders.
    fn compare_terms(&self, outline: &LogOutline, index: u64) -> Comparison {
        let storage = &self.node.storage;
        let own = storage.position_at(index).map(|own| own.term);
        let theirs = outline.last.and_then(|last| outline.terms.term_at(last, index));
        let has_second_leader = self.node.member.append_guard.has_second_leader();
        let twice_led = storage.vote().filter(|_vote| has_second_leader).map(|vote| vote.term);
        match own.zip(theirs) {
            Some((own, theirs)) if own != theirs => Comparison::Differs,
            Some((own, _same)) if Some(own) != twice_led => Comparison::Equal,
            Some(_) | None => Comparison::Unknown,
        }
    }
}
