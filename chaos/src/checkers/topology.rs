//! Which hosts of a run form a cluster. The rules of Raft hold within each.

use crate::timeline::Timeline;

/// The clusters of a run, which are numbered from 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Topology {
    /// All hosts belong to one cluster.
    #[default]
    OneCluster,
    /// Two sites, then two witnesses; a host after those runs a clone.
    Sites {
        /// The hosts of each of these clusters.
        nodes_each: u32,
    },
}

impl Topology {
    /// The number of clusters.
    #[must_use]
    pub const fn clusters(self) -> u32 {
        match self {
            Self::OneCluster => 1,
            Self::Sites { .. } => 4,
        }
    }

    /// The cluster of a host.
    #[must_use]
    pub const fn cluster_of(self, node: u32) -> u32 {
        match self {
            Self::OneCluster => 0,
            Self::Sites { nodes_each } => node / nodes_each,
        }
    }

    /// Whether clients call this host.
    #[must_use]
    pub const fn serves_clients(self, node: u32) -> bool {
        self.cluster_of(node) < 2
    }

    /// The timeline without the events of other clusters' nodes. It has all faults.
    #[must_use]
    pub fn timeline_of(self, cluster: u32, timeline: &Timeline) -> Timeline {
        let mut own = Timeline::default();
        for event in timeline.events() {
            if event.node.is_none_or(|node| self.cluster_of(node) == cluster) {
                own.record(event.at_us, event.node, event.kind.clone());
            }
        }
        own
    }
}
