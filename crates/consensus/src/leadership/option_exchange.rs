//! Learns the options of the other voters, and hands over if this node leads and cannot follow the
//! stored rules.
//!
//! A node is asked once after each of its starts, so nothing is sent while all are known.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    message::{ElectionCause, PeerRequest, PeerResponse},
    peers::Peers,
};
use mainstay_replica::{
    proposed_options::{LeadObstacle, PeerOptions, ProposedOptions, VoterOptions},
    shared_store::SharedStore,
    versions::OPTIONS_SINCE,
};
use mainstay_world::{self as world, Instant};
use tokio::sync::watch;

use crate::{
    leader::KnownLeader,
    leadership::{
        election_history::ElectionHistory, failure_detection::PeerMonitor, transfer::LeaderTransfer,
    },
    node_handle::ClusterChanges,
};

/// The pause between two checks, unless the leader changes.
const INTERVAL: Duration = Duration::from_millis(500);

/// A leader that took over from one with a fault stays for this long, so that leadership does not
/// circulate between the two.
const AFTER_FAULT_HOLD: Duration = Duration::from_secs(5);

/// What this node knows of the voters' options; cheap to clone.
#[derive(Clone)]
pub(crate) struct KnownOptions {
    pub(crate) own: Arc<ProposedOptions>,
    pub(crate) of_peers: Arc<PeerOptions>,
    pub(crate) peers: Peers,
    pub(crate) detector: PeerMonitor,
    pub(crate) store: SharedStore,
}

impl KnownOptions {
    pub(crate) fn of_voters(&self) -> VoterOptions {
        let membership = Arc::clone(&self.peers.membership.borrow());
        VoterOptions(membership.voter_ids().map(|id| (id, self.of(id))).collect())
    }

    pub(crate) fn of(&self, id: u64) -> Option<Arc<ProposedOptions>> {
        if id == self.peers.node_id {
            return Some(Arc::clone(&self.own));
        }
        self.of_peers.of(id, self.detector.reading(id)?.incarnation)
    }

    /// Why a voter is known not to be able to follow the rules. Until they are stored, an archive
    /// that most voters have counts.
    pub(crate) fn obstacle(&self, id: u64) -> Option<LeadObstacle> {
        let options = self.of(id)?;
        match self.store.gate().stored_pair() {
            Some(pair) => LeadObstacle::of(&options.pair, &pair.rules, &self.store.site()),
            None => (options.pair.archive.is_none() && self.of_voters().most_have_archive())
                .then_some(LeadObstacle::NoArchive),
        }
    }
}

pub(crate) struct OptionExchangeTask {
    pub(crate) options: KnownOptions,
    pub(crate) elections: ElectionHistory,
    pub(crate) leadership: watch::Receiver<KnownLeader>,
    pub(crate) transfer: LeaderTransfer,
    pub(crate) changes: ClusterChanges,
}

impl OptionExchangeTask {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut term = (0, Instant::now());
        let mut is_settled = false;
        loop {
            if is_settled {
                self.changes.next().await;
            }
            tokio::select! {
                biased;
                changed = self.leadership.changed() => if changed.is_err() { return },
                () = world::sleep_aligned(INTERVAL) => {}
            }
            self.fetch_unknown().await;
            let seen = *self.leadership.borrow_and_update();
            if seen.term != term.0 {
                term = (seen.term, Instant::now());
            }
            let won = self.elections.newest_won().filter(|won| won.term == seen.term);
            let is_held = won.is_some_and(|won| won.cause.is_leader_fault())
                && term.1.elapsed() < AFTER_FAULT_HOLD;
            let cause = ElectionCause::Options;
            let has_obstacle =
                seen.leads && self.options.obstacle(self.options.peers.node_id).is_some();
            let links = self.options.peers.links.all();
            is_settled =
                !has_obstacle && links.iter().all(|link| self.options.of(link.node_id).is_some());
            if has_obstacle && !is_held && self.transfer.has_candidate(cause) {
                // The transfer logs its outcome, and is tried again in the next interval.
                let _logged = self.transfer.run(None, cause).await;
            }
        }
    }

    async fn fetch_unknown(&self) {
        let KnownOptions { of_peers, peers, .. } = &self.options;
        let mut links = peers.links.all();
        of_peers.retain(|peer| links.iter().any(|link| link.node_id == peer));
        links.retain(|link| {
            self.options.of(link.node_id).is_none()
                && link.is_healthy()
                && peers.links.peer_versions().speaks(link.node_id, OPTIONS_SINCE)
        });
        let calls = links.iter().map(|link| link.control.call(&PeerRequest::Options));
        for (link, response) in links.iter().zip(join_all(calls).await) {
            // After a failed call the options stay unknown, and are asked for again.
            if let Ok(PeerResponse::Options { incarnation, options }) = response {
                of_peers.insert(link.node_id, incarnation, *options);
            }
        }
    }
}
