//! The members of the cluster, as this node reaches them.

use std::sync::Arc;

use tokio::sync::watch;

use crate::{peer::link::PeerLinks, raft::type_config::StoredMembership};

/// The membership, and the links to the other members; cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    /// This node.
    pub(crate) node_id: u64,
    pub(crate) links: Arc<PeerLinks>,
    pub(crate) membership: watch::Receiver<Arc<StoredMembership>>,
}

impl Peers {
    /// How many of the other voters have not responded to this node lately.
    pub(crate) fn unheard_voters(&self) -> u64 {
        let membership = Arc::clone(&self.membership.borrow());
        let others = membership.voter_ids().filter(|id| *id != self.node_id);
        others.filter(|id| !self.links.is_healthy(*id)).count() as u64
    }
}
