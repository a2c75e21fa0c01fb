//! Learns the options of the other voters.
//!
//! A node is asked once after each of its starts, so nothing is sent while all are known.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_peer::{
    link::peers::Peers,
    message::{PeerRequest, PeerResponse},
};
use mainstay_replica::{
    proposed_options::{LeadObstacle, PeerOptions, ProposedOptions, VoterOptions},
    shared_store::SharedStore,
};
use mainstay_world as world;
use tokio::sync::watch;

use crate::{
    health::failure_detection::PeerMonitor, status::known_leader::KnownLeader,
    task_context::ClusterChanges,
};

/// The pause between two attempts, unless the leader changes.
const INTERVAL: Duration = Duration::from_millis(500);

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
    /// The startup options of each voter, as far as they are known.
    pub(crate) fn of_voters(&self) -> VoterOptions {
        let membership = Arc::clone(&self.peers.membership.borrow());
        VoterOptions(membership.voter_ids().map(|id| (id, self.of(id))).collect())
    }

    /// The options with which the member `id` was started; `None` if they have not been fetched
    /// since its last restart.
    pub(crate) fn of(&self, id: u64) -> Option<Arc<ProposedOptions>> {
        if id == self.peers.node_id {
            return Some(Arc::clone(&self.own));
        }
        self.of_peers.of(id, self.detector.peer_health(id)?.incarnation)
    }

    /// Why the startup options of the voter `id` make it unfit to lead; `None` if they do not, or
    /// are unknown. A leader must be able to use the archive in the object store.
    ///
    /// The pair rules are the replicated settings for that archive and the standby site. Once they
    /// are stored, the voter's options must fit them. Until then, a voter is unfit only if it has
    /// no archive configured while most voters have one.
    pub(crate) fn obstacle(&self, id: u64) -> Option<LeadObstacle> {
        let options = self.of(id)?;
        match self.store.gate().stored_pair() {
            Some(pair) => LeadObstacle::of(&options.pair, &pair.rules, &self.store.site()),
            None => (options.pair.archive.is_none() && self.of_voters().most_have_archive())
                .then_some(LeadObstacle::NoArchive),
        }
    }

    /// Fetches the options of each peer whose options are unknown, until the node stops. While all
    /// are known, it sleeps until something in the cluster changes.
    pub(crate) async fn learn(
        self,
        mut leadership: watch::Receiver<KnownLeader>,
        mut changes: ClusterChanges,
    ) {
        loop {
            self.fetch_unknown().await;
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = world::sleep_aligned(INTERVAL) => {}
            }
            if self.peers.links.all().iter().all(|link| self.of(link.node_id).is_some()) {
                changes.next().await;
            }
        }
    }

    /// Fetches the startup options of each peer for which they are unknown. Skips peers that do not
    /// respond. Also forgets the options of former members.
    async fn fetch_unknown(&self) {
        let Self { of_peers, peers, .. } = self;
        let mut links = peers.links.all();
        of_peers.retain(|peer| links.iter().any(|link| link.node_id == peer));
        links.retain(|link| self.of(link.node_id).is_none() && link.is_healthy());
        let calls = links.iter().map(|link| link.control.call(&PeerRequest::Options));
        for (link, response) in links.iter().zip(join_all(calls).await) {
            // After a failed call the options stay unknown, and are asked for again.
            if let Ok(PeerResponse::Options { incarnation, options }) = response {
                of_peers.insert(link.node_id, incarnation, *options);
            }
        }
    }
}
