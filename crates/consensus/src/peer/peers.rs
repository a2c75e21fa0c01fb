//! The members of the cluster, as this node reaches them.

use std::sync::Arc;

use tokio::sync::watch;

use crate::{
    peer::link::{PeerLink, PeerLinks},
    quorum::has_quorum,
    raft::type_config::StoredMembership,
    timeouts::Timeouts,
};

/// The membership, and the links to the other members; cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    /// This node.
    pub(crate) node_id: u64,
    pub(crate) links: Arc<PeerLinks>,
    pub(crate) membership: watch::Receiver<Arc<StoredMembership>>,
}

impl Peers {
    /// The times of steps that need a quorum.
    pub(crate) fn timeouts(&self) -> Timeouts {
        self.links.quorum_timeouts.get()
    }

    /// The times of steps between this node and another.
    pub(crate) fn timeouts_with(&self, id: u64) -> Timeouts {
        self.links.find(id).map_or_else(|| self.timeouts(), |link| link.times().timeouts())
    }

    /// Brings [`Self::timeouts`] up to date. While no voter responds, all count as last measured.
    pub(crate) fn update_timeouts(&self, leader: Option<u64>) {
        let membership = Arc::clone(&self.membership.borrow());
        let mut voters: Vec<_> =
            membership.voter_ids().filter_map(|id| self.links.find(id)).collect();
        let quorum = membership.voter_ids().count() / 2 + 1;
        if voters.iter().any(PeerLink::is_healthy) {
            voters.retain(PeerLink::is_healthy);
        }
        let of = |link: &PeerLink| link.times().timeouts();
        let leader = voters.iter().find(|link| Some(link.node_id) == leader).map(of);
        let others: Vec<Timeouts> = voters.iter().map(of).collect();
        let own = self.links.own_times.timeouts();
        self.links.quorum_timeouts.set(own.of_quorum(quorum, &others, leader));
    }

    /// Whether the voters that respond to this node are a quorum.
    pub(crate) fn hears_quorum(&self) -> bool {
        let membership = Arc::clone(&self.membership.borrow());
        has_quorum(membership.get_joint_config(), |id| {
            id == self.node_id || self.links.is_healthy(id)
        })
    }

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
        let links = Arc::new(PeerLinks::new(net, own));
        Self { node_id: 1, links, membership }
    }
}
