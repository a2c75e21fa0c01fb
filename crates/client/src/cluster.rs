//! The state of the cluster and its nodes; each node responds from its own view.

use std::collections::BTreeMap;

use mainstay_api::{MemberRole, ReadOnly};

/// The cluster, as seen by one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster.
    pub cluster_id: u64,
    /// Its epoch; a restore starts a new one.
    pub epoch: u64,
    /// The term.
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<u64>,
    /// The revision of the responding node's store.
    pub revision: u64,
    /// The number of healthy voters minus the quorum; negative if writes cannot succeed.
    pub failures_tolerated: i64,
    /// The replicated settings, as in the API.
    pub settings: BTreeMap<String, serde_json::Value>,
    /// The members.
    pub members: Vec<Member>,
    /// The state of the responding node.
    pub node: NodeState,
}

/// The state of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeState {
    /// The node id.
    pub id: u64,
    /// The revision of its store.
    pub revision: u64,
    /// The index of the last entry that it knows to be committed.
    pub committed_index: u64,
    /// The index of the last applied entry.
    pub applied_index: u64,
    /// Why it refuses writes, if it does; the same word as `reason` in a problem with code
    /// `read_only`.
    pub read_only: Option<String>,
    /// Why it cannot serve requests, as a sentence, if that is the case.
    pub trouble: Option<String>,
    /// When the first of its certificates expires, in milliseconds since 1970; `None` without TLS.
    pub certificate_expires_at_ms: Option<u64>,
}

impl NodeState {
    /// The field `read_only` as an enum.
    #[must_use]
    pub fn read_only(&self) -> Option<ReadOnly> {
        self.read_only.as_deref().map(ReadOnly::of)
    }
}

/// One member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node id.
    pub id: u64,
    /// The name of the node.
    pub name: String,
    /// `leader`, `follower`, `candidate`, `learner`, or `reserved` until its node has started.
    pub role: String,
    /// Whether it has a vote.
    pub voter: bool,
    /// The address for its peers.
    pub peer_address: String,
    /// The URLs for clients.
    pub client_urls: Vec<String>,
    /// The failure zone, or empty.
    pub zone: String,
    /// Whether the responding node receives heartbeats from it.
    pub healthy: bool,
}

impl Member {
    /// The field `role` as an enum.
    #[must_use]
    pub fn role(&self) -> MemberRole {
        self.role.as_str().into()
    }
}

/// The response of a node, with settings that this client may not know.
pub(crate) type ClusterResponse =
    mainstay_api::Cluster<Option<BTreeMap<String, serde_json::Value>>>;

impl From<ClusterResponse> for Cluster {
    fn from(response: ClusterResponse) -> Self {
        Self {
            cluster_id: response.cluster_id,
            epoch: response.epoch,
            term: response.term,
            leader: response.leader,
            revision: response.revision,
            failures_tolerated: response.failures_tolerated,
            settings: response.settings.unwrap_or_default(),
            members: response.members.into_iter().map(Member::from).collect(),
            node: NodeState::from(response.node),
        }
    }
}

impl From<mainstay_api::NodeState> for NodeState {
    fn from(state: mainstay_api::NodeState) -> Self {
        Self {
            id: state.id,
            revision: state.revision,
            committed_index: state.committed_index,
            applied_index: state.applied_index,
            read_only: state.read_only,
            trouble: state.trouble,
            certificate_expires_at_ms: state.certificate_expires_at_ms,
        }
    }
}

impl From<mainstay_api::Member> for Member {
    fn from(member: mainstay_api::Member) -> Self {
        Self {
            id: member.id,
            name: member.name,
            role: member.role,
            voter: member.voter,
            peer_address: member.peer_address,
            client_urls: member.client_urls,
            zone: member.zone,
            healthy: member.healthy,
        }
    }
}
