//! The options of a node, each declared once.
//!
//! A field declares a flag, an environment variable and a key of the file, all with its name. Its
//! doc comment is the help and the row in `docs/reference/configuration.md`: a summary that ends with the
//! default, then details in a second paragraph. To add an option, add the field, use it in
//! `Config::resolve`, and run the tests of this crate with `UPDATE_DOCS=1`.

pub(super) mod security;

use std::path::{Path, PathBuf};

use mainstay_monitoring::WebhookFormat;

use self::security::SecurityOptions;
use super::{
    AuditDetail, EtcdData, LogFormat, Percent, Profile, RuntimeKind, UnknownChoice, amount,
    choices::normalize,
};
use crate::config::option_group::{MergeOptions as _, option_group};

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    pub struct Options {
        /// The name of this node, unique among the members [default: node]
        ///
        /// It has 1 to 253 letters, digits, dashes, dots and underscores.
        #[arg(long)]
        pub name: Option<String>,
        /// The data directory [default: NAME.mainstay]
        ///
        /// It is created if missing, and used by one process at a time. `~` is refused, because
        /// only a shell expands it.
        #[arg(long, value_name = "DIR")]
        pub data_dir: Option<PathBuf>,
        /// What to do if the data directory is etcd's: `refuse` or `convert` [default: refuse]
        ///
        /// With `convert`, the node takes the place of that member; the other members come from
        /// etcd's data, and `bootstrap` and `join` are ignored.
        #[arg(long, value_name = "ACTION")]
        pub etcd_data: Option<EtcdData>,
        /// Where the conversion reads etcd's log [default: member/wal in the data directory]
        ///
        /// It is etcd's `--wal-dir`. The node's own log is always in the data directory.
        #[arg(long, value_name = "DIR")]
        pub etcd_wal_dir: Option<PathBuf>,
        /// Where to listen for clients; port 0 picks a free one [default: 127.0.0.1:2379]
        #[arg(long, value_name = "HOST:PORT")]
        pub client_addr: Option<String>,
        /// Where to listen for peers [default: 127.0.0.1:2380]
        #[arg(long, value_name = "HOST:PORT")]
        pub peer_addr: Option<String>,
        /// The URLs at which clients reach this node [default: the client address]
        ///
        /// Each is `http://` or `https://host:port`, or a Unix socket; the default has `https`
        /// where TLS is required. Required if the node listens on every address (`0.0.0.0`).
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub advertise_client_urls: Option<Vec<String>>,
        /// Where peers dial this node [default: its entry in bootstrap, else the peer address]
        ///
        /// Required if the node listens on every address and is not in `bootstrap`.
        #[arg(long, value_name = "HOST:PORT")]
        pub advertise_peer_addr: Option<String>,
        /// The peer URLs that etcd's API reports for this node [default: from the peer address]
        ///
        /// Each is `http://host:port` or `https://host:port`. The first is the default of
        /// `advertise_peer_addr`.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub advertise_peer_urls: Option<Vec<String>>,
        /// Create a cluster of these nodes; every node gets the same list, in any order [default:
        /// this node alone, if its peer address is on loopback]
        ///
        /// Ignored if the data directory already belongs to a cluster; with `join`, also if those
        /// of the founders do. See docs/guides/membership.md#nodes-that-all-have-the-same-options.
        #[arg(long, value_name = "NAME=PEER,...", value_delimiter = ',')]
        pub bootstrap: Option<Vec<String>>,
        /// Join the cluster of the nodes that serve clients here
        ///
        /// Ignored if the data directory already belongs to a cluster; with `bootstrap`, also if
        /// the cluster does not exist yet. See docs/guides/membership.md#adding-a-node.
        #[arg(long, value_name = "URL,...")]
        pub join: Option<String>,
        /// Join through these peer addresses, with the id that `etcdctl member add` reserved
        ///
        /// In the place of `bootstrap` and `join`; ignored if the data directory already belongs to
        /// a cluster. See docs/guides/membership.md#adding-a-member-before-it-runs.
        #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
        pub join_peers: Option<Vec<String>>,
        /// Keep this node's data and become the only member of a new cluster [default: false]
        ///
        /// For the survivor of a lost majority. See docs/runbook/lost-quorum.md#at-the-start-of-a-node.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub force_new_cluster: Option<bool>,
        /// Join again as a new node if the cluster has removed this one [default: false]
        ///
        /// For supervisors that reuse volumes, such as Kubernetes; it needs `join`. The old files are
        /// set aside. See docs/reference/membership.md#with-both-bootstrap-and-join.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub rejoin_after_removal: Option<bool>,
        /// Found an empty cluster although the archive holds these earlier ones of this site
        ///
        /// The log of a waiting node names the ids. The option has no effect on any later cluster. See
        /// docs/runbook/restored-cluster.md#starting-anew.
        #[arg(long, value_name = "ID,...", value_delimiter = ',')]
        pub start_anew_after: Option<Vec<String>>,
        /// Whether the node repairs damage to its data: `off`, `observe` or `on` [default: on]
        ///
        /// With `observe`, it records what it would do. See docs/guides/integrity.md#repair.
        #[arg(long, value_name = "MODE")]
        pub repair: Option<String>,
        /// How fast each of memory, log and snapshot is verified; `0` for never [default: 2097152]
        ///
        /// See docs/guides/integrity.md#the-scrub.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes_per_second)]
        pub scrub_bytes_per_second: Option<u64>,
        /// The shortest time between two passes of the scrub, at most a week [default: 180000]
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub scrub_interval_ms: Option<u64>,
        /// The most bytes of large values that stay in memory; older ones are read from disk
        /// [default: 128 MiB, at most an eighth of the memory]
        ///
        /// See docs/guides/operations.md#values-on-disk.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub value_cache_bytes: Option<u64>,
        /// Whether this node compresses large values and its snapshots [default: true]
        ///
        /// Every node reads them in any case. See docs/guides/operations.md#compression.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub compression: Option<bool>,
        /// How long to retry joining, at most a day [default: 60000]
        ///
        /// See docs/guides/membership.md#when-it-cannot-join.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub join_timeout_ms: Option<u64>,
        /// A file with `NAME:PASSWORD` of a user with role `root`, to join with authentication
        #[arg(long, value_name = "FILE")]
        pub join_user_file: Option<PathBuf>,
        /// What the console calls the cluster [default: its id]
        #[arg(long, value_name = "NAME")]
        pub cluster_name: Option<String>,
        /// The failure zone of this node, shown in `GET /v1/cluster`
        #[arg(long)]
        pub zone: Option<String>,
        /// The zone to which leadership returns when a voter there is healthy
        ///
        /// The same on every node. See docs/guides/operations.md#a-preferred-zone.
        #[arg(long, value_name = "ZONE")]
        pub preferred_zone: Option<String>,
        /// The site of this node, shown in `GET /v1/cluster`
        #[arg(long)]
        pub site: Option<String>,
        /// The least timings of a cluster that this node creates: `lan` or `wan` [default: lan]
        ///
        /// `lan` has heartbeats every 50 ms and a leader lease of 300 ms, `wan` 250 and 1,500 ms.
        /// Either grows by itself with slow links and disks.
        #[arg(long)]
        pub profile: Option<Profile>,
        /// The initial quota of a cluster that this node creates [default: a quarter of the disk,
        /// at most 64 GiB]
        ///
        /// It counts logical bytes, and is at least 16777216. See
        /// docs/reference/configuration.md#the-default-quota.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub quota_bytes: Option<u64>,
        /// Whether an idle node reads or writes a sector now and then, to check its disk [default: true]
        ///
        /// `false` lets the disk sleep. See docs/guides/operations.md#an-idle-node.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub disk_probe: Option<bool>,
        /// The interval of progress notifications to watches of the etcd API [default: 600000]
        ///
        /// At least 100; for watches with `progress_notify`. It is etcd's
        /// `--watch-progress-notify-interval`.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub watch_progress_interval_ms: Option<u64>,
        /// The time between two compactions by a number of revisions while this node leads
        /// [default: 1000]
        ///
        /// At least 1000. With etcd's flags the default is five minutes, as in etcd.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub revision_compaction_interval_ms: Option<u64>,
        /// Where to archive every change: a directory, `s3://BUCKET/PATH`, `gs://...` or `az://...`
        ///
        /// The same on every node. See docs/guides/backup.md.
        #[arg(long, value_name = "URL")]
        pub archive: Option<String>,
        /// For how many days every point can be restored from the archive [default: 7]
        #[arg(long, value_name = "DAYS", value_parser = amount::days)]
        pub archive_days: Option<u64>,
        /// For how many days the archive keeps one base a day [default: 30]
        #[arg(long, value_name = "DAYS", value_parser = amount::days)]
        pub archive_daily_days: Option<u64>,
        /// How much log to keep while it cannot be archived, at least 67108864
        /// [default: 4294967296]
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub archive_log_bytes: Option<u64>,
        /// When to test restores from the archive, in cron's syntax and UTC [default: 0 3 * * *]
        ///
        /// With `off`, only on request. See docs/guides/backup.md#drills.
        #[arg(long, value_name = "CRON")]
        pub archive_drills: Option<String>,
        /// Encrypt the archive with the keys in this file, which `mainstay backup key new` makes
        ///
        /// The same on every node of every site. See docs/guides/security.md#encrypted-backups.
        #[arg(long, value_name = "FILE")]
        pub archive_key_file: Option<PathBuf>,
        /// The time between two segments of the archive, each of which is a request [default: 1000]
        ///
        /// 100 to 300000, and at most 2000 with `witness` or `archive_ack = bounded`. See
        /// docs/guides/backup.md#costs.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub archive_interval_ms: Option<u64>,
        /// When a write is acknowledged: `before`, `bounded` or `after` it is archived
        /// [default: before, or after with automatic failover]
        ///
        /// See docs/guides/sites.md#how-much-can-be-lost.
        #[arg(long, value_name = "WHEN")]
        pub archive_ack: Option<String>,
        /// The archive of the primary whose standby a new cluster becomes
        ///
        /// See docs/guides/sites.md#a-standby.
        #[arg(long, value_name = "URL")]
        pub standby_of: Option<String>,
        /// The id of the primary's cluster, if unrelated ones use that archive [default: the only one]
        #[arg(long, value_name = "ID")]
        pub standby_cluster: Option<String>,
        /// The client URLs of the witness, which decides which site may write
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub witness: Option<Vec<String>>,
        /// A file with `NAME:PASSWORD` of a user of the witness
        #[arg(long, value_name = "FILE")]
        pub witness_user_file: Option<PathBuf>,
        /// Whether a standby takes over by itself: `off`, `observe` or `on` [default: observe]
        #[arg(long, value_name = "MODE")]
        pub failover: Option<String>,
        /// How long the standby waits for a silent primary, 3000 to 20000 [default: 10000]
        ///
        /// See docs/guides/sites.md#a-shorter-failover.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub permit_ttl_ms: Option<u64>,
        /// When to switch over and back, in cron's syntax and UTC [default: off]
        #[arg(long, value_name = "CRON")]
        pub switchover_drills: Option<String>,
        /// The log level: `off`, `error`, `warn`, `info` or `debug` [default: info]
        ///
        /// `trace` means `debug`. A crate can have its own level, as in `info,mainstay_node=debug`.
        #[arg(long, value_name = "FILTER")]
        pub log: Option<String>,
        /// The format of the log: `text`, or `json` with one object per line [default: text]
        #[arg(long, value_name = "FORM")]
        pub log_format: Option<LogFormat>,
        /// Where to write who did what: `stdout` or a file
        ///
        /// See docs/guides/security.md#audit-log.
        #[arg(long, value_name = "FILE")]
        pub audit_log: Option<String>,
        /// What the audit log contains: `administration`, or all `writes`, too
        /// [default: administration]
        #[arg(long, value_name = "DETAIL")]
        pub audit_detail: Option<AuditDetail>,
        /// The scheduler: `current_thread` or `multi_thread` [default: current_thread]
        ///
        /// The first runs everything but disk I/O on one thread, which is best on small machines;
        /// the second has one worker thread per core. See
        /// docs/reference/configuration.md#builds-with-tokio_unstable.
        #[arg(long, value_name = "KIND")]
        pub runtime: Option<RuntimeKind>,
        /// Limits against overload, as in `client_rate=1000` [default: each key has its own]
        ///
        /// In the file also a table `[protection]` at its end. Sources are merged key by key.
        /// Settings that the cluster stores take precedence. See docs/reference/limits.md.
        #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
        pub protection: Option<Vec<String>>,
        /// Several listeners, and Unix sockets.
        #[command(flatten)]
        pub listen: ListenOptions,
        /// Automatic compaction and the size of requests.
        #[command(flatten)]
        pub store: StoreOptions,
        /// Health checks, objectives, circuit breakers, webhooks and traces.
        #[command(flatten)]
        pub reliability: ReliabilityOptions,
        /// TLS and browsers.
        #[command(flatten)]
        pub security: SecurityOptions,
    }
}

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Several listeners")]
    pub struct ListenOptions {
        /// In place of `client_addr`: `http://` and `https://HOST:PORT`, `unix://` and `unixs://PATH`
        ///
        /// See docs/reference/configuration.md#listeners.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_client_urls: Option<Vec<String>>,
        /// URLs for clients without gRPC, which take over the JSON gateway and `/metrics`
        ///
        /// See docs/reference/configuration.md#what-a-listener-serves.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_client_http_urls: Option<Vec<String>>,
        /// Whether etcd's JSON gateway is served [default: true]
        ///
        /// Without it, `listen_client_http_urls` serve only probes and metrics.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub grpc_gateway: Option<bool>,
        /// In place of `peer_addr`: `http://` and `https://HOST:PORT`
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_peer_urls: Option<Vec<String>>,
        /// In place of `metrics_addr`: URLs as for clients, with the same certificates
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_metrics_urls: Option<Vec<String>>,
        /// The permissions of Unix sockets, in octal; `660` admits the group [default: 600]
        #[arg(long, value_name = "MODE")]
        pub unix_socket_mode: Option<String>,
    }
}

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Cluster settings, which change when all voters agree")]
    pub struct StoreOptions {
        /// Whether `auto_compaction_retention` is a time or a count: `periodic` or `revision`
        /// [default: periodic]
        #[arg(long, value_name = "MODE")]
        pub auto_compaction_mode: Option<String>,
        /// The history to keep: a duration (`30m`) or a number of hours or revisions; `0` for all
        ///
        /// See docs/reference/configuration.md#options-and-cluster-settings.
        #[arg(long, value_name = "AMOUNT")]
        pub auto_compaction_retention: Option<String>,
        /// The size of a write, as etcd's `--max-request-bytes`; a value has at most 2 MiB
        ///
        /// See docs/reference/configuration.md#limits-of-a-request.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub request_bytes_max: Option<u64>,
        /// The operations of a transaction, as etcd's `--max-txn-ops`; at most 4096 take effect
        #[arg(long, value_name = "COUNT")]
        pub txn_operations_max: Option<u64>,
    }
}

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Reliability")]
    pub struct ReliabilityOptions {
        /// The time between two health checks, 500 to 240000 [default: 30000]
        ///
        /// See docs/guides/reliability.md#health-checks-and-uptime.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub health_check_interval_ms: Option<u64>,
        /// The share of requests that should not fail, at least 95 and below 100 [default: 99.9]
        #[arg(long, value_name = "PERCENT")]
        pub availability_objective: Option<Percent>,
        /// The time that a write may take, 1 to 60000 [default: the measured commit time plus 100,
        /// or plus 500 with the profile wan]
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub latency_budget_ms: Option<u64>,
        /// The share of writes that should keep that budget, at least 95 and below 100
        /// [default: 99]
        #[arg(long, value_name = "PERCENT")]
        pub latency_objective: Option<Percent>,
        /// The failed calls in a row that open a circuit breaker [default: 5]
        #[arg(long, value_name = "CALLS")]
        pub breaker_failures: Option<u32>,
        /// How long the breaker of a webhook or of the trace collector stays open, 500 to 240000
        /// [default: 60000]
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub breaker_open_ms: Option<u64>,
        /// Where to post alerts: up to 8 `http` or `https` URLs
        ///
        /// See docs/guides/reliability.md#webhooks.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub webhook_urls: Option<Vec<String>>,
        /// What webhooks get: `standard`, or `alertmanager` [default: standard]
        ///
        /// See docs/guides/reliability.md#alertmanager.
        #[arg(long, value_name = "FORMAT", value_parser = webhook_format)]
        pub webhook_format: Option<WebhookFormat>,
        /// A file with the secret that signs alerts, 24 to 64 bytes in base64
        ///
        /// Required with `webhook_urls` in the format `standard`; read at start.
        #[arg(long, value_name = "FILE")]
        pub webhook_secret_file: Option<PathBuf>,
        /// A file with the `Authorization` header for all webhooks, such as `Bearer TOKEN`
        ///
        /// Read at start.
        #[arg(long, value_name = "FILE")]
        pub webhook_authorization_file: Option<PathBuf>,
        /// The OpenTelemetry collector for traces (OTLP/HTTP)
        ///
        /// See docs/guides/tracing.md.
        #[arg(long, value_name = "URL")]
        pub trace_url: Option<String>,
        /// A file with the `Authorization` header for that collector
        ///
        /// Read at start.
        #[arg(long, value_name = "FILE")]
        pub trace_authorization_file: Option<PathBuf>,
        /// The share of writes without a `traceparent` that is traced [default: 1]
        #[arg(long, value_name = "PERCENT")]
        pub trace_percent: Option<Percent>,
    }
}

impl Options {
    /// Merges two sources: options that `self` does not set are taken from `lower`.
    #[must_use]
    pub fn over(self, mut lower: Self) -> Self {
        // `join`, `bootstrap` and `join_peers` belong together: setting one of them overrides all in
        // a lower source.
        let joins = self.join.as_ref().is_some_and(|url| !url.trim().is_empty());
        let founds = self.bootstrap.as_ref().is_some_and(|list| !list.is_empty());
        if joins || founds {
            (lower.join, lower.bootstrap, lower.join_peers) = (None, None, None);
        } else if self.join_peers.as_ref().is_some_and(|list| !list.is_empty()) {
            (lower.join, lower.bootstrap) = (None, None);
        }
        ListenOptions::override_in(&self, &mut lower);
        // Merged by key: the last value of a key counts.
        let protection = lower.protection.iter().chain(&self.protection).cloned();
        let protection = protection.reduce(|lower, own| [lower, own].concat());
        Self { protection, ..self.merge(lower) }
    }

    /// Trims all values, and unsets the options that an empty value switches off.
    pub(super) fn trimmed(mut self) -> Self {
        // Its keys may contain commas.
        let protection = self.protection.take();
        self.trim();
        for text in [
            &mut self.archive,
            &mut self.archive_drills,
            &mut self.archive_ack,
            &mut self.standby_of,
            &mut self.standby_cluster,
            &mut self.failover,
            &mut self.switchover_drills,
        ] {
            text.take_if(|text| text.is_empty());
        }
        Self { protection, ..self }
    }

    /// Refuses paths that only a shell can expand, and the empty path.
    ///
    /// # Errors
    /// The reason, and what to write instead.
    pub fn check_path(path: &Path) -> Result<(), &'static str> {
        if path.as_os_str().is_empty() {
            return Err("it is empty; write . for the present directory");
        }
        if path.starts_with("~") {
            return Err(
                "only a shell knows what ~ is; write the whole path, or ./~ for a directory of \
                that name",
            );
        }
        Ok(())
    }
}

impl ListenOptions {
    /// A list and the option that it replaces belong together: setting one of them in `own`
    /// overrides both in `lower`.
    fn override_in(own: &Options, lower: &mut Options) {
        fn pair(
            (urls, address): (&Option<Vec<String>>, &Option<String>),
            lower: (&mut Option<Vec<String>>, &mut Option<String>),
        ) {
            if urls.iter().flatten().chain(address).any(|text| !text.trim().is_empty()) {
                (*lower.0, *lower.1) = (None, None);
            }
        }
        pair(
            (&own.listen.listen_client_urls, &own.client_addr),
            (&mut lower.listen.listen_client_urls, &mut lower.client_addr),
        );
        pair(
            (&own.listen.listen_peer_urls, &own.peer_addr),
            (&mut lower.listen.listen_peer_urls, &mut lower.peer_addr),
        );
        pair(
            (&own.listen.listen_metrics_urls, &own.security.metrics_addr),
            (&mut lower.listen.listen_metrics_urls, &mut lower.security.metrics_addr),
        );
    }
}

fn webhook_format(text: &str) -> Result<WebhookFormat, UnknownChoice> {
    match normalize(text).as_str() {
        "standard" => Ok(WebhookFormat::Standard),
        "alertmanager" => Ok(WebhookFormat::Alertmanager),
        _ => Err(UnknownChoice { choices: &["standard", "alertmanager"] }),
    }
}
