//! `mainstay serve`: runs one node until a signal stops it.
//!
//! The node itself is `mainstay_node`. This module adds the command-line flags for its options,
//! starts the log and handles signals: SIGINT and SIGTERM shut the node down in good order, and a
//! second signal ends the process immediately. SIGHUP reloads files.

mod reliability;
mod security;

use std::{ffi::OsString, path::PathBuf, process};

use anyhow::{Context, bail};
use clap::Args;
use mainstay_node::{
    AUDIT_TARGET, AuditDetail, Config, ConfigError, ExitReason, LogFormat, Options, Profile,
    RuntimeKind,
};
use mainstay_process::{survive_file_size_limits, use_small_pages};
use mainstay_world::{raise_open_files_limit, spawn};
use tokio::signal::unix::{SignalKind, signal};

use self::{reliability::ReliabilityFlags, security::SecurityArguments};
use crate::{
    exit::{Exit, UsageError},
    log,
    process_tree::own_program,
    screen::{self, note},
};

#[derive(Debug, Args)]
#[command(after_help = "Each option is also a key of the file (data_dir for --data-dir) and a \
    variable (MAINSTAY_DATA_DIR).\nA flag wins over the variable, the variable over the file.")]
pub(crate) struct ServeArguments {
    /// A TOML file with options
    #[arg(long, env = "MAINSTAY_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The name that people use for this node [default: node]
    #[arg(long)]
    name: Option<String>,
    /// Where the node keeps its data [default: NAME.mainstay]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Where to listen for clients [default: 127.0.0.1:2379]
    #[arg(long, value_name = "HOST:PORT")]
    client_addr: Option<String>,
    /// Where to listen for peers [default: 127.0.0.1:2380]
    #[arg(long, value_name = "HOST:PORT")]
    peer_addr: Option<String>,
    /// Where clients find this node [default: the client address]
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    advertise_client_urls: Option<Vec<String>>,
    /// Where peers dial this node [default: the peer address]
    #[arg(long, value_name = "HOST:PORT")]
    advertise_peer_addr: Option<String>,
    /// Create a cluster of these nodes; every node gets the same list
    #[arg(long, value_name = "NAME=PEER,...", value_delimiter = ',')]
    bootstrap: Option<Vec<String>>,
    /// Join the cluster of the node that serves clients here; with --bootstrap, only if the cluster
    /// exists already
    #[arg(long, value_name = "URL")]
    join: Option<String>,
    /// How long to go on trying to join [default: 60000]
    #[arg(long, value_name = "MS")]
    join_timeout_ms: Option<u64>,
    /// A file with the user that may add this node, NAME:PASSWORD
    #[arg(long, value_name = "FILE")]
    join_user_file: Option<PathBuf>,
    /// The failure zone of this node
    #[arg(long)]
    zone: Option<String>,
    /// The site of this node
    #[arg(long)]
    site: Option<String>,
    /// First timings of a cluster that this node creates: lan or wan [default: lan]
    #[arg(long)]
    profile: Option<Profile>,
    /// First quota of a cluster that this node creates [default: 8589934592]
    #[arg(long, value_name = "BYTES")]
    quota_bytes: Option<u64>,
    /// How often idle watchers of the etcd API hear how far they are [default: 600000]
    #[arg(long, value_name = "MS")]
    watch_progress_interval_ms: Option<u64>,
    /// Where to archive every change: a folder, or s3://BUCKET/PATH, gs://... or az://...
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// For how many days every point can be restored from the archive [default: 7]
    #[arg(long, value_name = "DAYS")]
    archive_days: Option<u64>,
    /// For how many days the archive keeps one base a day [default: 30]
    #[arg(long, value_name = "DAYS")]
    archive_daily_days: Option<u64>,
    /// How much log to keep while it cannot be archived [default: 4294967296]
    #[arg(long, value_name = "BYTES")]
    archive_log_bytes: Option<u64>,
    /// When to test restores from the archive, in cron's syntax and UTC, or off [default: 0 3 * * *]
    #[arg(long, value_name = "CRON")]
    archive_drills: Option<String>,
    /// Encrypt the archive with the keys in this file, which `mainstay backup key new` makes
    #[arg(long, value_name = "FILE")]
    archive_key_file: Option<PathBuf>,
    /// The time between two segments of the archive, each of which is a request [default: 1000]
    #[arg(long, value_name = "MS")]
    archive_interval_ms: Option<u64>,
    /// When a write is acknowledged: before, bounded or after it is archived [default: before]
    #[arg(long, value_name = "WHEN")]
    archive_ack: Option<String>,
    /// The archive of the primary whose standby a new cluster becomes
    #[arg(long, value_name = "URL")]
    standby_of: Option<String>,
    /// Whose standby, if several clusters use that archive
    #[arg(long, value_name = "ID")]
    standby_cluster: Option<String>,
    /// The URLs of the witness, which decides which site may write
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    witness: Option<Vec<String>>,
    /// A file with NAME:PASSWORD of a user of the witness
    #[arg(long, value_name = "FILE")]
    witness_user_file: Option<PathBuf>,
    /// Whether a standby takes over by itself: off, observe or on [default: observe]
    #[arg(long, value_name = "MODE")]
    failover: Option<String>,
    /// How long the standby waits for a silent primary [default: 10000]
    #[arg(long, value_name = "MS")]
    permit_ttl_ms: Option<u64>,
    /// When to switch over and back, in cron's syntax and UTC [default: off]
    #[arg(long, value_name = "CRON")]
    switchover_drills: Option<String>,
    /// Which log lines to write, as in info,mainstay_node=debug [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// How to write them: text or json [default: text]
    #[arg(long, value_name = "FORM")]
    log_format: Option<LogFormat>,
    /// Where to write who did what: stdout or a file
    #[arg(long, value_name = "FILE")]
    audit_log: Option<String>,
    /// What to write there: administration, or all writes, too [default: administration]
    #[arg(long, value_name = "DETAIL")]
    audit_detail: Option<AuditDetail>,
    /// The scheduler: current_thread or multi_thread [default: current_thread]
    #[arg(long, value_name = "KIND")]
    runtime: Option<RuntimeKind>,
    /// Limits against overload, as in client_rate=1000; see docs/protection.md
    #[arg(long, value_name = "KEY=VALUE,...", value_delimiter = ',')]
    protection: Option<Vec<String>>,
    #[command(flatten)]
    security: SecurityArguments,
    #[command(flatten)]
    reliability: ReliabilityFlags,
}

impl ServeArguments {
    /// Splits the arguments into the path of the configuration file and the options of the flags.
    fn into_options(self) -> (Option<PathBuf>, Options) {
        let options = Options {
            name: self.name,
            data_dir: self.data_dir,
            client_addr: self.client_addr,
            peer_addr: self.peer_addr,
            advertise_client_urls: self.advertise_client_urls,
            advertise_peer_addr: self.advertise_peer_addr,
            bootstrap: self.bootstrap,
            join: self.join,
            join_timeout_ms: self.join_timeout_ms,
            join_user_file: self.join_user_file,
            zone: self.zone,
            site: self.site,
            profile: self.profile,
            quota_bytes: self.quota_bytes,
            watch_progress_interval_ms: self.watch_progress_interval_ms,
            archive: self.archive,
            archive_days: self.archive_days,
            archive_daily_days: self.archive_daily_days,
            archive_log_bytes: self.archive_log_bytes,
            archive_drills: self.archive_drills,
            archive_key_file: self.archive_key_file,
            archive_ack: self.archive_ack,
            standby_of: self.standby_of,
            standby_cluster: self.standby_cluster,
            witness: self.witness,
            witness_user_file: self.witness_user_file,
            failover: self.failover,
            archive_interval_ms: self.archive_interval_ms,
            permit_ttl_ms: self.permit_ttl_ms,
            switchover_drills: self.switchover_drills,
            log: self.log,
            log_format: self.log_format,
            audit_log: self.audit_log,
            audit_detail: self.audit_detail,
            runtime: self.runtime,
            security: self.security.into_options(),
            protection: self.protection,
            reliability: self.reliability.into_options(),
        };
        (self.config, options)
    }
}

pub(crate) fn run(arguments: ServeArguments) -> anyhow::Result<Exit> {
    let config = match resolve(arguments, std::env::vars_os()) {
        Ok(config) => Config { program: own_program().ok(), ..config },
        // The whole chain of causes is printed, because the cause names the line and the key in the
        // file.
        Err(error) => bail!(UsageError(format!("{:#}", anyhow::Error::from(error)))),
    };
    log::start(&config)?;
    use_small_pages();
    survive_file_size_limits();
    allow_open_files();
    let runtime = mainstay_node::runtime(config.runtime).context("start the event loop")?;
    let reason = mainstay_process::block_on(&runtime, async {
        let shutdown = shutdown()?;
        reload_at_hangup()?;
        anyhow::Ok(mainstay_node::run(config, shutdown).await?)
    })?;
    match reason {
        ExitReason::Requested => Ok(Exit::Done),
        ExitReason::Removed => {
            note(
                "the cluster removed this node; its data folder is of no use any more, and with an \
                 empty one and --join it can join again as a new node; with both --bootstrap and \
                 --join, starting it again is enough",
            );
            Ok(Exit::Done)
        }
        ExitReason::StorageFailed { why } => {
            note(&format!(
                "error: the storage failed: {why}; acknowledged writes are safe on the other nodes, start this one again"
            ));
            Ok(Exit::StorageFailed)
        }
    }
}

fn resolve(
    arguments: ServeArguments,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Config, ConfigError> {
    let (file, flags) = arguments.into_options();
    let file = match file {
        Some(path) => Options::from_file(&path)?,
        None => Options::default(),
    };
    // Variables that are not valid UTF-8 belong to other programs and are ignored.
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    Config::resolve(flags, Options::from_environment(variables.filter_map(text))?, file)
}

/// A lower limit for open files than this may be too few for the clients of a small cluster.
const OPEN_FILES_FEW: u64 = 4096;

/// Raises the limit for open files, which also limits the number of connections, as far as
/// possible.
fn allow_open_files() {
    let limit = raise_open_files_limit();
    if limit < OPEN_FILES_FEW {
        tracing::warn!(
            limit,
            "this process may have few files open, so few clients can connect; raise the hard limit \
             (LimitNOFILE of systemd, ulimit -Hn)"
        );
    }
}

/// Makes SIGHUP reload files instead of ending the process.
fn reload_at_hangup() -> anyhow::Result<()> {
    let mut hangup = signal(SignalKind::hangup()).context("listen for SIGHUP")?;
    spawn(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("SIGHUP: the audit log is reopened, and certificates are read again");
            // Writing a line reopens a file that was moved.
            tracing::info!(target: AUDIT_TARGET, "SIGHUP");
            mainstay_tls::reload_now();
        }
    });
    Ok(())
}

/// Returns a future that completes at the first SIGINT or SIGTERM.
fn shutdown() -> anyhow::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        spawn(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            note("told twice to stop: ending at once");
            screen::finish();
            process::exit(i32::from(Exit::Failed.code()));
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Program {
        #[command(flatten)]
        serve: ServeArguments,
    }

    fn parse(words: &[&str]) -> ServeArguments {
        let words = ["serve"].iter().chain(words);
        Program::try_parse_from(words).expect("parses").serve
    }

    fn variables(pairs: &[(&str, &str)]) -> impl Iterator<Item = (OsString, OsString)> {
        let owned: Vec<_> =
            pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        owned.into_iter()
    }

    #[test]
    fn flags_override_the_environment_which_overrides_the_file() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("mainstay.toml");
        let text = "name = \"of-file\"\nzone = \"of-file\"\nsite = \"of-file\"\n";
        std::fs::write(&file, text).expect("written");
        let path = file.to_str().expect("text");
        let environment = variables(&[("MAINSTAY_ZONE", "of-env"), ("MAINSTAY_NAME", "of-env")]);
        let arguments = parse(&["--config", path, "--name", "of-flag"]);
        let config = resolve(arguments, environment).expect("resolves");
        assert_eq!(
            (config.name.as_str(), config.zone.as_str(), config.site.as_str()),
            ("of-flag", "of-env", "of-file")
        );
    }

    #[test]
    fn every_option_of_a_node_has_a_flag() {
        let command = <Program as clap::CommandFactory>::command();
        for name in Options::NAMES {
            let flag = name.replace('_', "-");
            let known = command.get_arguments().any(|known| known.get_long() == Some(&flag));
            assert!(known, "there is no --{flag}");
        }
    }

    #[test]
    fn an_invalid_file_is_reported_with_line_and_key() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("mainstay.toml");
        std::fs::write(&file, "name = \"n1\"\nnmae = \"n2\"\n").expect("written");
        let arguments = parse(&["--config", file.to_str().expect("text")]);
        let error = resolve(arguments, variables(&[])).expect_err("an unknown key").to_string();
        assert!(error.contains("line 2") && error.contains("nmae"), "{error}");
    }

    #[test]
    fn lists_are_written_with_commas() {
        let arguments = parse(&["--name", "n1", "--bootstrap", "n1=a:1,n2=b:2"]);
        let (_file, options) = arguments.into_options();
        assert_eq!(options.bootstrap, Some(vec!["n1=a:1".to_owned(), "n2=b:2".to_owned()]));
    }
}
