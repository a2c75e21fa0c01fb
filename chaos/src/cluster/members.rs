//! Membership from the point of view of the operator: which hosts are in use, and which nodes are
//! members.
//!
//! A host keeps its number, machine and clock; the node id changes with the data directory. Changes
//! of the membership itself are requested by the scenario's operator, not here.

use std::collections::BTreeMap;

use mainstay_consensus::BootstrapMode;
use mainstay_peer::member_record::MemberRecord;

use super::{Cluster, at};
use crate::{
    checkers::MembershipConfig,
    simulated::addresses::{client_url, peer_address},
};

impl Cluster {
    /// The node id in the data directory, as reported by the node's process.
    #[must_use]
    pub fn identity(&self, node: u32) -> Option<u64> {
        Some(self.observers[at(node)].identity()).filter(|id| *id != 0)
    }

    /// The host of the node with this id, if its data directory still exists.
    #[must_use]
    pub fn host_of(&self, id: u64) -> Option<u32> {
        self.all_hosts().find(|node| self.identity(*node) == Some(id))
    }

    /// The hosts that are not in use.
    #[must_use]
    pub fn spares(&self) -> Vec<u32> {
        self.all_hosts().filter(|node| !self.in_use[at(*node)]).collect()
    }

    /// Starts the node with `--join` and the client URL of another node. A directory that already
    /// belongs to the cluster ignores it.
    pub fn start_to_join(&mut self, node: u32, through: u32) {
        self.hosts[at(node)].set_bootstrap(BootstrapMode::Join(client_url(through)));
        self.set_in_use(node, true);
        self.restart(node);
    }

    /// Starts the node with the peer addresses of the other nodes, to claim the id that is reserved
    /// for it.
    pub fn start_to_claim(&mut self, node: u32) {
        let peers = self.nodes().filter(|other| *other != node).map(peer_address).collect();
        self.hosts[at(node)].set_bootstrap(BootstrapMode::Claim(peers));
        self.set_in_use(node, true);
        self.restart(node);
    }

    /// Stops the node for good and replaces its disk, so that a new node can use the host. The node
    /// must not be a member.
    pub fn retire(&mut self, node: u32) {
        self.kill(node);
        self.lose_disk(node);
        self.set_in_use(node, false);
        self.end_all(|fault| fault.keeps_down() && fault.nodes == [node]);
    }

    /// Whether the node's process ended because the node was removed from the cluster.
    #[must_use]
    pub fn was_removed(&self, node: u32) -> bool {
        self.ended(node)
            .is_some_and(|why| why.starts_with("Removed") || why.contains("was removed"))
    }

    /// The configurations that may decide about entries. The first one is committed.
    #[must_use]
    pub fn configurations(&self) -> Vec<MembershipConfig> {
        self.configurations_in(self.primary())
    }

    /// The same for any cluster of the run.
    #[must_use]
    pub fn configurations_in(&self, cluster: u32) -> Vec<MembershipConfig> {
        self.record.lock().configurations(cluster)
    }

    /// The members according to the leader, by id; `None` without a leader.
    #[must_use]
    pub fn members(&self) -> Option<BTreeMap<u64, MemberRecord>> {
        Some(self.hosts[at(self.leader()?)].consensus()?.member_records())
    }

    /// Whether the node is a member with an intact disk: it was not removed, and its disk was
    /// neither lost nor damaged.
    #[must_use]
    pub fn is_intact_member(&self, node: u32) -> bool {
        let Some(id) = self.identity(node) else { return false };
        let configurations = self.configurations_in(self.spec.topology().cluster_of(node));
        let newest = configurations.last();
        self.has_intact_disk(node) && newest.is_none_or(|newest| newest.members().contains(&id))
    }

    /// Whether the node's disk was neither lost nor damaged since its data directory was created.
    pub(super) fn has_intact_disk(&self, node: u32) -> bool {
        self.identity(node).is_none_or(|id| !self.lost_ids.contains(&id))
    }

    pub(super) fn set_in_use(&mut self, node: u32, used: bool) {
        self.in_use[at(node)] = used;
        let topology = self.spec.topology();
        let used: Vec<u32> = self.nodes().filter(|node| topology.serves_clients(*node)).collect();
        self.record.lock().in_use = used;
    }
}
