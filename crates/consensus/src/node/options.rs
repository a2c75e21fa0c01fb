//! The options with which a node is started.

use std::sync::Arc;

use mainstay_kv::Settings;
use mainstay_peer::{
    connection::handshake::LocalIdentity,
    member_record::MemberRecord,
    message::{BootstrapPeer, BootstrapState},
    secret::ClusterSecret,
};
use mainstay_replica::{
    memory_limit::MemoryLimit,
    versions::{ActiveFormatVersion, Versions},
    write_gate::WriteGate,
};
use mainstay_storage::{NodeRecord, StorageOptions};
use parking_lot::Mutex;

use crate::retention::archive_floor::ArchiveFloor;

/// The options with which a node is started.
#[derive(Debug, Clone)]
pub struct Options {
    /// The node's name, unique among living members.
    pub name: String,
    /// The address for peers, `host:port`.
    pub peer_address: String,
    /// The peer URLs that etcd's API reports; if empty, one is derived from the address.
    pub peer_urls: Vec<String>,
    /// The URL for clients.
    pub client_urls: Vec<String>,
    /// The failure zone, or empty.
    pub zone: String,
    /// The zone in which this node wants the leader, or empty.
    pub preferred_zone: String,
    /// The site, or empty.
    pub site: String,
    /// The program's version.
    pub version: String,
    /// How the node finds its cluster.
    pub bootstrap: BootstrapMode,
    /// Whether it may found a cluster.
    pub founding: FoundingGate,
    /// First values of the replicated settings, and this node's timings.
    pub settings: Settings,
    /// Limits of the log's size.
    pub storage: StorageOptions,
    /// Sizes the backlogs of entries and changes.
    pub memory: MemoryLimit,
    /// What the archive needs of the log.
    pub archive_floor: ArchiveFloor,
    /// Decides whether the site may write; it has the options that propose replicated rules.
    pub gate: WriteGate,
    /// Supported protocols and formats; only tests change them.
    pub versions: Versions,
}

impl Options {
    /// The identity that this node presents to peers in handshakes. Its ids come from `directory`,
    /// the record in its data directory. The cluster secret and the list of moved members start
    /// empty.
    pub fn local_identity(
        &self,
        directory: &NodeRecord,
        format: ActiveFormatVersion,
    ) -> LocalIdentity {
        LocalIdentity {
            cluster_id: directory.cluster_id,
            epoch: directory.epoch,
            node_id: directory.node_id,
            versions: self.versions,
            format,
            name: self.name.clone(),
            heartbeat_ms: self.settings.heartbeat_ms,
            election_timeout_ms_min: self.settings.election_timeout_ms_min,
            election_timeout_ms_max: self.settings.election_timeout_ms_max,
            secret: ClusterSecret::default(),
            moved: Default::default(),
        }
    }

    /// The record that describes this node in the membership, given its `node_id`. Newer fields,
    /// such as the peer URLs, stay empty, so that members of every version can decode it.
    pub fn member_record(&self, node_id: u64) -> MemberRecord {
        MemberRecord {
            name: self.name.clone(),
            directory_id: node_id,
            peer_address: self.peer_address.clone(),
            client_urls: self.client_urls.clone(),
            zone: self.zone.clone(),
            site: self.site.clone(),
            version: self.version.clone(),
            ..MemberRecord::default()
        }
    }

    /// What the node reports to peers that create a cluster.
    pub fn bootstrap_state(&self, own: &LocalIdentity, initialised: bool) -> BootstrapState {
        BootstrapState {
            node_id: own.node_id,
            cluster_id: own.cluster_id,
            record: self.member_record(own.node_id),
            list: self.bootstrap.founders().to_vec(),
            formats: self.versions.formats,
            initialised,
        }
    }

    /// The peer addresses of other nodes that these options name.
    pub fn configured_peers(&self) -> Vec<String> {
        if let BootstrapMode::Claim(addresses) = &self.bootstrap {
            return addresses.clone();
        }
        let others = self.bootstrap.founders().iter().filter(|founder| founder.name != self.name);
        others.map(|founder| founder.peer_address.clone()).collect()
    }
}

/// Keeps a node from founding a cluster while the caller knows a reason against it. The default is
/// open. Clones share the gate.
#[derive(Debug, Clone, Default)]
pub struct FoundingGate(Arc<Mutex<Option<String>>>);

impl FoundingGate {
    /// Closes the gate for a reason, which the node reports, or opens it with `None`.
    pub fn set_obstacle(&self, why: Option<String>) {
        *self.0.lock() = why;
    }

    /// Why the gate is closed.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// How a node finds its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapMode {
    /// The same list on every founding node; the first node of it creates the cluster.
    Bootstrap(Vec<BootstrapPeer>),
    /// Join the cluster of the nodes that serve clients at these URLs, which commas separate. The
    /// caller sends the request to join, and then calls
    /// [`LocalNode::enter_cluster`](crate::LocalNode::enter_cluster).
    Join(String),
    /// Either of both: the founders create the cluster if all of them are new. A node whose
    /// directory is new while they are in a cluster, or that is no founder, joins through the URLs.
    BootstrapOrJoin(Vec<BootstrapPeer>, String),
    /// Take the member id that is reserved for this node in the cluster with these peer addresses.
    /// The caller calls [`LocalNode::claim`](crate::LocalNode::claim).
    Claim(Vec<String>),
    /// Continue with the cluster in the data directory.
    Resume,
}

impl BootstrapMode {
    /// The nodes that create the cluster; empty if none are listed.
    #[must_use]
    pub fn founders(&self) -> &[BootstrapPeer] {
        match self {
            Self::Bootstrap(list) | Self::BootstrapOrJoin(list, _) => list,
            Self::Join(_) | Self::Claim(_) | Self::Resume => &[],
        }
    }

    /// The URLs through which the node may join, separated by commas.
    #[must_use]
    pub fn join_url(&self) -> Option<&str> {
        match self {
            Self::Join(url) | Self::BootstrapOrJoin(_, url) => Some(url),
            Self::Bootstrap(_) | Self::Claim(_) | Self::Resume => None,
        }
    }

    /// Whether the node called `name` is a founder.
    #[must_use]
    pub fn is_founder(&self, name: &str) -> bool {
        self.founders().iter().any(|founder| founder.name == name)
    }
}
