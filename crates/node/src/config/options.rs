//! The options of a node, each declared once.
//!
//! A field declares a flag, an environment variable and a key of the file, all with its name. Its
//! doc comment is the help: a summary that ends with the default, then details in a second paragraph.
//! The summary is also its line in `docs/reference/options.md`. To add an option, add the field, use it in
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
        /// The directory of etcd's write-ahead log, for converting etcd's data [default: member/wal
        /// in the data directory]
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
        /// The address at which peers reach this node [default: its entry in bootstrap, else the
        /// peer address]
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
        /// The first nodes of a new cluster, as `NAME=HOST:PORT`; the same list on every node
        /// [default: this node alone, if its peer address is on loopback]
        ///
        /// Ignored if the data directory already belongs to a cluster. With `join`, it is also
        /// ignored if the listed nodes already form a cluster. See
        /// docs/operate/members.md#adding-a-node.
        #[arg(long, value_name = "NAME=PEER,...", value_delimiter = ',')]
        pub bootstrap: Option<Vec<String>>,
        /// The client URLs of an existing cluster that this node joins
        ///
        /// Ignored if the data directory already belongs to a cluster; with `bootstrap`, also if
        /// the cluster does not exist yet. See docs/operate/members.md#adding-a-node.
        #[arg(long, value_name = "URL,...")]
        pub join: Option<String>,
        /// The peer addresses through which this node joins after `etcdctl member add`
        ///
        /// It replaces `bootstrap` and `join`, and is ignored if the data directory already belongs
        /// to a cluster. The node's peer address must be written as in `member add`. See
        /// docs/operate/members.md#adding-a-node.
        #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
        pub join_peers: Option<Vec<String>>,
        /// Keep this node's data and become the only member of a new cluster [default: false]
        ///
        /// For the survivor of a lost majority. See docs/runbook/lost-quorum.md#using-etcds-flag.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub force_new_cluster: Option<bool>,
        /// Join again as a new node if the cluster has removed this one [default: false]
        ///
        /// For supervisors that reuse volumes, such as Kubernetes; it needs `join`. The old files
        /// move to `removed-ID`. While this node leads, it also removes members that `bootstrap`
        /// does not list, once they have been silent for `dead_after_ms`.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub rejoin_after_removal: Option<bool>,
        /// The ids of archived clusters to abandon, so that an empty cluster may use the same
        /// archive
        ///
        /// The log of a waiting node names the ids. The option has no effect on any later cluster.
        /// See docs/runbook/restored-cluster.md#starting-anew.
        #[arg(long, value_name = "ID,...", value_delimiter = ',')]
        pub start_anew_after: Option<Vec<String>>,
        /// Whether the node repairs corrupt data: `off`, `observe` (only report) or `on` [default:
        /// on]
        ///
        /// With `observe`, it records what it would do. With any value, a node stops serving if the
        /// keys in its memory are damaged. See docs/start/cluster.md#damage-and-repair.
        #[arg(long, value_name = "MODE")]
        pub repair: Option<String>,
        /// How fast the background check for corruption reads the data; `0` turns it off [default:
        /// 2097152]
        ///
        /// The rate applies to each of the memory, the log and the snapshot. See
        /// docs/start/cluster.md#damage-and-repair.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes_per_second)]
        pub scrub_bytes_per_second: Option<u64>,
        /// The shortest time between two passes of the scrub, at most a week [default: 180000]
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub scrub_interval_ms: Option<u64>,
        /// The memory for recent values of 512 bytes or more; older ones are read from disk
        /// [default: 128 MiB, at most an eighth of the memory]
        ///
        /// If the metric `mainstay_cold_reads_total{source="disk"}` grows quickly, reads wait for
        /// the disk, and the machine needs more memory.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub value_cache_bytes: Option<u64>,
        /// Whether this node compresses large values and its snapshots [default: true]
        ///
        /// Values of 1 KiB or more are compressed. The quota counts their full size, and every node
        /// can read them whatever its own option says.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub compression: Option<bool>,
        /// How long to retry joining, at most a day [default: 60000]
        ///
        /// After that, the node exits with code 4. If the cluster rejects it, it exits with code 1
        /// immediately.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub join_timeout_ms: Option<u64>,
        /// A file with the `NAME:PASSWORD` of a user with the role `root`, for joining a cluster
        /// that has users
        #[arg(long, value_name = "FILE")]
        pub join_user_file: Option<PathBuf>,
        /// What the console calls the cluster [default: its id]
        #[arg(long, value_name = "NAME")]
        pub cluster_name: Option<String>,
        /// The failure zone of this node, such as its rack or availability zone
        #[arg(long)]
        pub zone: Option<String>,
        /// The zone to which leadership returns when a voter there is healthy
        ///
        /// The same on every node. See docs/operate/members.md#a-preferred-zone.
        #[arg(long, value_name = "ZONE")]
        pub preferred_zone: Option<String>,
        /// The name of this node's site, such as its data centre, for disaster recovery
        ///
        /// See docs/operate/second-site.md#configuring-by-hand.
        #[arg(long)]
        pub site: Option<String>,
        /// The preset of minimum heartbeat intervals and timeouts for a new cluster: `lan` or `wan`
        /// [default: lan]
        ///
        /// `lan` has heartbeats every 50 ms and a leader lease of 300 ms, `wan` 250 and 1,500 ms.
        /// Either grows by itself with slow links and disks.
        #[arg(long)]
        pub profile: Option<Profile>,
        /// The initial quota of a cluster that this node creates [default: a quarter of the disk,
        /// at most 64 GiB]
        ///
        /// It counts the uncompressed size of all versions, and is at least 16 MiB. To change it
        /// later, run `mainstay settings`. See docs/operate/production.md#sizing.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub quota_bytes: Option<u64>,
        /// Whether an idle node reads or writes a sector now and then, to check its disk [default:
        /// true]
        ///
        /// It reads every 30 seconds, and writes once an hour. `false` lets the disk sleep, and the
        /// node then notices a failed disk only at the next write.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub disk_probe: Option<bool>,
        /// The interval of progress notifications to watches of the etcd API [default: 600000]
        ///
        /// At least 100; for watches with `progress_notify`. It is etcd's
        /// `--watch-progress-notify-interval`.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub watch_progress_interval_ms: Option<u64>,
        /// The time between two compactions with `auto_compaction_mode = revision` [default: 1000]
        ///
        /// At least 1000. With etcd's flags the default is five minutes, as in etcd.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub revision_compaction_interval_ms: Option<u64>,
        /// Where to archive every change: a directory, `s3://BUCKET/PATH`, `gs://...` or `az://...`
        ///
        /// The same on every node. See docs/operate/archive.md.
        #[arg(long, value_name = "URL")]
        pub archive: Option<String>,
        /// For how many days any moment can be restored from the archive [default: 7]
        #[arg(long, value_name = "DAYS", value_parser = amount::days)]
        pub archive_days: Option<u64>,
        /// For how many days the archive keeps one full copy of each day [default: 30]
        #[arg(long, value_name = "DAYS", value_parser = amount::days)]
        pub archive_daily_days: Option<u64>,
        /// How much unarchived Raft log a node keeps while the archive is down [default:
        /// 4294967296]
        ///
        /// At least 64 MiB. A node with a nearly full disk keeps less.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub archive_log_bytes: Option<u64>,
        /// When to test restores from the archive, in cron's syntax and UTC [default: 0 3 * * *]
        ///
        /// With `off`, only on request. It also takes names such as `@daily`, and a sixth field in
        /// front for the second. See docs/operate/archive.md#test-it.
        #[arg(long, value_name = "CRON")]
        pub archive_drills: Option<String>,
        /// Encrypt the archive with the keys in this file, which `mainstay backup key new` makes
        ///
        /// The same on every node of both sites. It is read at the start. See
        /// docs/operate/archive.md#encryption.
        #[arg(long, value_name = "FILE")]
        pub archive_key_file: Option<PathBuf>,
        /// The time between two uploads of changes to the archive [default: 1000]
        ///
        /// 100 to 300000, and at most 2000 with `witness` or `archive_ack = bounded`. See
        /// docs/operate/archive.md#retention-and-costs.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub archive_interval_ms: Option<u64>,
        /// When a write is acknowledged: `before` it is archived, `after` that, or `bounded`
        /// (before, with a limited lag) [default: `after` with automatic failover, otherwise
        /// `before`]
        ///
        /// See docs/operate/second-site.md#how-much-a-failover-may-lose.
        #[arg(long, value_name = "WHEN")]
        pub archive_ack: Option<String>,
        /// The URL of the primary's archive; with it, a new cluster starts as that primary's
        /// standby
        ///
        /// See docs/operate/second-site.md#configuring-by-hand.
        #[arg(long, value_name = "URL")]
        pub standby_of: Option<String>,
        /// The id of the primary's cluster, if several unrelated clusters use its archive [default:
        /// the only one]
        #[arg(long, value_name = "ID")]
        pub standby_cluster: Option<String>,
        /// The client URLs of the witness, a third cluster that decides which site may write
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub witness: Option<Vec<String>>,
        /// A file with `NAME:PASSWORD` of a user of the witness
        #[arg(long, value_name = "FILE")]
        pub witness_user_file: Option<PathBuf>,
        /// Whether a standby takes over by itself: `off`, `observe` (only report) or `on` [default:
        /// observe]
        ///
        /// With `observe`, it only records that it would have taken over.
        #[arg(long, value_name = "MODE")]
        pub failover: Option<String>,
        /// How long the standby waits for a silent primary, 3000 to 20000 [default: 10000]
        ///
        /// See docs/operate/second-site.md#how-much-a-failover-may-lose.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub permit_ttl_ms: Option<u64>,
        /// When to switch over to the standby and back, in cron's syntax and UTC [default: off]
        ///
        /// A drill is skipped if less than a quarter of the error budget is left.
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
        /// Where to write the audit log: `stdout` or a file
        ///
        /// See docs/operate/security.md#the-audit-log.
        #[arg(long, value_name = "FILE")]
        pub audit_log: Option<String>,
        /// What the audit log records: `administration`, or also all `writes` [default:
        /// administration]
        #[arg(long, value_name = "DETAIL")]
        pub audit_detail: Option<AuditDetail>,
        /// Whether the node uses one core (`current_thread`) or all of them (`multi_thread`)
        /// [default: current_thread]
        ///
        /// The first runs everything but disk I/O on one thread, which is best on small machines.
        /// The second works best in a binary that was built in the repository or taken from a
        /// package: `cargo install --git` leaves out a compiler flag without which a woken task
        /// cannot move to an idle thread.
        #[arg(long, value_name = "KIND")]
        pub runtime: Option<RuntimeKind>,
        /// Limits against overload, as in `client_rate=1000`
        ///
        /// In the file, it can also be a table `[protection]` at the end. Sources are merged key by
        /// key, and settings that the cluster stores take precedence. See docs/operate/sharing.md.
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
        /// Several URLs at which to listen for clients, in place of `client_addr`
        ///
        /// Each is `http://HOST:PORT`, `https://HOST:PORT`, `unix://PATH` or `unixs://PATH`. A URL
        /// without TLS checks no certificate. As in etcd, `0.0.0.0` means every address of IPv4 and
        /// IPv6.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_client_urls: Option<Vec<String>>,
        /// Further URLs at which to listen for clients that do not use gRPC
        ///
        /// As in etcd, the other client URLs then serve neither the JSON gateway nor `/metrics`.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_client_http_urls: Option<Vec<String>>,
        /// Whether etcd's JSON gateway is served [default: true]
        ///
        /// Without it, `listen_client_http_urls` serve only probes and metrics.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub grpc_gateway: Option<bool>,
        /// Several `http://` or `https://` URLs at which to listen for peers, in place of
        /// `peer_addr`
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_peer_urls: Option<Vec<String>>,
        /// Several URLs at which to serve probes and metrics, in place of `metrics_addr`
        ///
        /// They have the same forms and certificates as those for clients.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub listen_metrics_urls: Option<Vec<String>>,
        /// The permissions of Unix sockets, in octal; `660` admits the group [default: 600]
        #[arg(long, value_name = "MODE")]
        pub unix_socket_mode: Option<String>,
    }
}

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Cluster settings, applied once all voters have the same value")]
    pub struct StoreOptions {
        /// Whether `auto_compaction_retention` is a time or a count: `periodic` or `revision`
        /// [default: periodic]
        #[arg(long, value_name = "MODE")]
        pub auto_compaction_mode: Option<String>,
        /// How much history to keep, such as `30m`, or a number of hours or revisions; `0` keeps
        /// all
        ///
        /// Removing the option leaves the setting as it is. See
        /// docs/operate/members.md#cluster-settings.
        #[arg(long, value_name = "AMOUNT")]
        pub auto_compaction_retention: Option<String>,
        /// The maximum size of a value, as with etcd's `--max-request-bytes`; at most 2 MiB
        ///
        /// See docs/start/guarantees.md#size-limits.
        #[arg(long, value_name = "BYTES", value_parser = amount::bytes)]
        pub request_bytes_max: Option<u64>,
        /// The maximum number of operations in a transaction, as with etcd's `--max-txn-ops`; at
        /// most 4096
        #[arg(long, value_name = "COUNT")]
        pub txn_operations_max: Option<u64>,
    }
}

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Reliability")]
    pub struct ReliabilityOptions {
        /// The time between two checks from which a node computes its uptime [default: 30000]
        ///
        /// 500 to 240000. A check passes if the node serves a linearizable read and accepts writes.
        /// Checks that were due while the node was down count as failed.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub health_check_interval_ms: Option<u64>,
        /// The percentage of requests that should succeed [default: 99.9]
        ///
        /// At least 95 and below 100. See docs/operate/monitoring.md#error-budgets.
        #[arg(long, value_name = "PERCENT")]
        pub availability_objective: Option<Percent>,
        /// The time that a write should take at most [default: the measured commit time plus 100
        /// ms, or plus 500 ms with the profile `wan`]
        ///
        /// 1 to 60000. The commit time is two round trips and two syncs.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub latency_budget_ms: Option<u64>,
        /// The percentage of writes that should stay within `latency_budget_ms` [default: 99]
        ///
        /// At least 95 and below 100.
        #[arg(long, value_name = "PERCENT")]
        pub latency_objective: Option<Percent>,
        /// The number of failed calls in a row after which a node suspends its calls to another
        /// system [default: 5]
        ///
        /// The archive, each webhook and the trace collector have such a circuit breaker.
        #[arg(long, value_name = "CALLS")]
        pub breaker_failures: Option<u32>,
        /// How long calls to a failing webhook or trace collector stay suspended [default: 60000]
        ///
        /// 500 to 240000.
        #[arg(long, value_name = "MS", value_parser = amount::milliseconds)]
        pub breaker_open_ms: Option<u64>,
        /// Where to post alerts: up to 8 `http` or `https` URLs
        ///
        /// Logs show only the scheme, host and port, so the path may contain a token. See
        /// docs/operate/monitoring.md#webhooks.
        #[arg(long, value_name = "URL,...", value_delimiter = ',')]
        pub webhook_urls: Option<Vec<String>>,
        /// The format of notifications: `standard` or `alertmanager` [default: standard]
        ///
        /// Alerts for Alertmanager have the labels `alertname`, `subject`, `node`, `cluster_id` and
        /// `service`, and are repeated every minute.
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
        /// See docs/operate/monitoring.md#traces-and-logs.
        #[arg(long, value_name = "URL")]
        pub trace_url: Option<String>,
        /// A file with the `Authorization` header for the trace collector
        ///
        /// Read at start.
        #[arg(long, value_name = "FILE")]
        pub trace_authorization_file: Option<PathBuf>,
        /// The percentage of writes without a `traceparent` header that are traced [default: 1]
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
