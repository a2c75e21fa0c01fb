//! The one table that decides for every flag of etcd 3.4 to 3.7 whether it is mapped, ignored or
//! refused. The help and the list in `docs/reference/etcd.md` are generated from it.

use super::value::Kind::{self, Bool, Duration, Number, Retired, Text};

/// The prefix that many flags had before etcd 3.6. Every flag is accepted with it.
const EXPERIMENTAL: &str = "experimental-";

/// The largest edit distance at which a name is suggested for an unknown one.
const SUGGESTION_DISTANCE_MAX: usize = 3;

/// What becomes of a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The translation honours it.
    Mapped,
    /// It has no effect, and the reason is logged.
    Ignored,
    /// The node does not start, unless the value is empty or one of these.
    Refused(&'static [&'static str]),
}

/// Flags with the same decision for the same reason.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) flags: &'static [(&'static str, Kind)],
    pub(super) decision: Decision,
    /// The options of other names that mapped flags set. An error about one of them names the flags.
    pub(super) options: &'static [&'static str],
    /// For the help: what a mapped flag sets; for other flags, the reason and the alternative.
    pub(super) text: &'static str,
}

/// A flag of the table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) row: &'static Row,
}

type Flags = &'static [(&'static str, Kind)];

const fn mapped(flags: Flags, options: &'static [&'static str], text: &'static str) -> Row {
    Row { flags, decision: Decision::Mapped, options, text }
}

const fn ignored(flags: Flags, text: &'static str) -> Row {
    Row { flags, decision: Decision::Ignored, options: &[], text }
}

const fn refused(flags: Flags, unless: &'static [&'static str], text: &'static str) -> Row {
    Row { flags, decision: Decision::Refused(unless), options: &[], text }
}

#[rustfmt::skip]
pub(super) static TABLE: &[Row] = &[
    mapped(&[("config-file", Text), ("version", Bool)], &[], "as in etcd"),
    mapped(&[("name", Text), ("data-dir", Text), ("listen-client-urls", Text),
        ("listen-peer-urls", Text), ("listen-metrics-urls", Text), ("advertise-client-urls", Text),
        ("listen-client-http-urls", Text), ("host-whitelist", Text),
        ("force-new-cluster", Bool)], &[],
        "the options of the same names"),
    mapped(&[("wal-dir", Text)], &["etcd_wal_dir"],
        "`etcd_wal_dir`, where the conversion reads etcd's log; the new log is in the data directory"),
    mapped(&[("enable-grpc-gateway", Bool)], &["grpc_gateway"], "`grpc_gateway`"),
    mapped(&[("auto-compaction-mode", Text), ("auto-compaction-retention", Text)], &[],
        "the options of the same names; the mode `revision` compacts every five minutes"),
    mapped(&[("initial-advertise-peer-urls", Text)], &["advertise_peer_urls"],
        "`advertise_peer_urls`"),
    mapped(&[("initial-cluster", Text), ("initial-cluster-state", Text)],
        &["bootstrap", "join_peers"], "`bootstrap`, or with `existing` `join_peers`"),
    mapped(&[("election-timeout", Number)], &["profile"],
        "`profile` of a new cluster: `wan` above 1000, else `lan`"),
    mapped(&[("quota-backend-bytes", Number)], &["quota_bytes"],
        "`quota_bytes`, also of a running cluster; it counts logical bytes, and is at least 16 MiB"),
    mapped(&[("max-request-bytes", Number)], &["request_bytes_max"],
        "`request_bytes_max`, and the size of a whole write over the etcd API"),
    mapped(&[("max-txn-ops", Number)], &["txn_operations_max"], "`txn_operations_max`"),
    mapped(&[("watch-progress-notify-interval", Duration)], &["watch_progress_interval_ms"],
        "`watch_progress_interval_ms`"),
    mapped(&[("log-level", Text), ("debug", Bool), ("log-format", Text)], &["log", "log_format"],
        "`log`, `log_format`"),
    mapped(&[("client-cert-auth", Bool)], &["client_cert_auth", "client_cert_login"],
        "`client_cert_auth` and `client_cert_login`; as in etcd, an authority alone makes \
         certificates required, but not users"),
    mapped(&[("cert-file", Text), ("key-file", Text), ("trusted-ca-file", Text),
        ("client-crl-file", Text),
        ("peer-cert-file", Text), ("peer-key-file", Text), ("peer-trusted-ca-file", Text),
        ("peer-client-cert-auth", Bool), ("peer-crl-file", Text), ("peer-client-cert-file", Text),
        ("peer-client-key-file", Text), ("peer-cert-allowed-cn", Text),
        ("peer-cert-allowed-hostname", Text), ("tls-min-version", Text), ("tls-max-version", Text),
        ("cipher-suites", Text)], &[],
        "the options of the same names"),
    mapped(&[("auth-token", Text), ("auth-token-ttl", Number)], &["auth_token"], "`auth_token`"),
    mapped(&[("cors", Text)], &["cors_origins"],
        "`cors_origins`; unlike in etcd, `*` admits no web page"),
    mapped(&[("peer-skip-client-san-verification", Bool)], &[],
        "no option: a peer is checked by its certificate and the cluster's secret, never by its \
         source address"),
    mapped(&[("client-cert-file", Text), ("client-key-file", Text)], &[],
        "no option: they only tell whether the gateway of etcd would work on a plain port"),

    ignored(&[("snapshot-count", Number), ("snapshot-catchup-entries", Number),
        ("snapshot-catch-up-entries", Number), ("max-snapshots", Number), ("max-wals", Number)],
        "log and snapshots are in the data directory, and are kept by their size"),
    ignored(&[("backend-batch-interval", Duration), ("backend-batch-limit", Number),
        ("backend-bbolt-freelist-type", Text), ("bootstrap-defrag-threshold-megabytes", Number),
        ("stop-grpc-service-on-defrag", Bool), ("txn-mode-write-with-shared-buffer", Bool),
        ("memory-mlock", Bool), ("compaction-batch-limit", Number),
        ("compaction-sleep-interval", Duration)],
        "they tune etcd's database, which Mainstay does not use"),
    ignored(&[("unsafe-no-fsync", Bool)], "every write is synced before it is acknowledged"),
    ignored(&[("heartbeat-interval", Number), ("initial-election-tick-advance", Bool),
        ("pre-vote", Bool), ("raft-read-timeout", Duration), ("raft-write-timeout", Duration)],
        "the timing of elections follows from `profile` and the failure detector"),
    ignored(&[("initial-cluster-token", Text)],
        "a cluster gets a random id, and its founders must have the same list"),
    ignored(&[("strict-reconfig-check", Bool), ("max-learners", Number)],
        "changes of members are always checked by Mainstay's rules"),
    ignored(&[("max-concurrent-streams", Number), ("grpc-keepalive-min-time", Duration),
        ("grpc-keepalive-interval", Duration), ("grpc-keepalive-timeout", Duration),
        ("socket-reuse-port", Bool), ("socket-reuse-address", Bool)],
        "connections have fixed limits and socket options"),
    ignored(&[("initial-corrupt-check", Bool), ("corrupt-check-time", Duration),
        ("compact-hash-check-enabled", Bool), ("compact-hash-check-time", Duration)],
        "members always compare their hashes, after a start and after every write"),
    ignored(&[("feature-gates", Text), ("enable-lease-checkpoint", Bool),
        ("enable-lease-checkpoint-persist", Bool)],
        "hashes are always compared, and leases always keep their remaining time"),
    ignored(&[("downgrade-check-time", Duration), ("next-cluster-version-compatible", Bool)],
        "Mainstay has its own procedure for upgrades"),
    ignored(&[("enable-v2", Bool), ("enable-v2v3", Text), ("v2-deprecation", Text)],
        "the v2 API is not served, as in etcd 3.6"),
    ignored(&[("logger", Text), ("log-outputs", Text), ("log-output", Text),
        ("log-package-levels", Text), ("enable-log-rotation", Bool),
        ("log-rotation-config-json", Text)],
        "the log goes to standard error"),
    ignored(&[("metrics", Text), ("enable-pprof", Bool), ("warning-apply-duration", Duration),
        ("warning-unary-request-duration", Duration)],
        "all metrics are always served, profiles never; `latency_budget_ms` says what is slow"),
    ignored(&[("enable-distributed-tracing", Bool), ("distributed-tracing-address", Text),
        ("distributed-tracing-service-name", Text), ("distributed-tracing-instance-id", Text),
        ("distributed-tracing-sampling-rate", Number)],
        "traces are sent over HTTP, not gRPC; set `MAINSTAY_TRACE_URL`"),
    ignored(&[("discovery-fallback", Text), ("discovery-proxy", Text),
        ("discovery-dial-timeout", Duration), ("discovery-request-timeout", Duration),
        ("discovery-keepalive-time", Duration), ("discovery-keepalive-timeout", Duration),
        ("discovery-insecure-transport", Bool),
        ("proxy-failure-wait", Number), ("proxy-refresh-interval", Number),
        ("proxy-dial-timeout", Number), ("proxy-write-timeout", Number),
        ("proxy-read-timeout", Number), ("self-signed-cert-validity", Number)],
        "they have an effect only together with a refused flag"),
    ignored(&[("cluster-active-size", Retired), ("cluster-remove-delay", Retired),
        ("cluster-sync-interval", Retired), ("config", Retired), ("force", Retired),
        ("max-result-buffer", Retired), ("max-retry-attempts", Retired),
        ("peer-heartbeat-interval", Retired), ("peer-election-timeout", Retired),
        ("retry-interval", Retired), ("snapshot", Retired), ("v", Retired), ("vv", Retired)],
        "etcd ignores them, too"),

    refused(&[("auto-tls", Bool), ("peer-auto-tls", Bool)], &["false"],
        "Mainstay generates no self-signed certificates; `mainstay tls init` creates a CA and \
         certificates"),
    refused(&[("client-cert-allowed-hostname", Text)], &[],
        "clients cannot be restricted by host name; use a separate CA for clients, or user accounts"),
    refused(&[("bcrypt-cost", Number)], &["10"], "passwords are always hashed with the cost 10"),
    refused(&[("discovery", Text), ("discovery-srv", Text), ("discovery-srv-name", Text),
        ("discovery-endpoints", Text), ("discovery-token", Text), ("discovery-cert", Text),
        ("discovery-key", Text), ("discovery-cacert", Text), ("discovery-user", Text),
        ("discovery-password", Text),
        ("discovery-insecure-skip-tls-verify", Bool)], &["false"],
        "Mainstay does not discover members; list them in `--initial-cluster`"),
    refused(&[("proxy", Text)], &["off"], "there is no proxy; let clients connect to the members"),
];

/// All flags, in the order of the table.
pub(super) fn flags() -> impl Iterator<Item = Flag> {
    TABLE.iter().flat_map(|row| row.flags.iter().map(move |&(name, kind)| Flag { name, kind, row }))
}

/// The flag called `name`, without dashes in front.
pub(super) fn find(name: &str) -> Option<Flag> {
    let name = name.strip_prefix(EXPERIMENTAL).unwrap_or(name);
    flags().find(|flag| flag.name == name)
}

/// The flags without which a node is open to others.
pub(super) const PROTECTIONS: [&str; 8] = [
    "cert-file",
    "trusted-ca-file",
    "client-cert-auth",
    "client-crl-file",
    "peer-cert-file",
    "peer-trusted-ca-file",
    "peer-client-cert-auth",
    "peer-crl-file",
];

/// The flag that was probably meant by the unknown `name`.
pub(super) fn suggestion(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let name = name.strip_prefix(EXPERIMENTAL).unwrap_or(&name);
    let current = flags().filter(|flag| flag.kind != Retired);
    let distances = current.map(|flag| (strsim::damerau_levenshtein(name, flag.name), flag.name));
    let (distance, nearest) = distances.min()?;
    (distance <= SUGGESTION_DISTANCE_MAX.min(name.len() / 3)).then_some(nearest)
}
