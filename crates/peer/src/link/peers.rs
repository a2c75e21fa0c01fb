//! The members of the cluster, as this node reaches them.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use crate::{
    link::{PeerLink, PeerLinks},
    membership::{StoredMembership, quorum::has_quorum},
    timeouts::Timeouts,
};

/// The membership, and the links to the other members; cheap to clone.
#[derive(Clone)]
pub struct Peers {
    /// This node.
    pub node_id: u64,
    /// The links to the other members.
    pub links: Arc<PeerLinks>,
    /// The newest membership in the log, committed or not.
    pub membership: watch::Receiver<Arc<StoredMembership>>,
}

impl Peers {
    /// The times of steps that need a quorum.
    pub fn timeouts(&self) -> Timeouts {
        self.links.quorum_timeouts.get()
    }

    /// The times of steps between this node and another.
    pub fn timeouts_with(&self, id: u64) -> Timeouts {
        self.links.find(id).map_or_else(|| self.timeouts(), |link| link.times().timeouts())
    }

    /// Brings [`Self::timeouts`] up to date. While no voter responds, all count as last measured.
    /// `round_trip_min` gives what is known of a round trip that has not ended yet.
    pub fn update_timeouts(
        &self,
        leader: Option<u64>,
        round_trip_min: impl Fn(&PeerLink) -> Duration,
    ) {
        let membership = Arc::clone(&self.membership.borrow());
        let mut voters: Vec<_> =
            membership.voter_ids().filter_map(|id| self.links.find(id)).collect();
        let quorum = membership.voter_ids().count() / 2 + 1;
        if voters.iter().any(|link| link.is_healthy()) {
            voters.retain(|link| link.is_healthy());
        }
        let of =
            |link: &PeerLink| link.times().timeouts().with_round_trip_min(round_trip_min(link));
        let leader = voters.iter().find(|link| Some(link.node_id) == leader).map(of);
        let others: Vec<Timeouts> = voters.iter().map(of).collect();
        let own = self.links.own_times.timeouts();
        self.links.quorum_timeouts.set(own.of_quorum(quorum, &others, leader));
    }

    /// Whether the voters that respond to this node are a quorum.
    pub fn hears_quorum(&self) -> bool {
        let membership = Arc::clone(&self.membership.borrow());
        has_quorum(membership.voter_sets(), |id| id == self.node_id || self.links.is_healthy(id))
    }

    /// How many of the other voters have not responded to this node lately.
    pub fn unheard_voters(&self) -> u64 {
        self.count_other_voters(|id| !self.links.is_healthy(id))
    }

    /// How many of the other voters respond to this node over a link that has lost packets recently.
    pub fn lossy_links(&self) -> u64 {
        self.count_other_voters(|id| self.links.find(id).is_some_and(|link| link.is_lossy()))
    }

    /// How many of the unheard voters had a lossy link before they fell silent.
    pub fn silent_lossy_links(&self) -> u64 {
        self.count_other_voters(|id| {
            self.links.find(id).is_some_and(|link| link.was_lossy_before_silence())
        })
    }

    fn count_other_voters(&self, counts: impl Fn(u64) -> bool) -> u64 {
        let membership = Arc::clone(&self.membership.borrow());
        membership.voter_ids().filter(|id| *id != self.node_id && counts(*id)).count() as u64
    }
}
