//! Finds out which committed entries of this node its leader lacks, once
//! [`AppendGuard`](mainstay_consensus::AppendGuard) suspects or has proven that there are any.
//!
//! A proven loss is proposed to the leader, so that the cluster reports it without this node, too.

use std::time::Duration;

use mainstay_kv::RecordedLoss;
use mainstay_peer::message::{CopyRequest, CopyResponse, NodePhase, PeerRequest, PeerResponse};
use mainstay_replica::{
    damage::LostWrites,
    versions::{COPIES_SINCE, LOSS_RECORDS_SINCE},
};
use mainstay_storage::TermSpan;
use mainstay_world as world;

use crate::running::RunningNode;

/// The pause before a comparison is repeated.
const PAUSE: Duration = Duration::from_secs(1);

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

/// The result of comparing one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comparison {
    Equal,
    Differs,
    /// One of the two nodes has no envelope with that index and term.
    Unknown,
}

impl LeaderLog<'_> {
    /// Asks the leader whether it has this node's committed entries, and if not, which it lacks.
    pub(crate) async fn examine(&self) {
        if self.node.store.damage().loss().is_none() && self.lacks_committed().await == Some(true) {
            self.node.member.append_guard.report(self.leader);
        }
        let is_open = self.node.store.damage().loss().is_some_and(|it| it.shared_index.is_none());
        if is_open && let Some(shared) = self.last_shared().await {
            let before = self.node.store.hashes().upto(shared).map(|it| it.revision).max();
            self.node.store.damage().report_loss(LostWrites {
                shared_index: Some(shared),
                first_revision: before.map(|revision| revision + 1),
                ..self.node.member.append_guard.unbounded_loss()
            });
        }
    }

    /// Asks the leader to record `loss`; returns whether it has.
    async fn record(&self, loss: LostWrites) -> bool {
        let LostWrites { first_revision, last_revision, .. } = loss;
        let member = self.node.peers.node_id;
        let request =
            PeerRequest::RecordLoss(RecordedLoss { member, first_revision, last_revision });
        let response = self.call(LOSS_RECORDS_SINCE, &request).await;
        matches!(response, Some(PeerResponse::Forwarded(outcomes)) if matches!(outcomes[..], [Ok(_)]))
    }

    /// `None` if that cannot be found out now.
    async fn lacks_committed(&self) -> Option<bool> {
        let committed = self.node.member.append_guard.committed()?;
        let term = self.node.member.append_guard.term_since(committed);
        let CopyResponse::Outline(outline) = self.ask(CopyRequest::Outline { term }).await? else {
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
                || self.compare(committed.index).await? == Comparison::Differs;
        self.node.member.append_guard.note_verified(term);
        Some(lacks)
    }

    /// The last entry that the leader is shown to have as well, or else 0.
    async fn last_shared(&self) -> Option<u64> {
        let purged = self.node.storage.purged().map_or(0, |purged| purged.index);
        let (mut shared, mut unshared, mut step) = (None, self.node.storage.last()?.index + 1, 1);
        // Backwards in growing steps, because the leader has purged the oldest entries.
        while shared.unwrap_or(purged) + 1 < unshared {
            let index = match shared {
                Some(shared) => u64::midpoint(shared, unshared),
                None => unshared.saturating_sub(step).max(purged + 1),
            };
            match self.compare(index).await? {
                Comparison::Equal => shared = Some(index),
                Comparison::Differs | Comparison::Unknown => (unshared, step) = (index, 2 * step),
            }
        }
        Some(shared.unwrap_or(0))
    }

    /// Compares the envelope at `index` with the leader's; `None` if that does not respond.
    async fn compare(&self, index: u64) -> Option<Comparison> {
        let Some(own) = self.node.member.append_guard.own_envelope(index).await else {
            return Some(Comparison::Unknown);
        };
        let wanted = TermSpan { term: own.term, first: index, last: index };
        let response = self.ask(CopyRequest::Entries(wanted)).await?;
        let CopyResponse::Entries { payloads, .. } = response else { return None };
        Some(match payloads.first() {
            Some(theirs) if *theirs == own.payload => Comparison::Equal,
            Some(_other) => Comparison::Differs,
            None => Comparison::Unknown,
        })
    }

    async fn ask(&self, request: CopyRequest) -> Option<CopyResponse> {
        match self.call(COPIES_SINCE, &PeerRequest::Copies(request)).await? {
            PeerResponse::Copies(response) => Some(response),
            _ => None,
        }
    }

    /// `None` if the leader does not respond, or does not speak `protocol`.
    async fn call(&self, protocol: u16, request: &PeerRequest) -> Option<PeerResponse> {
        let links = &self.node.peers.links;
        let speaks = links.peer_versions().speaks(self.leader, protocol);
        links.find(self.leader).filter(|_link| speaks)?.forward.call(request).await.ok()
    }
}
