//! The cluster as seen by one node.

pub(crate) mod autopilot;
pub(crate) mod failure_detector;
pub(crate) mod membership;
pub(crate) mod settings;
pub(crate) mod status;
pub(crate) mod times;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    encoding::{As, Decimal},
    problem::ReadOnly,
    report_part::report_part,
};

report_part! {
    /// The cluster as seen by one node.
    // The client keeps the settings as it got them, because newer nodes may have more.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Cluster"))]
    pub struct Cluster<S = BTreeMap<String, Value>> {
        /// The cluster.
        #[serde(with = "As::<Decimal>")]
        pub cluster_id: u64,
        /// Its epoch; a restore starts a new one.
        #[serde(with = "As::<Decimal>")]
        pub epoch: u64,
        /// The current Raft term.
        #[shown(Plain, gauge = "mainstay_term")]
        #[serde(with = "As::<Decimal>")]
        pub term: u64,
        /// The leader, if one is known.
        #[serde(default, with = "As::<Option<Decimal>>")]
        pub leader: Option<u64>,
        /// The revision of this node's store.
        #[shown(Plain, gauge = "etcd_debugging_mvcc_current_revision")]
        #[serde(with = "As::<Decimal>")]
        pub revision: u64,
        /// The number of healthy voters minus the quorum; negative if writes cannot succeed.
        #[shown(Count, gauge = "mainstay_failures_tolerated")]
        pub failures_tolerated: i64,
        /// The replicated settings.
        pub settings: S,
        /// The members.
        pub members: Vec<Member>,
        /// The state of the answering node.
        pub node: NodeState,
    }
}

impl<S> Cluster<S> {
    /// The same without the settings.
    #[must_use]
    pub fn without_settings(&self) -> Cluster<()> {
        let Self { cluster_id, epoch, term, leader, revision, failures_tolerated, .. } = *self;
        Cluster {
            cluster_id,
            epoch,
            term,
            leader,
            revision,
            failures_tolerated,
            settings: (),
            members: self.members.clone(),
            node: self.node.clone(),
        }
    }
}

/// One member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// The node id.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// The name of the node.
    pub name: String,
    /// `leader`, `follower`, `candidate`, `learner`, or `reserved` until its node has started.
    #[cfg_attr(
        feature = "schema",
        schemars(extend("enum" = ["leader", "follower", "candidate", "learner", "reserved"]))
    )]
    pub role: String,
    /// Whether it has a vote.
    pub voter: bool,
    /// The address for its peers.
    pub peer_address: String,
    /// The URLs for clients.
    pub client_urls: Vec<String>,
    /// The failure zone, or empty.
    pub zone: String,
    /// The site, or empty.
    pub site: String,
    /// The version of its program.
    pub version: String,
    /// Whether the answering node receives heartbeats from it.
    pub healthy: bool,
}

report_part! {
    /// The positions of a node's log and store, and why it does not serve requests.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct NodeState {
        /// The node id.
        #[serde(with = "As::<Decimal>")]
        pub id: u64,
        /// The revision of its store.
        #[serde(with = "As::<Decimal>")]
        pub revision: u64,
        /// The index of the last entry in its log.
        #[serde(with = "As::<Decimal>")]
        pub last_log_index: u64,
        /// The index of the last log entry that this node knows to be committed.
        #[shown(Plain, gauge = "etcd_server_proposals_committed_total")]
        #[serde(with = "As::<Decimal>")]
        pub committed_index: u64,
        /// The index of the last applied entry.
        #[shown(Plain, gauge = "etcd_server_proposals_applied_total")]
        #[serde(with = "As::<Decimal>")]
        pub applied_index: u64,
        /// The index of the last log entry in this node's newest snapshot.
        #[shown(Plain, gauge = "mainstay_snapshot_index")]
        #[serde(with = "As::<Decimal>")]
        pub snapshot_index: u64,
        /// Why it refuses writes, if it does; the same word as `reason` in a problem with code
        /// `read_only`.
        pub read_only: Option<String>,
        /// Why it cannot serve requests, as a sentence, if that is the case.
        pub trouble: Option<String>,
        /// When the first of its certificates expires, in milliseconds since 1970; `None` without TLS.
        pub certificate_expires_at_ms: Option<u64>,
    }
}

impl NodeState {
    /// The field `read_only` as an enum.
    #[must_use]
    pub fn read_only(&self) -> Option<ReadOnly> {
        self.read_only.as_deref().map(ReadOnly::of)
    }
}

/// A snapshot that was taken by request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SnapshotTaken {
    /// The index of its last entry.
    #[serde(with = "As::<Decimal>")]
    pub index: u64,
}

/// The members of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Members {
    /// The members.
    pub members: Vec<Member>,
}
