//! Turns the mapped flags into options, with etcd's defaults.
//!
//! Values are passed on unchecked where `Config::resolve` checks them.

use std::path::PathBuf;

use mainstay_node::{CertAuth, EtcdData, LogFormat, Options, Profile, SecurityOptions, TlsOptions};
use mainstay_world::whole_ms;

use super::{gateway, members, settings::Settings, value};
use crate::exit::UsageError;

/// etcd's defaults.
const NAME_DEFAULT: &str = "default";
const CLIENT_URL_DEFAULT: &str = "http://localhost:2379";
const ELECTION_TIMEOUT_MS_DEFAULT: i128 = 1_000;
const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;
const REVISION_COMPACTION_INTERVAL_MS: u64 = 5 * 60 * 1_000;
const TOKEN_TTL_SECONDS_DEFAULT: i128 = 300;

/// The lowest values that a node accepts. etcd accepts lower ones, and raises the second itself.
const QUOTA_BYTES_MIN: u64 = 16 * 1024 * 1024;
const WATCH_PROGRESS_INTERVAL_MS_MIN: u64 = 100;

/// The quota for a negative `quota-backend-bytes`, with which etcd has none.
const QUOTA_BYTES_UNLIMITED: u64 = 1 << 50;

/// What etcd's settings mean for a node.
#[derive(Debug)]
pub(super) struct Translation {
    /// What was set, and what says which node this is. Mainstay's own options cannot override it.
    pub(super) given: Options,
    /// etcd's other defaults.
    pub(super) defaults: Options,
    /// The peer URLs in `initial-cluster`.
    pub(super) peer_urls: Vec<String>,
}

/// Takes every mapped flag out of `settings`.
pub(super) fn translate(
    settings: &mut Settings,
    is_from_file: bool,
    warnings: &mut Vec<String>,
) -> Result<Translation, UsageError> {
    let name = settings.take_text("name").map(|name| name.trim().to_owned());
    let name = name.unwrap_or_else(|| NAME_DEFAULT.to_owned());
    let data_dir = settings.take_text("data-dir").unwrap_or_else(|| format!("{name}.etcd"));
    let election_timeout_ms = settings.take_number("election-timeout");
    let progress_interval = settings.take_duration("watch-progress-notify-interval");
    let mut given = Options {
        data_dir: Some(data_dir.into()),
        etcd_wal_dir: settings.take_text("wal-dir").map(PathBuf::from),
        force_new_cluster: settings.take_bool("force-new-cluster").then_some(true),
        profile: election_timeout_ms
            .map(|ms| if ms > ELECTION_TIMEOUT_MS_DEFAULT { Profile::Wan } else { Profile::Lan }),
        quota_bytes: settings.take_number("quota-backend-bytes").and_then(quota_bytes),
        watch_progress_interval_ms: progress_interval
            .filter(|interval| !interval.is_zero())
            .map(|interval| whole_ms(interval).max(WATCH_PROGRESS_INTERVAL_MS_MIN)),
        log: log_level(settings)?,
        log_format: log_format(settings)?,
        security: security(settings, warnings),
        ..Options::default()
    };
    compaction(settings, &mut given, warnings);
    given.store.request_bytes_max = positive(settings.take_number("max-request-bytes"));
    given.store.txn_operations_max = positive(settings.take_number("max-txn-ops"));
    client_urls(settings, is_from_file, &mut given)?;
    gateway::translate(settings, is_from_file, &mut given, warnings);
    let peer_urls = members::translate(settings, &name, &mut given, warnings)?;
    given.name = Some(name);

    let mut defaults = Options {
        etcd_data: Some(EtcdData::Convert),
        quota_bytes: Some(QUOTA_BYTES_DEFAULT),
        revision_compaction_interval_ms: Some(REVISION_COMPACTION_INTERVAL_MS),
        log_format: Some(LogFormat::Json),
        ..Options::default()
    };
    defaults.security.auth_token = Some(auth_token(None, None));
    Ok(Translation { given, defaults, peer_urls })
}

fn positive(number: Option<i128>) -> Option<u64> {
    number.and_then(|number| u64::try_from(number).ok()).filter(|number| *number > 0)
}

fn quota_bytes(given: i128) -> Option<u64> {
    match u64::try_from(given) {
        Ok(0) => None,
        Ok(bytes) => Some(bytes.max(QUOTA_BYTES_MIN)),
        Err(_negative) => Some(QUOTA_BYTES_UNLIMITED),
    }
}

/// In the mode `revision`, etcd takes the nanoseconds of a duration for a number of revisions.
fn compaction(settings: &mut Settings, options: &mut Options, warnings: &mut Vec<String>) {
    let mode = settings.take_text("auto-compaction-mode");
    let mut retention = settings.take_text("auto-compaction-retention");
    if mode.as_deref().map(str::trim) == Some("revision")
        && let Some(text) = &mut retention
        && text.trim() != "0"
        && let Some(time) = value::duration(text.trim())
    {
        let revisions = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        warnings.push(format!(
            "as in etcd, auto-compaction-retention {text} counts as {revisions} in the mode \
             revision; write a number of revisions, or use the mode periodic"
        ));
        *text = revisions.to_string();
    }
    options.store.auto_compaction_mode = mode;
    options.store.auto_compaction_retention = retention;
}

fn log_level(settings: &mut Settings) -> Result<Option<String>, UsageError> {
    let level = settings.take_text("log-level").map(|level| level.trim().to_ascii_lowercase());
    if settings.take_bool("debug") {
        return Ok(Some("debug".to_owned()));
    }
    match level.as_deref() {
        None | Some("debug" | "info" | "warn" | "warning" | "error") => Ok(level),
        Some("dpanic" | "panic" | "fatal") => Ok(Some("error".to_owned())),
        Some(other) => Err(UsageError(format!(
            "log-level cannot be {other:?}: it is debug, info, warn, error, panic or fatal"
        ))),
    }
}

fn log_format(settings: &mut Settings) -> Result<Option<LogFormat>, UsageError> {
    match settings.take_text("log-format").as_deref() {
        None => Ok(None),
        Some("json") => Ok(Some(LogFormat::Json)),
        Some("console") => Ok(Some(LogFormat::Text)),
        Some(other) => {
            Err(UsageError(format!("log-format cannot be {other:?}: it is json or console")))
        }
    }
}

fn client_urls(
    settings: &mut Settings,
    is_from_file: bool,
    options: &mut Options,
) -> Result<(), UsageError> {
    let mut urls = |name| Some(settings.take_list(name)?.into_iter().map(with_slashes).collect());
    let listen: Option<Vec<_>> = urls("listen-client-urls");
    let advertised = urls("advertise-client-urls");
    if listen.is_some() && advertised.is_none() && !is_from_file {
        let why = "as in etcd, --listen-client-urls needs --advertise-client-urls, which says \
                   where clients find this member";
        return Err(UsageError(why.to_owned()));
    }
    let default = || vec![CLIENT_URL_DEFAULT.to_owned()];
    options.advertise_client_urls = Some(advertised.unwrap_or_else(default));
    options.listen.listen_client_urls = Some(listen.unwrap_or_else(default));
    options.listen.listen_client_http_urls = urls("listen-client-http-urls");
    options.listen.listen_metrics_urls = urls("listen-metrics-urls");
    Ok(())
}

/// etcd also accepts `unix:PATH`.
fn with_slashes(url: String) -> String {
    match url.split_once(':') {
        Some((scheme @ ("unix" | "unixs"), path)) if !path.starts_with("//") => {
            format!("{scheme}://{path}")
        }
        _ => url,
    }
}

fn security(settings: &mut Settings, warnings: &mut Vec<String>) -> SecurityOptions {
    settings.take("peer-skip-client-san-verification");
    let client = tls(settings, "", "client-crl-file");
    let (token, ttl) = (settings.take_text("auth-token"), settings.take_number("auth-token-ttl"));
    SecurityOptions {
        host_whitelist: settings.take_list("host-whitelist"),
        cors_origins: cors_origins(settings, warnings),
        auth_token: (token.is_some() || ttl.is_some()).then(|| auth_token(token.as_deref(), ttl)),
        client_cert_login: client.trusted_ca_file.as_ref().map(|_file| client.cert_auth.is_some()),
        client,
        peer: tls(settings, "peer-", "peer-crl-file"),
        peer_client_cert_file: settings.take_text("peer-client-cert-file").map(PathBuf::from),
        peer_client_key_file: settings.take_text("peer-client-key-file").map(PathBuf::from),
        peer_cert_allowed_cn: settings.take_list("peer-cert-allowed-cn"),
        peer_cert_allowed_hostname: settings.take_list("peer-cert-allowed-hostname"),
        tls_min_version: settings.take_text("tls-min-version"),
        tls_max_version: settings.take_text("tls-max-version"),
        cipher_suites: settings.take_list("cipher-suites"),
        ..SecurityOptions::default()
    }
}

/// The options of the listeners whose flags begin with `prefix`. `client-cert-auth=false` sets
/// nothing: etcd demands certificates whenever it has an authority, and so does the default.
fn tls(settings: &mut Settings, prefix: &str, crl_flag: &str) -> TlsOptions {
    let demands_certificates = settings.take_bool(&format!("{prefix}client-cert-auth"));
    let mut file = |name: &str| settings.take_text(name).map(PathBuf::from);
    TlsOptions {
        mode: None,
        cert_file: file(&format!("{prefix}cert-file")),
        key_file: file(&format!("{prefix}key-file")),
        trusted_ca_file: file(&format!("{prefix}trusted-ca-file")),
        cert_auth: demands_certificates.then_some(CertAuth::True),
        crl_file: file(crl_flag),
    }
}

/// In etcd, `auth-token-ttl` counts for simple tokens only; a JWT has its own `ttl`. The default of
/// both is five minutes.
fn auth_token(token: Option<&str>, ttl_seconds: Option<i128>) -> String {
    let token = token.unwrap_or("simple").trim();
    if token.split(',').any(|pair| pair.trim().starts_with("ttl=")) {
        return token.to_owned();
    }
    let ttl_seconds = ttl_seconds.filter(|seconds| *seconds != 0 && !token.starts_with("jwt"));
    format!("{token},ttl={}s", ttl_seconds.unwrap_or(TOKEN_TTL_SECONDS_DEFAULT))
}

/// The origins of `cors`, without `*`: etcd's default would let every web page read and write.
fn cors_origins(settings: &mut Settings, warnings: &mut Vec<String>) -> Option<Vec<String>> {
    let (wildcards, origins): (Vec<_>, Vec<_>) =
        settings.take_list("cors")?.into_iter().partition(|origin| origin.contains('*'));
    if !wildcards.is_empty() {
        let wildcards = wildcards.join(", ");
        warnings.push(format!("cors admits no web page by {wildcards}; list the origins"));
    }
    (!origins.is_empty()).then_some(origins)
}
