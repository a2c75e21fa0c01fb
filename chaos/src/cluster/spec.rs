//! The parameters of a cluster, and the configuration of its nodes.

use std::{sync::Arc, time::Duration};

use mainstay_consensus::BootstrapMode;
use mainstay_disaster_recovery::{
    ARCHIVE_INTERVAL_DEFAULT, CLEAR_ENTRY, EncryptionKeys, FailoverMode, KeyFile,
    PERMIT_TTL_DEFAULT, RetentionRule,
};
use mainstay_kv::ArchiveAck;
use mainstay_node::{
    ArchiveConfig, AuditDetail, Config, JOIN_TIMEOUT_DEFAULT, LogFormat, Options, Profile,
    Protection, ReliabilityConfig, RuntimeKind, Security, SitesConfig, StorageOptions,
    ValueOptions, WATCH_PROGRESS_INTERVAL_DEFAULT,
};
use mainstay_peer::message::BootstrapPeer;
use mainstay_repair::ScrubOptions;
use mainstay_replica::versions::Versions;
use mainstay_tools::scenario::Place;
use mainstay_world::whole_ms;

use crate::{
    checkers::Topology,
    cluster::SlowestTimes,
    simulated::addresses::{client_address, client_url, host_name, peer_address},
    timeline::NodeNames,
};

/// The number of the witness among the clusters; the sites are 0 and 1.
pub(crate) const WITNESS: u32 = 2;

/// The number of the cluster on spare hosts to which the witness can be moved.
pub(crate) const SPARE_WITNESS: u32 = 3;

/// The retention of a pair: longer than the default, so that a node without the option differs.
const RETENTION_OF_SITES: RetentionRule =
    RetentionRule { every_point_days: 400, daily_base_days: 400 };

/// A cache for a few short values.
const COLD_VALUES: ValueOptions = ValueOptions {
    cache_bytes: 64,
    len_min: Some(1),
    file_bytes: 8 * 1024,
    compress_len_min: None,
};

/// With compression, most values are long enough for it.
const COMPRESS_LEN_MIN: usize = 16;

/// With compression, this node has it switched off, so that members differ.
const PLAIN_NODE: u32 = 2;

/// The parameters of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterSpec {
    /// The number of founding nodes.
    pub nodes: u32,
    /// The number of spare hosts for nodes that join later.
    pub spares: u32,
    /// The profile, which determines the timings.
    pub profile: Profile,
    /// The length of a simulation step in milliseconds. Messages arrive at the beginning of a step.
    /// Most of the time of a run with few requests is spent on steps in which nothing happens.
    pub step_ms: u64,
    /// The minimum latency of a message in milliseconds.
    pub link_ms_min: u64,
    /// The maximum latency of a message in milliseconds.
    pub link_ms_max: u64,
    /// The steepness of the exponential distribution of latencies between the two: 5 makes long
    /// ones rare, 1 spreads them over the whole range.
    pub link_curve: f64,
    /// The slowest links and disks that the scenario sets. Clients and bounds allow for them.
    pub slowest: SlowestTimes,
    /// Whether some seeds draw those.
    pub may_draw_speeds: bool,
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
    /// Whether values and snapshots are compressed.
    pub has_compression: bool,
    /// Whether no seed may make values cold, because they are to fill the memory.
    pub fills_memory: bool,
    /// Whether the cluster has an archive.
    pub is_archived: bool,
    /// Whether the scenario judges the run by itself. The usual checkers need one Raft log that ends with
    /// one right store, so they cannot judge hosts on which clusters come and go, or a lasting dispute.
    pub has_own_checkers: bool,
    /// If set, the nodes form two sites and a witness instead of one cluster.
    pub sites: Option<SitesSpec>,
    /// If set, each node has a zone of its own, and all prefer that of this node.
    pub preferred_node: Option<u32>,
    /// The nodes of a scenario file.
    pub places: Vec<Place>,
    /// The nodes that found their clusters, and so lead first. By default these are the first nodes.
    pub first_leaders: Vec<u32>,
    /// The configuration from which its options are taken.
    pub options: Option<Arc<Config>>,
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
            step_ms: 1,
            link_ms_min: 0,
            link_ms_max: 2,
            link_curve: 5.0,
            slowest: SlowestTimes::default(),
            may_draw_speeds: false,
            log_bytes_min: 64 * 1024 * 1024,
            clock_error_per_mille: 0,
            us_per_change: 0,
            versions: Versions::default(),
            has_disk_probe: true,
            has_cold_values: false,
            has_compression: false,
            fills_memory: false,
            is_archived: false,
            has_own_checkers: false,
            sites: None,
            preferred_node: None,
            places: Vec::new(),
            first_leaders: Vec::new(),
            options: None,
            dead_after_ms: None,
            planted: None,
        }
    }
}

impl ClusterSpec {
    /// Allows for these times. A permit is renewed in several calls to the witness, so sites that
    /// are far from it keep the default.
    pub(crate) fn slow_down(&mut self, slowest: SlowestTimes) {
        self.slowest = slowest;
        if let Some(sites) = &mut self.sites {
            sites.permit_ms = sites.permit_ms.max(whole_ms(PERMIT_TTL_DEFAULT));
        }
    }

    pub(super) fn has_archive(&self, node: u32) -> bool {
        let is_witness = [WITNESS, SPARE_WITNESS].contains(&self.topology().cluster_of(node));
        self.is_archived || self.sites.is_some() && !is_witness
    }

    /// Which hosts form a cluster.
    #[must_use]
    pub const fn topology(&self) -> Topology {
        match self.sites {
            Some(SitesSpec { nodes_each, .. }) => Topology::Sites { nodes_each },
            None => Topology::OneCluster,
        }
    }

    /// The names, zones and clusters of all hosts.
    pub(crate) fn node_names(&self) -> NodeNames {
        let place = |node: u32| {
            let cluster = self.topology().cluster_of(node);
            let unnamed = || Place { name: host_name(node), zone: String::new(), cluster };
            self.places.get(node as usize).cloned().unwrap_or_else(unnamed)
        };
        NodeNames::new((0..self.nodes + self.spares).map(place).collect())
    }

    /// The addresses at which this node may call a witness.
    pub(super) fn witness_addresses(&self, node: u32) -> Vec<String> {
        let sites = self.sites.filter(|_sites| self.has_archive(node)).into_iter();
        let hosts = sites.flat_map(|it| [it.cluster(WITNESS), it.cluster(SPARE_WITNESS)].concat());
        hosts.map(client_address).collect()
    }
}

fn sites_config(sites: SitesSpec, node: u32) -> SitesConfig {
    let witness = sites.cluster(sites.witness).into_iter().map(client_url);
    let alone = SitesConfig {
        begins_as_standby: node >= sites.nodes_each,
        ack: sites.ack,
        given: vec!["archive_ack"],
        ..SitesConfig::default()
    };
    if !sites.has_witness {
        return alone;
    }
    SitesConfig {
        witness: witness.map(|url| url.parse().expect("a simulated host has a URL")).collect(),
        failover: FailoverMode::On,
        permit_ttl: Some(Duration::from_millis(sites.permit_ms)),
        ..alone
    }
}

/// The key file of a pair's archive; `None` while it has no key.
pub(crate) fn archive_keys(sites: SitesSpec) -> Option<KeyFile> {
    let first = u32::from(!sites.is_encrypted);
    let mut lines: Vec<_> =
        (first..=sites.keys_added).rev().map(|it| format!("{it:064x}")).collect();
    lines.extend((!sites.is_encrypted).then(|| CLEAR_ENTRY.to_owned()));
    let keys = EncryptionKeys::parse(&lines.join("\n")).ok()?;
    Some(KeyFile { path: "simulated.key".into(), keys })
}

/// The configuration of a founding node or of a spare one.
pub(super) fn config(spec: &ClusterSpec, node: u32) -> Config {
    let mut config = usual_config(spec, node);
    if let Some(place) = spec.places.get(node as usize) {
        config.zone.clone_from(&place.zone);
    }
    let is_witness = spec.topology().cluster_of(node) >= WITNESS;
    // These are the options that `mainstay_tools::scenario` lets through.
    let Some(given) = spec.options.as_deref().filter(|_given| !is_witness) else { return config };
    if let Some((archive, given)) = config.archive.as_mut().zip(given.archive.as_ref()) {
        (archive.interval, archive.log_bytes) = (given.interval, given.log_bytes);
    }
    Config {
        preferred_zone: given.preferred_zone.clone(),
        quota_bytes: given.quota_bytes.or(config.quota_bytes),
        disk_probe: given.disk_probe,
        repair: given.repair,
        protection: given.protection.clone(),
        sites: SitesConfig {
            failover: given.sites.failover,
            ack: given.sites.ack,
            given: given.sites.given.clone(),
            ..config.sites
        },
        ..config
    }
}

fn usual_config(spec: &ClusterSpec, node: u32) -> Config {
    let bootstrap_nodes = spec.sites.map(|sites| sites.cluster(node / sites.nodes_each));
    let sites = spec.sites.filter(|_sites| spec.has_archive(node));
    let mut bootstrap_nodes = bootstrap_nodes.unwrap_or_else(|| (0..spec.nodes).collect());
    bootstrap_nodes.sort_by_key(|node| !spec.first_leaders.contains(node));
    let peers = bootstrap_nodes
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
        rejoin_after_removal: false,
        birth: BootstrapMode::Bootstrap(peers),
        zone: spec.preferred_node.map(|_preferred| format!("zone-{node}")).unwrap_or_default(),
        preferred_zone: spec.preferred_node.map(|it| format!("zone-{it}")).unwrap_or_default(),
        site: sites.map(|sites| format!("site-{}", node / sites.nodes_each)).unwrap_or_default(),
        profile: spec.profile,
        quota_bytes: Some(64 * 1024 * 1024),
        join_timeout: JOIN_TIMEOUT_DEFAULT,
        disk_probe: spec.has_disk_probe,
        compression: spec.has_compression && node != PLAIN_NODE,
        watch_progress_interval: WATCH_PROGRESS_INTERVAL_DEFAULT,
        log: String::new(),
        sites: sites.map(|sites| sites_config(sites, node)).unwrap_or_default(),
        archive: spec.has_archive(node).then(|| ArchiveConfig {
            url: "simulated://bucket".to_owned(),
            retention: sites.map_or_else(RetentionRule::default, |_sites| RETENTION_OF_SITES),
            interval: ARCHIVE_INTERVAL_DEFAULT,
            log_bytes: 64 * 1024 * 1024,
            drills: None,
            key_file: sites.and_then(archive_keys),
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
    let values = if spec.has_cold_values { COLD_VALUES } else { ValueOptions::default() };
    let compress_len_min = spec.has_compression.then_some(COMPRESS_LEN_MIN);
    StorageOptions {
        segment_bytes: 64 * 1024,
        first_segment_bytes: 16 * 1024,
        preallocate_step_bytes: 16 * 1024,
        snapshot_reserve_bytes: 64 * 1024,
        snapshot_sync_bytes: 16 * 1024,
        log_bytes_min: spec.log_bytes_min,
        values: ValueOptions { compress_len_min, ..values },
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
    /// Whether the sites use a witness. Without one, only an operator changes the roles.
    pub has_witness: bool,
    /// The cluster that is the witness.
    pub witness: u32,
    /// Whether the archive is encrypted from the beginning.
    pub is_encrypted: bool,
    /// The keys that were added to the archive's key file since.
    pub keys_added: u32,
}

impl SitesSpec {
    /// The hosts of a site, or of the witness.
    pub(crate) fn cluster(self, number: u32) -> Vec<u32> {
        (number * self.nodes_each..(number + 1) * self.nodes_each).collect()
    }

    /// The hosts at a location: a site and its node of the witness, or the rest of the witness.
    pub(crate) fn location(self, number: u32) -> Vec<u32> {
        if number == WITNESS {
            return vec![(self.witness + 1) * self.nodes_each - 1];
        }
        let witness = (self.nodes_each > 1).then_some(self.witness * self.nodes_each + number);
        self.cluster(number).into_iter().chain(witness).collect()
    }
}
