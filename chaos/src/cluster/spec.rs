//! The parameters of a cluster, and the configuration of its nodes.

use std::time::Duration;

use mainstay_consensus::{ArchiveAck, BootstrapMode, BootstrapPeer, ScrubOptions, Versions};
use mainstay_disaster_recovery::{ARCHIVE_INTERVAL_DEFAULT, FailoverMode, RetentionRule};
use mainstay_node::{
    ArchiveConfig, AuditDetail, Config, JOIN_TIMEOUT_DEFAULT, LogFormat, Options, Profile,
    Protection, ReliabilityConfig, RuntimeKind, Security, SitesConfig, StorageOptions,
    ValueOptions, WATCH_PROGRESS_INTERVAL_DEFAULT,
};

use crate::simulated::addresses::{client_address, client_url, host_name, peer_address};

/// The number of the witness among the clusters; the sites are 0 and 1.
pub(crate) const WITNESS: u32 = 2;

/// A cache for a few short values.
const COLD_VALUES: ValueOptions =
    ValueOptions { cache_bytes: 64, len_min: Some(1), file_bytes: 8 * 1024 };

/// The parameters of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterSpec {
    /// The number of founding nodes.
    pub nodes: u32,
    /// The number of spare hosts for nodes that join later.
    pub spares: u32,
    /// The profile, which determines the timings.
    pub profile: Profile,
    /// The minimum latency of a message in milliseconds.
    pub link_ms_min: u64,
    /// The maximum latency of a message in milliseconds.
    pub link_ms_max: u64,
    /// The steepness of the exponential distribution of latencies between the two: 5 makes long
    /// ones rare, 1 spreads them over the whole range.
    pub link_curve: f64,
    /// The minimum size of the log before a snapshot is taken, in bytes. Small values make
    /// snapshots frequent.
    pub log_bytes_min: u64,
    /// The maximum error of the clock rates, in thousandths.
    pub clock_error_per_mille: u64,
    /// The CPU time for each changed key in microseconds; 0 disables the model.
    pub us_per_change: u64,
    /// The protocol and format versions that the first processes support.
    pub versions: Versions,
    /// Whether idle nodes probe their disks.
    pub has_disk_probe: bool,
    /// Whether nearly all values are cold, in files of a few KiB.
    pub has_cold_values: bool,
    /// Whether no seed may make values cold, because they are to fill the memory.
    pub fills_memory: bool,
    /// Whether the cluster has an archive.
    pub is_archived: bool,
    /// If set, the nodes form two sites and a witness instead of one cluster.
    pub sites: Option<SitesSpec>,
    /// If set, each node has a zone of its own, and all prefer that of this node.
    pub preferred_node: Option<u32>,
    /// The setting `dead_after_ms`, if it is not the default.
    pub dead_after_ms: Option<u64>,
    /// The planted bug, if any.
    pub planted: Option<&'static str>,
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            nodes: 3,
            spares: 0,
            profile: Profile::Lan,
            link_ms_min: 0,
            link_ms_max: 2,
            link_curve: 5.0,
            log_bytes_min: 64 * 1024 * 1024,
            clock_error_per_mille: 0,
            us_per_change: 0,
            versions: Versions::default(),
            has_disk_probe: true,
            has_cold_values: false,
            fills_memory: false,
            is_archived: false,
            sites: None,
            preferred_node: None,
            dead_after_ms: None,
            planted: None,
        }
    }
}

impl ClusterSpec {
    pub(super) fn has_archive(&self, node: u32) -> bool {
        self.is_archived || self.sites.is_some_and(|sites| node / sites.nodes_each != WITNESS)
    }
}

fn sites_config(sites: SitesSpec, node: u32) -> SitesConfig {
    let witness = sites.cluster(WITNESS).into_iter().map(client_url);
    SitesConfig {
        begins_as_standby: node >= sites.nodes_each,
        witness: witness.map(|url| url.parse().expect("a simulated host has a URL")).collect(),
        failover: FailoverMode::On,
        permit_ttl: Some(Duration::from_millis(sites.permit_ms)),
        ack: sites.ack,
        ..SitesConfig::default()
    }
}

/// The configuration of a founding node or of a spare one.
pub(super) fn config(spec: &ClusterSpec, node: u32) -> Config {
    let bootstrap_nodes = spec.sites.map(|sites| sites.cluster(node / sites.nodes_each));
    let sites = spec.sites.filter(|_sites| spec.has_archive(node));
    let peers = bootstrap_nodes
        .unwrap_or_else(|| (0..spec.nodes).collect())
        .into_iter()
        .map(|node| BootstrapPeer { name: host_name(node), peer_address: peer_address(node) })
        .collect();
    let mut defaults = Config::resolve(Options::default(), Options::default(), Options::default())
        .expect("the defaults are valid");
    defaults.enforced_settings.dead_after_ms = spec.dead_after_ms;
    Config {
        name: host_name(node),
        data_dir: "simulated".into(),
        etcd_data: mainstay_node::EtcdData::Refuse,
        client_addr: client_address(node),
        peer_addr: peer_address(node),
        advertise_client_urls: vec![client_url(node)],
        advertise_peer_addr: peer_address(node),
        advertise_peer_urls: Vec::new(),
        force_new_cluster: false,
        birth: BootstrapMode::Bootstrap(peers),
        zone: spec.preferred_node.map(|_preferred| format!("zone-{node}")).unwrap_or_default(),
        preferred_zone: spec.preferred_node.map(|it| format!("zone-{it}")).unwrap_or_default(),
        site: sites.map(|sites| format!("site-{}", node / sites.nodes_each)).unwrap_or_default(),
        profile: spec.profile,
        quota_bytes: Some(64 * 1024 * 1024),
        join_timeout: JOIN_TIMEOUT_DEFAULT,
        disk_probe: spec.has_disk_probe,
        watch_progress_interval: WATCH_PROGRESS_INTERVAL_DEFAULT,
        log: String::new(),
        sites: sites.map(|sites| sites_config(sites, node)).unwrap_or_default(),
        archive: spec.has_archive(node).then(|| ArchiveConfig {
            url: "simulated://bucket".to_owned(),
            retention: RetentionRule::default(),
            interval: ARCHIVE_INTERVAL_DEFAULT,
            log_bytes: 64 * 1024 * 1024,
            drills: None,
            key_file: None,
        }),
        program: None,
        log_format: LogFormat::Text,
        audit_log: None,
        audit_detail: AuditDetail::default(),
        runtime: RuntimeKind::CurrentThread,
        security: Security::default(),
        protection: Protection::default(),
        reliability: ReliabilityConfig::default(),
        // Frequent, so that passes meet purges, truncations and new snapshots in every scenario.
        scrub: ScrubOptions { interval: Duration::from_secs(3), ..ScrubOptions::default() },
        versions: spec.versions,
        ..defaults
    }
}

/// Small files, so that segments are rotated and snapshots taken within seconds.
pub(crate) fn storage_options(spec: &ClusterSpec) -> StorageOptions {
    StorageOptions {
        segment_bytes: 64 * 1024,
        first_segment_bytes: 16 * 1024,
        preallocate_step_bytes: 16 * 1024,
        snapshot_reserve_bytes: 64 * 1024,
        snapshot_sync_bytes: 16 * 1024,
        log_bytes_min: spec.log_bytes_min,
        values: if spec.has_cold_values { COLD_VALUES } else { ValueOptions::default() },
        ..StorageOptions::default()
    }
}

/// The parameters of a pair of sites.
#[derive(Debug, Clone, Copy)]
pub struct SitesSpec {
    /// The nodes of each site and of the witness: 1 or 3.
    pub nodes_each: u32,
    /// When writes are acknowledged.
    pub ack: ArchiveAck,
    /// The time to live of the permit in milliseconds.
    pub permit_ms: u64,
}

impl SitesSpec {
    /// The hosts of a site, or of the witness.
    pub(crate) fn cluster(self, number: u32) -> Vec<u32> {
        (number * self.nodes_each..(number + 1) * self.nodes_each).collect()
    }

    /// The hosts at a location: a site and its node of the witness, or the rest of the witness.
    pub(crate) fn location(self, number: u32) -> Vec<u32> {
        if number == WITNESS {
            return vec![3 * self.nodes_each - 1];
        }
        let witness = (self.nodes_each > 1).then_some(WITNESS * self.nodes_each + number);
        self.cluster(number).into_iter().chain(witness).collect()
    }
}
