//! The options of a node from one source: flags, environment or file.
//!
//! A new option is added here, in `file.rs` (its key) and in `Config`. Flags are defined by the
//! program that parses the command line, and must have the same names.

use std::{
    path::{Path, PathBuf},
    str::FromStr,
};

use super::{ConfigError, ReliabilityOptions, SecurityOptions};

/// The prefix of all environment variables.
pub(super) const ENVIRONMENT_PREFIX: &str = "MAINSTAY_";

/// The options from one source. `None` means that the source does not set the option.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// The name of this node.
    pub name: Option<String>,
    /// The data folder.
    pub data_dir: Option<PathBuf>,
    /// The address to listen on for clients, `host:port`.
    pub client_addr: Option<String>,
    /// The address to listen on for peers, `host:port`.
    pub peer_addr: Option<String>,
    /// The URLs at which clients reach this node, `http://host:port`.
    pub advertise_client_urls: Option<Vec<String>>,
    /// The address at which peers reach this node, `host:port`.
    pub advertise_peer_addr: Option<String>,
    /// `NAME=PEER` for every node of a new cluster; the list is the same on each node.
    pub bootstrap: Option<Vec<String>>,
    /// The client URL of a member of the cluster to join.
    pub join: Option<String>,
    /// How long to retry joining a cluster, in milliseconds.
    pub join_timeout_ms: Option<u64>,
    /// A file with the user that may add this node, `NAME:PASSWORD`.
    pub join_user_file: Option<PathBuf>,
    /// The failure zone.
    pub zone: Option<String>,
    /// The site.
    pub site: Option<String>,
    /// The profile that determines the initial timings of a new cluster.
    pub profile: Option<Profile>,
    /// The initial quota of a new cluster in bytes.
    pub quota_bytes: Option<u64>,
    /// The interval of progress notifications to watchers of the etcd API that request them, in
    /// milliseconds.
    pub watch_progress_interval_ms: Option<u64>,
    /// Where the cluster's archive is: a folder or the URL of an object store.
    pub archive: Option<String>,
    /// For how many days every point can be restored from the archive.
    pub archive_days: Option<u64>,
    /// For how many days the archive keeps one base a day.
    pub archive_daily_days: Option<u64>,
    /// The bytes of log that are kept while they cannot be archived.
    pub archive_log_bytes: Option<u64>,
    /// The time between two segments of the archive, in milliseconds.
    pub archive_interval_ms: Option<u64>,
    /// When to test restores from the archive, in cron's syntax, or `off`.
    pub archive_drills: Option<String>,
    /// The file with the keys that encrypt the archive.
    pub archive_key_file: Option<PathBuf>,
    /// When a write is acknowledged: before, bounded or after it is archived.
    pub archive_ack: Option<String>,
    /// The archive of the primary whose standby a new cluster becomes.
    pub standby_of: Option<String>,
    /// The id of the primary's cluster, if several clusters use that archive.
    pub standby_cluster: Option<String>,
    /// The URLs of the witness, which decides which site may write.
    pub witness: Option<Vec<String>>,
    /// A file with NAME:PASSWORD of a user of the witness.
    pub witness_user_file: Option<PathBuf>,
    /// Whether a standby takes over by itself: off, observe or on.
    pub failover: Option<String>,
    /// The time to live of the primary's permit, in milliseconds.
    pub permit_ttl_ms: Option<u64>,
    /// When to switch over and back, in cron's syntax and UTC.
    pub switchover_drills: Option<String>,
    /// The log filter.
    pub log: Option<String>,
    /// The format of log lines.
    pub log_format: Option<LogFormat>,
    /// Where to write the audit log: `stdout` or a file.
    pub audit_log: Option<String>,
    /// What the audit log contains.
    pub audit_detail: Option<AuditDetail>,
    /// The tokio scheduler.
    pub runtime: Option<RuntimeKind>,
    /// TLS and browsers.
    pub security: SecurityOptions,
    /// Limits against overload, `KEY=VALUE` each.
    pub protection: Option<Vec<String>>,
    /// Health checks, objectives, circuit breakers, webhooks and traces.
    pub reliability: ReliabilityOptions,
}

impl Options {
    /// The names of all options as written in the file. Flags use dashes, and environment variables
    /// capitals.
    pub const NAMES: [&'static str; 68] = [
        "name",
        "data_dir",
        "client_addr",
        "peer_addr",
        "advertise_client_urls",
        "advertise_peer_addr",
        "bootstrap",
        "join",
        "join_timeout_ms",
        "join_user_file",
        "zone",
        "site",
        "profile",
        "quota_bytes",
        "watch_progress_interval_ms",
        "archive",
        "archive_days",
        "archive_daily_days",
        "archive_log_bytes",
        "archive_drills",
        "archive_key_file",
        "archive_interval_ms",
        "archive_ack",
        "standby_of",
        "standby_cluster",
        "witness",
        "witness_user_file",
        "failover",
        "permit_ttl_ms",
        "switchover_drills",
        "log",
        "log_format",
        "audit_log",
        "audit_detail",
        "runtime",
        "allowed_hosts",
        "metrics_access",
        "metrics_addr",
        "member_list_access",
        "console_access",
        "auth_token",
        "tls_mode",
        "cert_file",
        "key_file",
        "trusted_ca_file",
        "client_cert_auth",
        "client_crl_file",
        "peer_tls_mode",
        "peer_cert_file",
        "peer_key_file",
        "peer_trusted_ca_file",
        "peer_client_cert_auth",
        "peer_crl_file",
        "peer_client_cert_file",
        "peer_client_key_file",
        "peer_cert_allowed_cn",
        "peer_cert_allowed_hostname",
        "health_check_interval_ms",
        "availability_objective",
        "latency_budget_ms",
        "latency_objective",
        "breaker_failures",
        "breaker_open_ms",
        "webhook_urls",
        "webhook_secret_file",
        "trace_url",
        "trace_percent",
        "protection",
    ];

    /// Merges two sources: options that `self` does not set are taken from `lower`.
    #[must_use]
    pub fn over(self, mut lower: Self) -> Self {
        // `join` and `bootstrap` belong together: setting one of them overrides both in a lower
        // source.
        let joins = self.join.as_ref().is_some_and(|url| !url.trim().is_empty());
        let founds = self.bootstrap.as_ref().is_some_and(|list| !list.is_empty());
        if joins || founds {
            (lower.join, lower.bootstrap) = (None, None);
        }
        Self {
            name: self.name.or(lower.name),
            data_dir: self.data_dir.or(lower.data_dir),
            client_addr: self.client_addr.or(lower.client_addr),
            peer_addr: self.peer_addr.or(lower.peer_addr),
            advertise_client_urls: self.advertise_client_urls.or(lower.advertise_client_urls),
            advertise_peer_addr: self.advertise_peer_addr.or(lower.advertise_peer_addr),
            bootstrap: self.bootstrap.or(lower.bootstrap),
            join: self.join.or(lower.join),
            join_timeout_ms: self.join_timeout_ms.or(lower.join_timeout_ms),
            join_user_file: self.join_user_file.or(lower.join_user_file),
            zone: self.zone.or(lower.zone),
            site: self.site.or(lower.site),
            profile: self.profile.or(lower.profile),
            quota_bytes: self.quota_bytes.or(lower.quota_bytes),
            watch_progress_interval_ms: self
                .watch_progress_interval_ms
                .or(lower.watch_progress_interval_ms),
            archive: self.archive.or(lower.archive),
            archive_days: self.archive_days.or(lower.archive_days),
            archive_daily_days: self.archive_daily_days.or(lower.archive_daily_days),
            archive_log_bytes: self.archive_log_bytes.or(lower.archive_log_bytes),
            archive_drills: self.archive_drills.or(lower.archive_drills),
            archive_key_file: self.archive_key_file.or(lower.archive_key_file),
            archive_ack: self.archive_ack.or(lower.archive_ack),
            standby_of: self.standby_of.or(lower.standby_of),
            standby_cluster: self.standby_cluster.or(lower.standby_cluster),
            witness: self.witness.or(lower.witness),
            witness_user_file: self.witness_user_file.or(lower.witness_user_file),
            failover: self.failover.or(lower.failover),
            permit_ttl_ms: self.permit_ttl_ms.or(lower.permit_ttl_ms),
            archive_interval_ms: self.archive_interval_ms.or(lower.archive_interval_ms),
            switchover_drills: self.switchover_drills.or(lower.switchover_drills),
            log: self.log.or(lower.log),
            log_format: self.log_format.or(lower.log_format),
            audit_log: self.audit_log.or(lower.audit_log),
            audit_detail: self.audit_detail.or(lower.audit_detail),
            runtime: self.runtime.or(lower.runtime),
            security: self.security.over(lower.security),
            // Merged by key: the last value of a key counts.
            protection: lower
                .protection
                .into_iter()
                .chain(self.protection)
                .reduce(|lower, own| [lower, own].concat()),
            reliability: self.reliability.over(lower.reliability),
        }
    }

    /// Removes surrounding white space and empty list elements, which templates, shells and files
    /// with Windows line endings leave behind.
    pub(super) fn trimmed(self) -> Self {
        let text = |text: Option<String>| text.map(|text| text.trim().to_owned());
        let said = |value| text(value).filter(|text| !text.is_empty());
        let texts = |texts: Option<Vec<String>>| texts.map(|texts| list(&texts.join(",")));
        Self {
            name: text(self.name),
            client_addr: text(self.client_addr),
            peer_addr: text(self.peer_addr),
            advertise_client_urls: texts(self.advertise_client_urls),
            advertise_peer_addr: text(self.advertise_peer_addr),
            bootstrap: texts(self.bootstrap),
            join: text(self.join),
            zone: text(self.zone),
            site: text(self.site),
            archive: said(self.archive),
            archive_drills: said(self.archive_drills),
            archive_ack: said(self.archive_ack),
            standby_of: said(self.standby_of),
            standby_cluster: said(self.standby_cluster),
            failover: said(self.failover),
            switchover_drills: said(self.switchover_drills),
            witness: texts(self.witness),
            log: text(self.log),
            audit_log: text(self.audit_log),
            ..self
        }
    }

    /// Refuses paths that only a shell can expand, and the empty path.
    ///
    /// # Errors
    /// The reason, and what to write instead.
    pub fn check_path(path: &Path) -> Result<(), &'static str> {
        if path.as_os_str().is_empty() {
            return Err("it is empty; write . for the present folder");
        }
        if path.starts_with("~") {
            return Err(
                "only a shell knows what ~ is; write the whole path, or ./~ for a folder of \
                that name",
            );
        }
        Ok(())
    }

    /// Reads the options from environment variables: `MAINSTAY_` followed by the name in capitals;
    /// lists are separated by commas. An empty variable does not set its option. Other variables,
    /// also those for the flags of the client, are ignored.
    ///
    /// # Errors
    /// [`ConfigError::Environment`] for an invalid value.
    pub fn from_environment(
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let mut options = Self::default();
        for (variable, value) in variables {
            let Some(name) = variable.strip_prefix(ENVIRONMENT_PREFIX) else { continue };
            let name = name.to_ascii_lowercase();
            if value.trim().is_empty() || !Self::NAMES.contains(&name.as_str()) {
                continue;
            }
            let refuse = |why| ConfigError::Environment { variable, value: value.clone(), why };
            options.set_text(&name, &value).map_err(refuse)?;
        }
        Ok(options)
    }

    /// Parses `text` as the value of the option `name`. An unknown name is ignored.
    pub(super) fn set_text(&mut self, name: &str, text: &str) -> Result<(), String> {
        fn choice<T: FromStr<Err = UnknownChoice>>(text: &str) -> Result<Option<T>, String> {
            text.parse().map(Some).map_err(|error: UnknownChoice| error.to_string())
        }
        let text = text.trim();
        let owned = || Some(text.to_owned());
        match name {
            "name" => self.name = owned(),
            "data_dir" => self.data_dir = Some(PathBuf::from(text)),
            "client_addr" => self.client_addr = owned(),
            "peer_addr" => self.peer_addr = owned(),
            "advertise_client_urls" => self.advertise_client_urls = Some(list(text)),
            "advertise_peer_addr" => self.advertise_peer_addr = owned(),
            "bootstrap" => self.bootstrap = Some(list(text)),
            "join" => self.join = owned(),
            "join_timeout_ms" => self.join_timeout_ms = Some(milliseconds(text)?),
            "join_user_file" => self.join_user_file = Some(PathBuf::from(text)),
            "zone" => self.zone = owned(),
            "site" => self.site = owned(),
            "profile" => self.profile = choice(text)?,
            "quota_bytes" => {
                let number = text.parse().map_err(|_error| "it is a whole number of bytes")?;
                self.quota_bytes = Some(number);
            }
            "watch_progress_interval_ms" => {
                self.watch_progress_interval_ms = Some(milliseconds(text)?);
            }
            "archive" => self.archive = owned(),
            "archive_interval_ms" => self.archive_interval_ms = Some(milliseconds(text)?),
            "permit_ttl_ms" => self.permit_ttl_ms = Some(milliseconds(text)?),
            "archive_drills" => self.archive_drills = owned(),
            "archive_key_file" => self.archive_key_file = Some(PathBuf::from(text)),
            "archive_ack" => self.archive_ack = owned(),
            "standby_of" => self.standby_of = owned(),
            "standby_cluster" => self.standby_cluster = owned(),
            "witness" => self.witness = Some(list(text)),
            "witness_user_file" => self.witness_user_file = Some(PathBuf::from(text)),
            "failover" => self.failover = owned(),
            "switchover_drills" => self.switchover_drills = owned(),
            "archive_days" => self.archive_days = Some(days(text)?),
            "archive_daily_days" => self.archive_daily_days = Some(days(text)?),
            "archive_log_bytes" => {
                let number = text.parse().map_err(|_error| "it is a whole number of bytes")?;
                self.archive_log_bytes = Some(number);
            }
            "log" => self.log = owned(),
            "log_format" => self.log_format = choice(text)?,
            "audit_log" => self.audit_log = owned(),
            "audit_detail" => self.audit_detail = choice(text)?,
            "runtime" => self.runtime = choice(text)?,
            "protection" => self.protection = Some(list(text)),
            _ => {
                self.security.set_text(name, text)?;
                self.reliability.set_text(name, text)?;
            }
        }
        Ok(())
    }
}

/// Normalizes the spelling of a choice: `LAN` becomes `lan`, and `multi-thread` `multi_thread`.
pub(super) fn word(text: &str) -> String {
    text.trim().to_ascii_lowercase().replace('-', "_")
}

pub(super) fn milliseconds(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_error| "it is a whole number of milliseconds")
}

fn days(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_error| "it is a whole number of days")
}

/// Splits a comma-separated list.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// A value that is not among the choices of its option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it is one of {}", choices.join(", "))]
pub struct UnknownChoice {
    /// The choices of the option.
    pub choices: &'static [&'static str],
}

/// The network distance between the nodes; it determines the initial timings of a new cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Profile {
    /// One site: heartbeats every 50 ms, a leader lease of 300 ms.
    #[default]
    Lan,
    /// Several sites: heartbeats every 250 ms, a leader lease of 1,500 ms.
    Wan,
}

impl Profile {
    /// The valid values.
    pub const CHOICES: [&'static str; 2] = ["lan", "wan"];
}

impl FromStr for Profile {
    type Err = UnknownChoice;

    fn from_str(text: &str) -> Result<Self, UnknownChoice> {
        match word(text).as_str() {
            "lan" => Ok(Self::Lan),
            "wan" => Ok(Self::Wan),
            _ => Err(UnknownChoice { choices: &Self::CHOICES }),
        }
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For human readers.
    #[default]
    Text,
    /// One JSON object for each line, for log collectors.
    Json,
}

impl LogFormat {
    /// The valid values.
    pub const CHOICES: [&'static str; 2] = ["text", "json"];
}

impl FromStr for LogFormat {
    type Err = UnknownChoice;

    fn from_str(text: &str) -> Result<Self, UnknownChoice> {
        match word(text).as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(UnknownChoice { choices: &Self::CHOICES }),
        }
    }
}

/// What the audit log contains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AuditDetail {
    /// Logins, changes of permissions, administration, and everything that was refused.
    #[default]
    Administration,
    /// These, and all writes with their keys.
    Writes,
}

impl AuditDetail {
    /// The valid values.
    pub const CHOICES: [&'static str; 2] = ["administration", "writes"];
}

impl FromStr for AuditDetail {
    type Err = UnknownChoice;

    fn from_str(text: &str) -> Result<Self, UnknownChoice> {
        match word(text).as_str() {
            "administration" => Ok(Self::Administration),
            "writes" => Ok(Self::Writes),
            _ => Err(UnknownChoice { choices: &Self::CHOICES }),
        }
    }
}

/// The tokio scheduler that runs a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RuntimeKind {
    /// One thread for everything except disk I/O. Best on small machines, because requests that
    /// wait at the same time are processed in one batch.
    #[default]
    CurrentThread,
    /// One worker thread for each core, with tokio's LIFO slot disabled: the slot would wake
    /// consensus for each request separately, which halves throughput.
    MultiThread,
}

impl RuntimeKind {
    /// The valid values.
    pub const CHOICES: [&'static str; 2] = ["current_thread", "multi_thread"];
}

impl FromStr for RuntimeKind {
    type Err = UnknownChoice;

    fn from_str(text: &str) -> Result<Self, UnknownChoice> {
        match word(text).as_str() {
            "current_thread" => Ok(Self::CurrentThread),
            "multi_thread" => Ok(Self::MultiThread),
            _ => Err(UnknownChoice { choices: &Self::CHOICES }),
        }
    }
}
