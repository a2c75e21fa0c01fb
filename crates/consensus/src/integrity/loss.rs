//! Finds out that the leader lacks entries which this node knows to be committed.
//!
//! Raft rules that out, unless a member has forgotten what it acknowledged, as after its directory
//! was put back to a copy. This node may then have the only copy of acknowledged writes. So every
//! append and snapshot is checked before openraft sees it, and after a proof none is admitted again.
//!
//! A member that has forgotten its vote, too, lets a term be led twice. Then even entries with the
//! same index and term differ. So a second leader of a term counts as a proof, and for later terms
//! the bytes of an entry are compared whenever the leader sends one again.
//!
//! A proven loss is proposed to the leader, so that the cluster reports it without this node, too.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use mainstay_kv::RecordedLoss;
use mainstay_peer::{
    entry::is_envelope,
    link::PeerLinks,
    message::{CopyRequest, CopyResponse, NodePhase, PeerRequest, PeerResponse},
};
use mainstay_replica::{
    damage::LostWrites,
    shared_store::SharedStore,
    versions::{COPIES_SINCE, LOSS_RECORDS_SINCE},
};
use mainstay_storage::{LogEntry, LogPosition, Storage, TermSpan};
use mainstay_world as world;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::raft::{
    entry::stored_entry,
    type_config::{TypeConfig, position},
};

/// The pause before a comparison is repeated.
const PAUSE: Duration = Duration::from_secs(1);

/// Compares what leaders send with this node's committed log.
pub(crate) struct LossDetector {
    node_id: u64,
    links: Arc<PeerLinks>,
    storage: Storage,
    store: SharedStore,
    /// The leader whose log is to be examined.
    suspect: watch::Sender<u64>,
    /// The newest term whose leader has shown that it has this node's committed entries.
    verified_term: AtomicU64,
    /// The loss that the cluster has recorded, or cannot record.
    recorded: Mutex<Option<LostWrites>>,
}

impl LossDetector {
    /// Starts the task that asks leaders.
    pub(crate) fn start(
        node_id: u64,
        links: Arc<PeerLinks>,
        storage: Storage,
        store: SharedStore,
    ) -> Arc<Self> {
        let (suspect, mut suspects) = watch::channel(0);
        let (verified_term, recorded) = (AtomicU64::new(0), Mutex::default());
        let detector =
            Arc::new(Self { node_id, links, storage, store, suspect, verified_term, recorded });
        let own = Arc::clone(&detector);
        world::spawn_critical_job("loss-detector", async move {
            while suspects.changed().await.is_ok() {
                let leader = *suspects.borrow_and_update();
                Box::pin(own.examine(leader)).await;
                Box::pin(own.record(leader)).await;
                world::sleep(PAUSE).await;
            }
        });
        detector
    }

    /// Whether openraft may see this append.
    pub(crate) async fn admits(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let (term, leader) = (request.vote.leader_id.term, request.vote.leader_id.voted_for);
        let ids = request.entries.iter().map(|entry| &entry.log_id);
        let ids = request.leader_commit.iter().chain(&request.prev_log_id).chain(ids);
        if !self.admits_positions(term, leader, ids.map(position)) {
            return false;
        }
        let Some(committed) = self.committed_for(term) else { return true };
        let last = self.storage.last().map(|last| last.index);
        let known = request.entries.partition_point(|entry| Some(entry.log_id.index) <= last);
        let resent = request.entries[..known].last().cloned().map(stored_entry);
        if let Some(Ok(theirs)) = resent
            && let Some(own) = Box::pin(self.own_envelope(theirs.index)).await
            && own.term == theirs.term
            && own.payload != theirs.payload
        {
            self.report(leader);
            return false;
        }
        // The log of a new leader that has not written much may simply be shorter.
        let is_behind = request.leader_commit.map(|it| it.index) < Some(committed.index);
        if is_behind && self.verified_term.load(Relaxed) < term {
            self.suspect.send_replace(leader);
        }
        true
    }

    /// Whether openraft may see a message of the `leader` of `term` that names these entries.
    pub(crate) fn admits_positions(
        &self,
        term: u64,
        leader: u64,
        mut theirs: impl Iterator<Item = LogPosition>,
    ) -> bool {
        if self.store.damage().loss().is_some() {
            self.suspect.send_replace(leader);
            return false;
        }
        let Some(committed) = self.committed_for(term) else { return true };
        // While a snapshot is installed, the log may still have entries that it replaces.
        let own = |index| {
            let holds_committed = self.storage.position_at(committed.index) == Some(committed);
            self.storage.position_at(index).filter(|_own| holds_committed)
        };
        let is_second_leader = self
            .storage
            .vote()
            .is_some_and(|own| own.committed && own.term == term && own.node_id != leader);
        let is_proven =
            is_second_leader || theirs.any(|theirs| contradicts(committed, theirs, own));
        if is_proven {
            self.report(leader);
        }
        !is_proven
    }

    /// Asks `leader` whether it has this node's committed entries, and if not, which it lacks.
    pub(crate) async fn examine(&self, leader: u64) {
        if self.store.damage().loss().is_none() && self.lacks_committed(leader).await == Some(true)
        {
            self.report(leader);
        }
        let is_open = self.store.damage().loss().is_some_and(|it| it.shared_index.is_none());
        if is_open && let Some(shared) = self.last_shared(leader).await {
            let before = self.store.hashes().upto(shared).map(|it| it.revision).max();
            self.store.damage().report_loss(LostWrites {
                shared_index: Some(shared),
                first_revision: before.map(|revision| revision + 1),
                ..self.unbounded_loss()
            });
        }
    }

    /// Asks `leader` to record the loss; `None` if that has to be tried again.
    async fn record(&self, leader: u64) -> Option<()> {
        let recorded = || self.recorded.lock().unwrap_or_else(PoisonError::into_inner);
        let loss = self.store.damage().loss().filter(|loss| *recorded() != Some(*loss))?;
        let speaks = self.links.peer_versions().speaks(leader, LOSS_RECORDS_SINCE);
        let link = self.links.find(leader).filter(|_link| speaks)?;
        let LostWrites { first_revision, last_revision, .. } = loss;
        let record = RecordedLoss { member: self.node_id, first_revision, last_revision };
        let request = PeerRequest::RecordLoss(record);
        let PeerResponse::Forwarded(outcomes) = link.forward.call(&request).await.ok()? else {
            return None;
        };
        outcomes.into_iter().next()?.ok()?;
        *recorded() = Some(loss);
        Some(())
    }

    fn report(&self, leader: u64) {
        if self.store.damage().loss().is_none() {
            self.store.damage().report_loss(self.unbounded_loss());
        }
        self.suspect.send_replace(leader);
    }

    fn unbounded_loss(&self) -> LostWrites {
        let last_revision = self.store.read(mainstay_kv::Store::revision);
        LostWrites { shared_index: None, first_revision: None, last_revision }
    }

    /// The last entry that the leader of `term` must have; `None` for a leader that was deposed.
    fn committed_for(&self, term: u64) -> Option<LogPosition> {
        let committed = self.committed()?;
        (term >= self.term_since(committed)).then_some(committed)
    }

    fn committed(&self) -> Option<LogPosition> {
        self.storage.committed().into_iter().chain(self.storage.purged()).max_by_key(|it| it.index)
    }

    /// A term in which `committed` was committed already. Read the entry before calling this.
    fn term_since(&self, committed: LogPosition) -> u64 {
        self.storage.vote().map_or(0, |vote| vote.term).max(committed.term)
    }

    /// `None` if that cannot be found out now.
    async fn lacks_committed(&self, leader: u64) -> Option<bool> {
        let committed = self.committed()?;
        let term = self.term_since(committed);
        let CopyResponse::Outline(outline) =
            self.call(leader, CopyRequest::Outline { term }).await?
        else {
            return None;
        };
        if !matches!(outline.phase, NodePhase::Leading { is_current: true, .. }) {
            return None;
        }
        let Some(last) = outline.last.filter(|last| last.index >= committed.index) else {
            return Some(true);
        };
        let lacks =
            outline.terms.term_at(last, committed.index).is_some_and(|it| it != committed.term)
                || self.compare(leader, committed.index).await? == Comparison::Differs;
        self.verified_term.fetch_max(term, Relaxed);
        Some(lacks)
    }

    /// The last entry that the leader is shown to have as well, or else 0.
    async fn last_shared(&self, leader: u64) -> Option<u64> {
        let purged = self.storage.purged().map_or(0, |purged| purged.index);
        let (mut shared, mut unshared, mut step) = (None, self.storage.last()?.index + 1, 1);
        // Backwards in growing steps, because the leader has purged the oldest entries.
        while shared.unwrap_or(purged) + 1 < unshared {
            let index = match shared {
                Some(shared) => u64::midpoint(shared, unshared),
                None => unshared.saturating_sub(step).max(purged + 1),
            };
            match self.compare(leader, index).await? {
                Comparison::Equal => shared = Some(index),
                Comparison::Differs | Comparison::Unknown => (unshared, step) = (index, 2 * step),
            }
        }
        Some(shared.unwrap_or(0))
    }

    /// Compares the envelope at `index` with the leader's; `None` if that does not respond.
    async fn compare(&self, leader: u64, index: u64) -> Option<Comparison> {
        let Some(own) = self.own_envelope(index).await else { return Some(Comparison::Unknown) };
        let wanted = TermSpan { term: own.term, first: index, last: index };
        let response = self.call(leader, CopyRequest::Entries(wanted)).await?;
        let CopyResponse::Entries { payloads, .. } = response else { return None };
        Some(match payloads.first() {
            Some(theirs) if *theirs == own.payload => Comparison::Equal,
            Some(_other) => Comparison::Differs,
            None => Comparison::Unknown,
        })
    }

    /// The entry at `index`, if it has an envelope. Other entries are alike in two logs that differ.
    async fn own_envelope(&self, index: u64) -> Option<LogEntry> {
        self.storage.try_read(index..index + 1, 0).await.ok()?.pop().filter(is_envelope)
    }

    async fn call(&self, leader: u64, request: CopyRequest) -> Option<CopyResponse> {
        let speaks = self.links.peer_versions().speaks(leader, COPIES_SINCE);
        let link = self.links.find(leader).filter(|_link| speaks)?;
        match link.forward.call(&PeerRequest::Copies(request)).await {
            Ok(PeerResponse::Copies(response)) => Some(response),
            Ok(_) | Err(_) => None,
        }
    }
}

/// The result of comparing one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Equal,
    Differs,
    /// One of the two nodes has no envelope with that index and term.
    Unknown,
}

/// Whether a log with the entry `theirs` cannot have the entry `committed`. `own` gives the entries
/// before that one, as far as they are known.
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
