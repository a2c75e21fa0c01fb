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

#[cfg(test)]
impl Peers {
    /// The voters 1 to `count`, as the first sees them while it has no link to any other.
    pub(crate) fn without_links(count: u64) -> Self {
        use std::collections::BTreeMap;

        use crate::{
            peer::message::tests::local_identity, raft::type_config::Membership,
            status::MemberRecord,
        };

        let records: BTreeMap<_, _> = (1..=count).map(|id| (id, MemberRecord::default())).collect();
        let members = Membership::new(vec![(1..=count).collect()], records).expect("is valid");
        let (_sender, membership) = watch::channel(Arc::new(StoredMembership::new(None, members)));
        let (net, own) = (Arc::new(mainstay_world::RealNet), Arc::new(local_identity(7, 1)));
        let links = Arc::new(PeerLinks::new(net, own, std::time::Duration::ZERO));
        Self { node_id: 1, links, membership }
    }
}
