//! The measurements of a node: disk, store and connections.

pub(crate) mod capacity;
pub(crate) mod health;
pub(crate) mod integrity;
pub(crate) mod key_use;
pub(crate) mod overload_protection;
pub(crate) mod refusals;
pub(crate) mod reliability;
pub(crate) mod repairs;
pub(crate) mod warnings;

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

/// The measurements of a node. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Node"))]
pub struct NodeReport {
    /// The node.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// Its name; `None` if it is not a member.
    pub name: Option<String>,
    /// The program's version.
    pub version: String,
    /// The supported peer protocols.
    pub protocols: Span,
    /// The supported replicated formats.
    pub formats: FormatReport,
    /// Its wall clock at the time of the response, in milliseconds since 1970.
    pub wall_clock_ms: u64,
    /// The time since it started.
    pub uptime_ms: Option<u64>,
    /// If its data directory is new: the client URL of a node of its bootstrap list that is in a
    /// cluster without it.
    pub founder_in_cluster: Option<String>,
    /// Its disk.
    pub disk: DiskReport,
    /// Its store.
    pub store: StoreReport,
    /// The other members that it is connected to.
    pub peers: Vec<PeerReport>,
    /// The certificates that it presents; empty without TLS.
    pub certificates: Vec<CertificateReport>,
}

/// A certificate that a node presents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CertificateReport {
    /// `client` or `peer`: to whom it is presented.
    pub listener: String,
    /// Its common name, or its first alternative name.
    pub name: Option<String>,
    /// When it expires, in milliseconds since 1970.
    pub expires_at_ms: u64,
}

/// A range of versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Span {
    /// The oldest.
    pub oldest: u64,
    /// The newest.
    pub newest: u64,
}

report_part! {
    /// The replicated formats that a node supports.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct FormatReport {
        /// The oldest.
        pub oldest: u64,
        /// The newest data format that this node supports.
        #[shown(Plain, gauge = "mainstay_format_newest")]
        pub newest: u64,
        /// The data format that the store uses.
        #[shown(Plain, gauge = "mainstay_format_in_force")]
        pub in_force: u64,
        /// On the leader: a newer format that it supports but another member does not.
        pub held_up: Option<HeldUpFormat>,
    }
}

/// A format that cannot be activated yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HeldUpFormat {
    /// The format.
    pub newest: u64,
    /// How long it has been waiting under the present leader.
    pub for_ms: f64,
    /// The names of the members that do not support it.
    pub by: Vec<String>,
}

report_part! {
    /// The state of a node's disk.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct DiskReport {
        /// The number of syncs of the log since the node started.
        #[serde(with = "As::<Decimal>")]
        pub syncs: u64,
        /// The 99th percentile of the last 1,000 syncs.
        /// `None` before the first.
        #[shown(Milliseconds, column = "Sync p99")]
        pub sync_p99_ms: Option<f64>,
        /// The age of the oldest unfinished sync.
        #[shown(Milliseconds, gauge = "mainstay_oldest_unfinished_sync_seconds")]
        pub oldest_sync_ms: f64,
        /// The size of the Raft log.
        #[shown(Bytes, column = "Log", gauge = "mainstay_log_bytes")]
        #[serde(with = "As::<Decimal>")]
        pub log_bytes: u64,
        /// The free space in bytes.
        /// `None` if unknown.
        #[shown(Bytes, column = "Free disk")]
        #[serde(with = "As::<Option<Decimal>>")]
        pub free_bytes: Option<u64>,
        /// Whether the disk is nearly full, so that the reserve is in use.
        pub reserve_in_use: bool,
    }
}

report_part! {
    /// Used space and quota of a node's store.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct StoreReport {
        /// The size of the store, as the quota counts it.
        #[shown(Bytes, column = "Store", gauge = "etcd_mvcc_db_total_size_in_bytes")]
        #[serde(with = "As::<Decimal>")]
        pub bytes: u64,
        /// The quota, which is the maximum size of the store.
        #[shown(Bytes, column = "Quota", gauge = "etcd_server_quota_backend_bytes")]
        #[serde(with = "As::<Decimal>")]
        pub quota_bytes: u64,
        /// The number of keys.
        #[shown(Count, column = "Keys", gauge = "etcd_debugging_mvcc_keys_total")]
        #[serde(with = "As::<Decimal>")]
        pub keys: u64,
        /// Whether the warning threshold is reached.
        pub warning: bool,
        /// Whether the quota is reached.
        #[shown(Plain, gauge = "mainstay_quota_reached")]
        pub full: bool,
    }
}

report_part! {
    /// The state of a node's connection to a peer.
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct PeerReport {
        /// The peer.
        #[serde(with = "As::<Decimal>")]
        pub id: u64,
        /// Its name; `None` if it is not a member.
        pub name: Option<String>,
        /// Whether heartbeats arrive from it.
        pub healthy: bool,
        /// The latest round trip to a peer.
        #[shown(Milliseconds, gauge = "mainstay_peer_round_trip_seconds")]
        pub round_trip_ms: f64,
        /// The number of failed calls to it.
        #[serde(with = "As::<Decimal>")]
        pub failures: u64,
        /// The protocol used with it; `None` before the handshake.
        pub protocol: Option<u64>,
        /// The replicated formats that it supports.
        pub formats: Option<Span>,
    }
}
