//! Serves the peer port of a node that depends on its peers before Raft runs.
//!
//! It casts no vote and acknowledges nothing, but it gives its sound entries away, because all nodes
//! may be in this phase at once.

use std::sync::Arc;

use mainstay_peer::{
    connection::handshake::LocalIdentity,
    message::{BootstrapState, CopyRequest, CopyResponse, NodePhase, PeerRequest, PeerResponse},
    server::{Caller, PeerHandler, PeerServer},
};
use mainstay_replica::damage::DamageReports;
use mainstay_storage::{DamagedDirectory, Storage};
use mainstay_world::TaskGroup;

use crate::{
    copies::{CopyRefusal, damaged_outline, entries, outline, response},
    start::StartRepair,
};

/// The log of a node on which Raft does not run yet.
pub(crate) enum StartingLog {
    Damaged(Arc<DamagedDirectory>),
    Opened(Storage),
}

/// Responds to peers while Raft does not run.
struct StartingNode {
    identity: Arc<LocalIdentity>,
    bootstrap_state: BootstrapState,
    log: StartingLog,
}

impl StartRepair {
    /// Runs `work`, and meanwhile serves the peer port, so that other nodes can copy from this
    /// node's `log`. Their connections are closed when `work` ends.
    pub(super) async fn while_answering_peers<T>(
        &self,
        identity: &Arc<LocalIdentity>,
        log: StartingLog,
        work: impl Future<Output = T>,
    ) -> T {
        let bootstrap_state = self.node.bootstrap_state(identity, log.has_had_entries());
        let node = StartingNode { identity: Arc::clone(identity), bootstrap_state, log };
        let server = PeerServer::new(Arc::new(node), Arc::default());
        let connections = TaskGroup::default();
        let mut listener = self.peer_listener.clone();
        let done = tokio::select! {
            biased;
            done = work => done,
            never = connections.run(server.accept(&mut listener)) => never,
        };
        connections.cancel().await;
        done
    }
}

impl PeerHandler for StartingNode {
    fn local_identity(&self) -> Arc<LocalIdentity> {
        Arc::clone(&self.identity)
    }

    /// Serves only what other starting nodes need: who this node is, and for an authenticated
    /// member also copies of its log and the cluster's secret.
    async fn respond(self: &Arc<Self>, caller: Caller, request: PeerRequest) -> PeerResponse {
        match (caller.member, request) {
            (_, PeerRequest::BootstrapQuery) => {
                PeerResponse::Bootstrap(self.bootstrap_state.clone())
            }
            (Some(_), PeerRequest::Copies(request)) => {
                let response = self.log.respond(self.identity.node_id, request).await;
                response
                    .map_or_else(|why| PeerResponse::Refused(why.to_string()), PeerResponse::Copies)
            }
            // A peer may have lost the secret as well as its log, and needs it to fetch copies.
            (Some(_), PeerRequest::Secret(request)) => {
                PeerResponse::Secret(self.identity.secret.handle(request).await)
            }
            _ => PeerResponse::Refused("this node repairs its log".to_owned()),
        }
    }
}

impl StartingLog {
    /// Whether this log has ever had entries, which means that its cluster was initialised.
    fn has_had_entries(&self) -> bool {
        match self {
            // The entries of a damaged log may all be lost, so a stored vote counts as evidence.
            Self::Damaged(directory) => directory.vote().is_some(),
            Self::Opened(storage) => storage.last().is_some(),
        }
    }

    /// Gives a peer an outline of this log or entries from it; `node_id` is this node's id.
    /// Snapshots and values are declined, since a starting node has no store to verify them.
    async fn respond(
        &self,
        node_id: u64,
        request: CopyRequest,
    ) -> Result<CopyResponse, CopyRefusal> {
        match (self, request) {
            (Self::Damaged(directory), CopyRequest::Outline { .. }) => {
                Ok(CopyResponse::Outline(Box::new(damaged_outline(node_id, directory))))
            }
            (Self::Opened(storage), CopyRequest::Outline { .. }) => {
                let covered = storage.snapshot().and_then(|info| Some(info.last?.index));
                let outline = outline(node_id, storage, NodePhase::Starting { covered }, None);
                Ok(CopyResponse::Outline(Box::new(outline)))
            }
            (Self::Damaged(directory), CopyRequest::Entries(wanted)) => {
                directory.read(wanted).await.map(response).map_err(CopyRefusal::Disk)
            }
            (Self::Opened(storage), CopyRequest::Entries(wanted)) => {
                // Damage that this read meets is found again when the log is applied.
                Ok(entries(storage, &DamageReports::default(), wanted).await)
            }
            (_, CopyRequest::PrepareSnapshot { .. } | CopyRequest::Value { .. }) => {
                Err(CopyRefusal::Starting)
            }
        }
    }
}
