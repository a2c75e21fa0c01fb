//! The configuration of a node.
//!
//! Options come from three sources with the same names in each: flags (`--data-dir`), the
//! environment (`MAINSTAY_DATA_DIR`) and one TOML file (`data_dir`). Each source is parsed into
//! [`Options`], in which every field is optional. [`Config::resolve`] merges them (flags override
//! the environment, which overrides the file), normalizes the values, fills in defaults and
//! validates the result. A [`Config`] is complete and consistent; the rest of the node does not
//! depend on the source of a value.
//!
//! The cluster's replicated settings are not part of it: `quota_bytes` and `profile` only determine
//! their initial values when this node creates a cluster, and [`StoreOptions`] are proposed while it
//! leads. Nothing in this module reads the environment by itself.

mod addresses;
mod amount;
mod archive;
mod choices;
mod error;
mod file;
mod listen;
mod log_filter;
mod option_group;
mod options;
mod protection;
mod reliability;
mod reservation;
mod scrub;
mod security;
mod sites;
mod sources;
mod store;
mod user_file;
mod validation;
pub(crate) mod value_cache;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_api::SettingsChange;
use mainstay_consensus::BootstrapMode;
use mainstay_kv::Settings;
pub use mainstay_monitoring::{Percent, ReliabilityConfig};
use mainstay_peer::message::BootstrapPeer;
use mainstay_repair::{RepairMode, ScrubOptions};
use mainstay_replica::versions::Versions;
use mainstay_service::{Protection, QUOTA_BYTES_MIN};
pub use mainstay_service::{parse_duration, parse_size};

use addresses::{client_url, host_and_port, is_unspecified, peer};
use log_filter::log_filter;
use validation::{check_path, optional_path, within};

pub use archive::ArchiveConfig;
pub use choices::{
    AuditDetail, CertAuth, EtcdData, LogFormat, MetricsAccess, Profile, RuntimeKind, TlsMode,
    UnknownChoice,
};
pub use error::ConfigError;
pub use file::read_text_within;
pub use listen::{ListenConfig, ListenUrl};
pub use options::{
    ListenOptions, Options, ReliabilityOptions, StoreOptions,
    security::{SecurityOptions, TlsOptions},
};
pub(crate) use security::FirstUsers;
pub use security::Security;
pub use sites::SitesConfig;
pub use sources::OptionFlags;
pub(crate) use user_file::read_user;

/// The default address for clients.
const CLIENT_ADDR_DEFAULT: &str = "127.0.0.1:2379";

/// The default address for peers.
const PEER_ADDR_DEFAULT: &str = "127.0.0.1:2380";

/// The default and the minimum interval of progress notifications to watchers; the default is
/// etcd's.
pub const WATCH_PROGRESS_INTERVAL_DEFAULT: Duration = Duration::from_secs(10 * 60);
const WATCH_PROGRESS_INTERVAL_MS_MIN: u64 = 100;

/// The default and the minimum time between two compactions by revisions.
const REVISION_COMPACTION_INTERVAL_MS_MIN: u64 = 1_000;

/// How long a node tries to join a cluster: the default and the maximum. To retry for ever, a
/// supervisor restarts the node.
pub const JOIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const JOIN_TIMEOUT_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// The maximum length of the name of a node, zone or site in bytes: that of a host name, which
/// installers use.
const NAME_BYTES_MAX: usize = 253;

/// The maximum number of nodes in a bootstrap list.
const BOOTSTRAP_NODES_MAX: usize = 9;

/// The complete, validated configuration of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The name of this node.
    pub name: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// What to do if it is a data directory of etcd.
    pub etcd_data: EtcdData,
    /// The directory of etcd's log, if that is not `member/wal` in the data directory.
    pub etcd_wal_dir: Option<PathBuf>,
    /// The address to listen on for clients, `host:port`; with a list in `listen`, its first.
    pub client_addr: String,
    /// The address to listen on for peers, `host:port`; with a list in `listen`, its first.
    pub peer_addr: String,
    /// The lists of URLs to listen on.
    pub listen: ListenConfig,
    /// The URLs at which clients reach this node. If empty, the bound address is used.
    pub advertise_client_urls: Vec<String>,
    /// The address at which peers reach this node, `host:port`. If empty, the bound address is
    /// used.
    pub advertise_peer_addr: String,
    /// The peer URLs that etcd's API reports. If empty, one is derived from the peer address.
    pub advertise_peer_urls: Vec<String>,
    /// The peer URLs in etcd's `--initial-cluster`, which say how its members are dialled at first.
    pub initial_peer_urls: Vec<String>,
    /// How this node finds its cluster.
    pub birth: BootstrapMode,
    /// Whether the node becomes the only member of a new cluster with its data.
    pub force_new_cluster: bool,
    /// Whether a node that was removed joins again as a new one.
    pub rejoin_after_removal: bool,
    /// What the node does about damage to its own state.
    pub repair: RepairMode,
    /// The pace at which memory and files are verified in the background.
    pub scrub: ScrubOptions,
    /// The bytes of large values that stay in memory; `None` for the default.
    pub value_cache_bytes: Option<u64>,
    /// Whether large values and snapshots are compressed.
    pub compression: bool,
    /// How long to retry joining a cluster while the error is temporary.
    pub join_timeout: Duration,
    /// A file with the user that may add this node, `NAME:PASSWORD`, if the cluster has users.
    pub join_user_file: Option<PathBuf>,
    /// What the console calls the cluster, or empty.
    pub cluster_name: String,
    /// The failure zone, or empty.
    pub zone: String,
    /// The zone in which this node wants the leader, or empty.
    pub preferred_zone: String,
    /// The site, or empty.
    pub site: String,
    /// The profile that determines the initial timings of a new cluster.
    pub profile: Profile,
    /// The initial quota of a new cluster in bytes, if configured.
    pub quota_bytes: Option<u64>,
    /// The replicated settings that this node puts in force whenever it leads.
    pub enforced_settings: SettingsChange,
    /// The time between two compactions by `compaction_revisions` while this node leads.
    pub revision_compaction_interval: Duration,
    /// The largest write that this node takes over the etcd API, if that is less than the settings
    /// allow. Only etcd's flags set it.
    pub etcd_request_bytes_max: Option<u64>,
    /// Whether the node logs etcd's lines of readiness. Only etcd's flags set it.
    pub logs_etcd_readiness: bool,
    /// What takes effect only in part, or is unsafe; logged at start.
    pub warnings: Vec<String>,
    /// Whether an idle node checks its disk.
    pub disk_probe: bool,
    /// The interval of progress notifications to watchers of the etcd API that request them.
    pub watch_progress_interval: Duration,
    /// The cluster's archive, if it has one.
    pub archive: Option<ArchiveConfig>,
    /// Its part in a pair of sites.
    pub sites: SitesConfig,
    /// The program that runs this node, which restore drills start. Not configurable; without it, as
    /// in simulations, there are no drills.
    pub program: Option<PathBuf>,
    /// The file through which `mainstay dev` cuts and delays this node's connections. No option sets
    /// it.
    pub injected_faults: Option<PathBuf>,
    /// The log filter, in the syntax of `tracing-subscriber`: `info,mainstay_node=debug`.
    pub log: String,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// Where to write the audit log, if anywhere.
    pub audit_log: Option<AuditLog>,
    /// What the audit log contains.
    pub audit_detail: AuditDetail,
    /// The tokio scheduler for a process that runs this node.
    pub runtime: RuntimeKind,
    /// TLS, and what browsers may do.
    pub security: Security,
    /// The limits against overload with which the node starts.
    pub protection: Protection,
    /// Health checks, objectives, circuit breakers, webhooks and traces.
    pub reliability: ReliabilityConfig,
    /// The protocol and format versions that this node supports. Not configurable: simulations of
    /// an upgrade set it to make a node behave like an earlier version.
    pub versions: Versions,
}

/// Where the audit log is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditLog {
    /// Standard output.
    Stdout,
    /// A file, which is rotated.
    File(PathBuf),
}

impl Config {
    /// Merges the sources (`flags` over `environment` over `file`), fills in defaults and
    /// validates.
    ///
    /// # Errors
    /// [`ConfigError::Invalid`] names the first invalid option and the reason.
    pub fn resolve(
        flags: Options,
        environment: Options,
        file: Options,
    ) -> Result<Self, ConfigError> {
        let mut options = flags.over(environment).over(file).trimmed();
        let mut warnings = Vec::new();
        let has_peer_urls =
            options.advertise_peer_urls.as_ref().is_some_and(|urls| !urls.is_empty());
        let dials_by_url = has_peer_urls && options.security.peer.mode.is_none();
        let listen = ListenConfig::resolve(&mut options, &mut warnings)?;
        let enforced_settings = store::resolve(&options.store, &mut warnings)?;
        let (archive, sites) = (ArchiveConfig::of(&options)?, SitesConfig::of(&options)?);
        let name = options.name.unwrap_or_else(|| "node".to_owned());
        check_name("name", &name)?;
        let zone = optional_name("zone", options.zone)?;
        let preferred_zone = optional_name("preferred_zone", options.preferred_zone)?;
        let site = optional_name("site", options.site)?;
        let cluster_name = optional_name("cluster_name", options.cluster_name)?;
        let (client, peer) = listen.first_sockets(options.client_addr, options.peer_addr)?;

        let bootstrap = options.bootstrap.unwrap_or_default();
        let mode =
            bootstrap_mode(&name, &bootstrap, join_urls(options.join, &options.security.client)?)?;
        let advertise_peer_urls = options.advertise_peer_urls.unwrap_or_default();
        let given = reservation::peer_address(&advertise_peer_urls, options.advertise_peer_addr)?;
        // As in etcd, the URLs may differ from the list, which counts only for a new cluster.
        let founders = if advertise_peer_urls.is_empty() { mode.founders() } else { &[] };
        let advertise_peer_addr = advertised_peer(&name, founders, given, &peer, &mut warnings)?;
        let own = if advertise_peer_addr.is_empty() { &peer.address } else { &advertise_peer_addr };
        let mode = reservation::bootstrap_mode(mode, options.join_peers.unwrap_or_default(), own)?;
        let urls = options.advertise_client_urls.iter().flatten().map(|url| advertised_url(url));
        let advertise_client_urls = urls.collect::<Result<Vec<_>, _>>()?;
        let security = Security::resolve(
            options.security,
            options.join_user_file.as_deref(),
            dials_by_url,
            &mut warnings,
        )?;
        if listen.client.is_empty() {
            security.check_advertised(&advertise_client_urls, &client.address)?;
        }
        if advertise_client_urls.is_empty() && client.is_on_every_address() {
            return Err(ConfigError::invalid(
                client.option,
                &client.address,
                "it listens on every address, so advertise_client_urls must say where clients find this node",
            ));
        }

        check_quota(options.quota_bytes)?;
        let data_dir = options.data_dir.unwrap_or_else(|| Self::default_data_dir(&name));
        check_path("data_dir", &data_dir)?;
        Self {
            data_dir,
            etcd_data: options.etcd_data.unwrap_or_default(),
            etcd_wal_dir: optional_path("etcd_wal_dir", options.etcd_wal_dir)?,
            client_addr: client.address,
            peer_addr: peer.address,
            listen,
            enforced_settings,
            revision_compaction_interval: revision_compaction_interval(
                options.revision_compaction_interval_ms,
            )?,
            etcd_request_bytes_max: None,
            logs_etcd_readiness: false,
            warnings,
            advertise_client_urls,
            advertise_peer_addr,
            advertise_peer_urls,
            initial_peer_urls: Vec::new(),
            birth: mode,
            force_new_cluster: options.force_new_cluster.unwrap_or_default(),
            rejoin_after_removal: options.rejoin_after_removal.unwrap_or_default(),
            repair: repair_mode(options.repair.as_deref())?,
            scrub: scrub::resolve(options.scrub_bytes_per_second, options.scrub_interval_ms)?,
            value_cache_bytes: value_cache::resolve(options.value_cache_bytes)?,
            compression: options.compression.unwrap_or(true),
            join_timeout: join_timeout(options.join_timeout_ms)?,
            join_user_file: options.join_user_file,
            cluster_name,
            zone,
            preferred_zone,
            site,
            profile: options.profile.unwrap_or_default(),
            quota_bytes: options.quota_bytes,
            disk_probe: options.disk_probe.unwrap_or(true),
            watch_progress_interval: watch_progress_interval(options.watch_progress_interval_ms)?,
            archive,
            sites,
            program: None,
            injected_faults: None,
            log: log_filter(&options.log.unwrap_or_default())?,
            log_format: options.log_format.unwrap_or_default(),
            audit_log: audit_log(options.audit_log)?,
            audit_detail: options.audit_detail.unwrap_or_default(),
            runtime: options.runtime.unwrap_or_default(),
            security,
            protection: protection::resolve(&options.protection.unwrap_or_default())?,
            reliability: reliability::resolve(
                options.reliability,
                options.profile.unwrap_or_default(),
            )?,
            versions: Versions::default(),
            name,
        }
        .checked()
    }

    /// Where the node `name` keeps its data without the option `data_dir`.
    #[must_use]
    pub fn default_data_dir(name: &str) -> PathBuf {
        format!("{name}.mainstay").into()
    }

    /// Checks the options against each other.
    fn checked(mut self) -> Result<Self, ConfigError> {
        self.listen.check(&self)?;
        self.check_joining()?;
        if let Some(archive) = &self.archive {
            archive.check_is_outside(&self.data_dir)?;
        }
        self.warnings.extend(self.security.unlisted_host(&self.advertise_client_urls));
        Ok(self)
    }

    /// A node that joins by its certificate finds the peer ports of the members in `bootstrap`.
    fn check_joining(&self) -> Result<(), ConfigError> {
        let lacks_peers =
            matches!(self.birth, BootstrapMode::Join(_)) && self.join_user_file.is_none();
        if self.security.joins_by_peer_cert() && lacks_peers {
            let why = "the node asks the peers that bootstrap lists, so set that option, too";
            return Err(ConfigError::Unusable { option: "join_by_peer_cert", why });
        }
        Ok(())
    }

    /// The initial replicated settings of a cluster that this node creates.
    #[must_use]
    pub fn settings(&self) -> Settings {
        let mut settings = Settings::default();
        settings.quota_bytes = self.quota_bytes.unwrap_or(settings.quota_bytes);
        self.enforced_settings.apply(&mut settings);
        match self.profile {
            Profile::Lan => settings,
            Profile::Wan => Settings {
                heartbeat_ms: 250,
                election_timeout_ms_min: 750,
                election_timeout_ms_max: 1_500,
                ..settings
            },
        }
    }
}

/// A valid name, or the empty string.
fn optional_name(option: &'static str, given: Option<String>) -> Result<String, ConfigError> {
    let name = given.unwrap_or_default();
    if !name.is_empty() {
        check_name(option, &name)?;
    }
    Ok(name)
}

fn repair_mode(given: Option<&str>) -> Result<RepairMode, ConfigError> {
    match given.map(choices::normalize).as_deref() {
        None | Some("" | "on") => Ok(RepairMode::On),
        Some("observe") => Ok(RepairMode::Observe),
        Some("off") => Ok(RepairMode::Off),
        Some(other) => Err(ConfigError::invalid("repair", other, "it is one of off, observe, on")),
    }
}

fn check_quota(given: Option<u64>) -> Result<(), ConfigError> {
    let why = "a store of less than 16777216 bytes cannot hold one full transaction";
    within("quota_bytes", given, QUOTA_BYTES_MIN.., why).map(drop)
}

fn join_timeout(given: Option<u64>) -> Result<Duration, ConfigError> {
    let why = "a node tries to join for at most a day, 86400000; have a supervisor start it again";
    let ms = within("join_timeout_ms", given, ..=JOIN_TIMEOUT_MS_MAX, why)?;
    Ok(ms.map_or(JOIN_TIMEOUT_DEFAULT, Duration::from_millis))
}

fn revision_compaction_interval(given: Option<u64>) -> Result<Duration, ConfigError> {
    let range = REVISION_COMPACTION_INTERVAL_MS_MIN..;
    let ms =
        within("revision_compaction_interval_ms", given, range, "it is at least a second, 1000")?;
    Ok(Duration::from_millis(ms.unwrap_or(REVISION_COMPACTION_INTERVAL_MS_MIN)))
}

fn watch_progress_interval(given: Option<u64>) -> Result<Duration, ConfigError> {
    let why = "more than ten messages a second for each idle watcher help nobody";
    let ms = within("watch_progress_interval_ms", given, WATCH_PROGRESS_INTERVAL_MS_MIN.., why)?;
    Ok(ms.map_or(WATCH_PROGRESS_INTERVAL_DEFAULT, Duration::from_millis))
}

/// Validates a URL at which clients reach this node, and normalizes it.
fn advertised_url(url: &str) -> Result<String, ConfigError> {
    const OPTION: &str = "advertise_client_urls";
    if url.starts_with("unix://") || url.starts_with("unixs://") {
        return Ok(ListenUrl::parse(OPTION, url)?.to_string());
    }
    client_url(OPTION, url)
}

/// The target of the audit log; empty for none.
fn audit_log(text: Option<String>) -> Result<Option<AuditLog>, ConfigError> {
    match text.as_deref().unwrap_or_default() {
        "" => Ok(None),
        "stdout" => Ok(Some(AuditLog::Stdout)),
        path => {
            check_path("audit_log", Path::new(path))?;
            Ok(Some(AuditLog::File(PathBuf::from(path))))
        }
    }
}

/// The URLs of `join`, normalized. One without a scheme has that of this node's own clients.
fn join_urls(join: Option<String>, tls: &TlsOptions) -> Result<Option<String>, ConfigError> {
    let has_certificate = tls.cert_file.as_ref().is_some_and(|file| !file.as_os_str().is_empty());
    let scheme = if has_certificate && tls.mode != Some(TlsMode::Off) { "https" } else { "http" };
    let normalized = |url: &String| match client_url("join", &format!("{scheme}://{url}")) {
        Ok(with_scheme) if !url.contains("://") => Ok(with_scheme),
        _ => client_url("join", url),
    };
    let urls = option_group::list(&join.unwrap_or_default());
    let urls = urls.iter().map(normalized).collect::<Result<Vec<_>, _>>()?;
    Ok(Some(urls.join(",")).filter(|urls| !urls.is_empty()))
}

/// How the node finds its cluster: by the bootstrap list, by the URL of a member, by either, or from
/// its data directory.
fn bootstrap_mode(
    name: &str,
    bootstrap: &[String],
    join: Option<String>,
) -> Result<BootstrapMode, ConfigError> {
    if bootstrap.is_empty() {
        return Ok(join.map_or(BootstrapMode::Resume, BootstrapMode::Join));
    }
    let mut peers = bootstrap.iter().map(|entry| peer(entry)).collect::<Result<Vec<_>, _>>()?;
    let whole = bootstrap.join(",");
    let refuse = |why| Err(ConfigError::invalid("bootstrap", &whole, why));
    if peers.len() > BOOTSTRAP_NODES_MAX {
        return refuse("a cluster starts with at most 9 nodes; three or five are usual");
    }
    for (at, peer) in peers.iter().enumerate() {
        let before = &peers[..at];
        if before.iter().any(|other| other.name == peer.name) {
            return refuse("two nodes of the list have the same name");
        }
        if before.iter().any(|other| other.peer_address == peer.peer_address) {
            return refuse("two nodes of the list have the same address");
        }
    }
    if join.is_none() && !peers.iter().any(|peer| peer.name == name) {
        return refuse(
            "this node's own name is not in the list, and every node needs the same list; a node \
             that is to be added later needs join, too",
        );
    }
    // The founding nodes compare their lists, and the first node of the list creates the cluster,
    // so the order must not depend on how each list was written.
    peers.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(match join {
        Some(url) => BootstrapMode::BootstrapOrJoin(peers, url),
        None => BootstrapMode::Bootstrap(peers),
    })
}

/// The address at which peers reach this node: the configured one, else the one in the bootstrap
/// list, else empty, which stands for the bound address.
fn advertised_peer(
    name: &str,
    founders: &[BootstrapPeer],
    given: Option<String>,
    socket: &ListenUrl,
    warnings: &mut Vec<String>,
) -> Result<String, ConfigError> {
    let given = given.filter(|address| !address.is_empty());
    if let Some(address) = &given {
        let (host, port) = host_and_port("advertise_peer_addr", address)?;
        if port == 0 || is_unspecified(host) {
            return Err(ConfigError::invalid(
                "advertise_peer_addr",
                address,
                "peers must be able to dial it",
            ));
        }
    }
    let listed = founders.iter().find(|peer| peer.name == name);
    let listed = listed.map(|peer| peer.peer_address.clone());
    match (given, listed) {
        (Some(given), Some(listed)) if given != listed => Err(ConfigError::invalid(
            "advertise_peer_addr",
            &given,
            "the bootstrap list has another address for this node",
        )),
        (Some(given), _) => Ok(given),
        (None, Some(listed)) => {
            warnings.extend(listed_elsewhere(&listed, socket));
            Ok(listed)
        }
        (None, None) if socket.is_on_every_address() => Err(ConfigError::invalid(
            socket.option,
            &socket.address,
            "it listens on every address, so advertise_peer_addr must say where peers dial this node",
        )),
        (None, None) => Ok(String::new()),
    }
}

/// The warning for a node that takes its advertised address from the bootstrap list, and listens at
/// another one. That is right behind a proxy, and wrong after the node has moved.
fn listed_elsewhere(listed: &str, socket: &ListenUrl) -> Option<String> {
    let (listed_host, listed_port) = listed.rsplit_once(':')?;
    let (host, port) = socket.address.rsplit_once(':')?;
    let ip = |host: &str| host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().ok();
    let is_other_host = !socket.is_on_every_address()
        && ip(host).zip(ip(listed_host)).is_some_and(|(own, listed)| own != listed);
    (is_other_host || port != listed_port).then(|| {
        format!(
            "this node listens for peers at {}, but advertises {listed}, because bootstrap lists it \
             there; if the node has moved, correct its entry in bootstrap, or remove that option",
            socket.address
        )
    })
}

/// Checks the name of a node, zone or site that `option` gives.
///
/// # Errors
/// [`ConfigError::Invalid`].
pub fn check_name(option: &'static str, name: &str) -> Result<(), ConfigError> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(allowed) {
        return Err(ConfigError::invalid(
            option,
            name,
            "a name has 1 to 253 letters, digits, dashes, dots and underscores",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod docs_tests;
#[cfg(test)]
mod tests;
