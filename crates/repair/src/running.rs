//! Finds and repairs damage while Raft runs.
//!
//! `scrub` and `file_watch` find damage on this node alone; `comparison` and `lost_writes` find it
//! with the help of the other members. `policy` chooses the next step, and `task` carries it out.
//! `files` and `values` are the steps that need no restart. A step that takes the node out of its
//! cluster needs a `grant`. `only_copy` keeps a node up whose memory is all that is left.
//! `copy_requests` serves the repairs of other nodes.

mod comparison;
mod copy_requests;
mod file_watch;
mod files;
mod grant;
mod grant_rules;
mod lost_writes;
pub(crate) mod only_copy;
mod policy;
mod scrub;
mod task;
mod values;
mod verdict;

use std::sync::{Arc, atomic::Ordering::Relaxed};

use mainstay_consensus::{ClusterMember, RepairInput};
use mainstay_peer::{
    link::peers::Peers,
    message::{CopyRequest, CopyResponse, LogOutline, PeerRequest, PeerResponse},
};
use mainstay_replica::shared_store::SharedStore;
use mainstay_storage::Storage;
use mainstay_world::{self as world, Buggify, Disk};
use tokio::sync::mpsc;

use self::comparison::ComparisonTask;
use crate::{
    events::RepairStep,
    mode::RepairMode,
    scrub_state::{ScrubOptions, ScrubRequests, ScrubState},
    state::RepairState,
};

/// A running node, as its repair sees it; cheap to clone.
#[derive(Clone)]
pub(crate) struct RunningNode {
    pub(crate) member: ClusterMember,
    pub(crate) storage: Storage,
    pub(crate) store: SharedStore,
    pub(crate) peers: Peers,
    pub(crate) mode: RepairMode,
    /// The I/O queue that the log does not wait for.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) state: Arc<RepairState>,
    pub(crate) buggify: Buggify,
    pub(crate) scrub_options: ScrubOptions,
    pub(crate) scrub: Arc<ScrubState>,
}

impl RunningNode {
    /// Spawns all tasks that find and repair damage. `inputs` brings what peers and consensus ask
    /// of the repair, and `requests` the operators' requests for a scrub.
    pub(crate) fn start_tasks(self, inputs: mpsc::Receiver<RepairInput>, requests: ScrubRequests) {
        let member = self.member.clone();
        let comparison = ComparisonTask::new(
            self.peers.clone(),
            self.store.clone(),
            self.storage.clone(),
            Box::new(move |damage| member.report_damage(damage)),
        );
        world::spawn_critical_job("comparison", comparison.run());
        world::spawn_critical_job("loss-detector", lost_writes::run(self.clone()));
        world::spawn_critical_job("only-copy", only_copy::run(self.clone()));
        let node = self.clone();
        node.scrub.is_running.store(true, Relaxed);
        world::spawn_critical_job("scrub", async move { scrub::run(&node, requests).await });
        world::spawn_critical_job("repair", Box::pin(task::run(self.clone())));
        world::spawn_critical_job("repair-requests", Arc::new(self).serve(inputs));
    }

    /// Handles each of the `inputs` in a task of its own: a peer's repair call, a peer's request
    /// for a snapshot, or a notice from consensus to record as an event. The peer server limits the
    /// number of concurrent calls.
    async fn serve(self: Arc<Self>, mut inputs: mpsc::Receiver<RepairInput>) {
        while let Some(input) = inputs.recv().await {
            let node = Arc::clone(&self);
            #[expect(clippy::disallowed_methods, reason = "a task for one call")]
            world::spawn(async move {
                match input {
                    RepairInput::Call { peer, request, response } => {
                        // If the connection is gone, the response is not needed.
                        drop(response.send(Box::pin(node.respond(peer, *request)).await));
                    }
                    RepairInput::SnapshotFetch((reader, writer)) => {
                        Box::pin(node.send_snapshot(reader, writer)).await;
                    }
                    RepairInput::LogReverted(text) => node.state.event(RepairStep::Found, &text),
                }
            });
        }
    }

    /// Responds to a repair call from the member `peer`. The peer wants to compare store hashes, to
    /// fetch a copy of data, or to negotiate a *grant* (the permission to leave the cluster for a
    /// repair). Any other request is refused.
    async fn respond(&self, peer: u64, request: PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::Hashes(request) => {
                comparison::respond(&self.store, &self.buggify, peer, request)
            }
            PeerRequest::Repair(request) => self.respond_about_grant(peer, request).await,
            PeerRequest::Copies(request) => self
                .serve_copy(request)
                .await
                .map_or_else(|why| PeerResponse::Refused(why.to_string()), PeerResponse::Copies),
            _ => PeerResponse::Refused("that is no call about a repair".to_owned()),
        }
    }

    /// Asks the member `id` for the *outline* of its log: the terms of its entries, and its end.
    /// `None` if the member gives no outline.
    ///
    /// A leader's outline also says whether that leader is current. A leader in `term` or a later
    /// term says so immediately; one in an earlier term first asks a quorum. Pass 0 for `term` to
    /// skip that check.
    async fn outline_of(&self, id: u64, term: u64) -> Option<Box<LogOutline>> {
        match self.ask_for_copy(id, CopyRequest::Outline { term }).await? {
            CopyResponse::Outline(outline) => Some(outline),
            _ => None,
        }
    }

    /// Asks the member `id` for a part of its data; `None` if it declines or is silent.
    async fn ask_for_copy(&self, id: u64, request: CopyRequest) -> Option<CopyResponse> {
        match self.call(id, &PeerRequest::Copies(request)).await? {
            PeerResponse::Copies(response) => Some(response),
            _ => None,
        }
    }

    /// Sends `request` to the member `id`; `None` if the call fails.
    async fn call(&self, id: u64, request: &PeerRequest) -> Option<PeerResponse> {
        self.peers.links.find(id)?.forward.call(request).await.ok()
    }
}

/// The voters 1 to `count`, as the first sees them while it has no link to any other.
#[cfg(test)]
fn peers_without_links(count: u64) -> Peers {
    use mainstay_peer::{
        connection::handshake::LocalIdentity,
        link::PeerLinks,
        membership::{Membership, StoredMembership},
    };

    let records = (1..=count).map(|id| (id, Default::default())).collect();
    let membership = Membership::new(vec![(1..=count).collect()], records).expect("is valid");
    let stored = StoredMembership { entry: None, membership };
    let (_sender, membership) = tokio::sync::watch::channel(Arc::new(stored));
    let own = LocalIdentity {
        heartbeat_ms: 50,
        election_timeout_ms_min: 150,
        election_timeout_ms_max: 300,
        ..LocalIdentity::stranger("n")
    };
    let links = Arc::new(PeerLinks::new(Arc::new(mainstay_world::RealNet), Arc::new(own)));
    Peers { node_id: 1, links, membership }
}
