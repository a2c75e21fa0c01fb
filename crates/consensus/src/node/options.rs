//! The options with which a node is started.

use mainstay_kv::Settings;
use mainstay_peer::message::BootstrapPeer;
use mainstay_replica::{versions::Versions, write_gate::WriteGate};
use mainstay_storage::StorageOptions;

use crate::{
    log::archive_floor::ArchiveFloor,
    repair::{RepairHandle, ScrubRequests, mode::RepairMode, scrub::ScrubOptions},
    startup_repair::StartupRepairOptions,
};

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
    /// First values of the replicated settings, and this node's timings.
    pub settings: Settings,
    /// Limits of the log's size.
    pub storage: StorageOptions,
    /// The pace of the scrub.
    pub scrub: ScrubOptions,
    /// What the archive needs of the log.
    pub archive_floor: ArchiveFloor,
    /// Decides whether the site may write; it has the options that propose replicated rules.
    pub gate: WriteGate,
    /// What the node does about damage to its own state.
    pub repair: RepairMode,
    /// Starts the tasks that scrub and repair the running node; without them, neither happens.
    pub repair_tasks: Option<fn(RepairHandle, ScrubRequests)>,
    /// What a start on damaged files needs.
    pub startup_repair: StartupRepairOptions,
    /// Supported protocols and formats; only tests change them.
    pub versions: Versions,
}

/// How a node finds its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapMode {
    /// The same list on every founding node; the first node of it creates the cluster.
    Bootstrap(Vec<BootstrapPeer>),
    /// Join the cluster of the nodes that serve clients at these URLs, which commas separate. The
    /// caller sends the request to join, and then calls
    /// [`Consensus::enter_cluster`](crate::Consensus::enter_cluster).
    Join(String),
    /// Either of both: the founders create the cluster if all of them are new. A node whose
    /// directory is new while they are in a cluster, or that is no founder, joins through the URLs.
    BootstrapOrJoin(Vec<BootstrapPeer>, String),
    /// Take the member id that is reserved for this node in the cluster with these peer addresses.
    /// The caller calls [`Consensus::claim_reservation`](crate::Consensus::claim_reservation).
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
