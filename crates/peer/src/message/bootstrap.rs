//! Messages for founding a cluster and for adding a node to one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::member_record::MemberRecord;

/// One founding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapPeer {
    /// Its name.
    pub name: String,
    /// Where its peers dial it, `host:port`.
    pub peer_address: String,
}

/// What a node knows of its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapState {
    /// The node.
    pub node_id: u64,
    /// Its cluster, 0 for none.
    pub cluster_id: u64,
    /// The member record that the cluster would store for it.
    pub record: MemberRecord,
    /// The list it was started with; empty if without one.
    pub list: Vec<BootstrapPeer>,
    /// The oldest and the newest replicated format that it supports.
    pub formats: (u64, u64),
    /// Whether its log has entries: its cluster was initialised.
    pub initialised: bool,
}

/// Informs a founding node, or one that was added, which cluster it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterAssignment {
    /// The new cluster.
    pub cluster_id: u64,
    /// Its epoch.
    pub epoch: u64,
    /// The founding members, or the one that was added.
    pub founders: BTreeMap<u64, MemberRecord>,
}
