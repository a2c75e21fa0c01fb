//! `mainstay serve`: runs one node until a signal stops it.
//!
//! The node itself and its options are `mainstay_node`. This module starts the log and handles
//! signals: SIGINT and SIGTERM shut the node down in good order, and a second signal ends the
//! process immediately. SIGHUP reloads files.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process,
};

use anyhow::Context;
use clap::Args;
use mainstay_node::{AUDIT_TARGET, Config, ConfigError, ExitReason, OptionFlags, Options};
use mainstay_tools::process::{survive_file_size_limits, use_small_pages};
use mainstay_world::{raise_open_files_limit, spawn};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    etcd_flags,
    exit::{Exit, UsageError},
    log, node_variables,
    output::stdio::{self, note},
    process_tree::own_program,
    signals::Signals,
};

#[derive(Debug, Args)]
#[command(after_help = "Each option is also a key of the file (data_dir for --data-dir) and a \
    variable (MAINSTAY_DATA_DIR).\nA flag wins over the variable, the variable over the file.")]
pub(crate) struct ServeArguments {
    /// A TOML file with options
    #[arg(long, env = "MAINSTAY_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// The file of faults of the `mainstay dev` that has started this node
    #[arg(long, hide = true, value_name = "FILE")]
    injected_faults: Option<PathBuf>,
    #[command(flatten)]
    options: OptionFlags,
}

pub(crate) fn run(arguments: ServeArguments) -> anyhow::Result<Exit> {
    let environment: Vec<_> = std::env::vars_os().collect();
    let mut config = resolve(arguments, environment.iter().cloned()).map_err(UsageError::of)?;
    config.warnings.extend(etcd_flags::unread_variables(&environment));
    run_node(config)
}

/// Starts the log, and runs the node until it ends.
pub(crate) fn run_node(config: Config) -> anyhow::Result<Exit> {
    let config = Config { program: own_program().ok(), ..config };
    log::start(&config)?;
    let unknown = node_variables::unread(std::env::vars_os());
    if !unknown.is_empty() {
        tracing::info!("ignored {}: a node has no such option", unknown.join(", "));
    }
    use_small_pages();
    survive_file_size_limits();
    allow_open_files();
    let runtime = mainstay_node::runtime(config.runtime).context("start the event loop")?;
    let reason = mainstay_tools::process::block_on(&runtime, async {
        let shutdown = shutdown()?;
        reload_at_hangup()?;
        anyhow::Ok(mainstay_node::run(config, shutdown).await?)
    })?;
    match reason {
        ExitReason::Requested => Ok(Exit::Done),
        ExitReason::Removed => {
            note(
                "the cluster removed this node; its data directory is of no use any more, and with an \
                 empty one and --join it can join again as a new node; with both --bootstrap and \
                 --join, starting it again is enough",
            );
            Ok(Exit::Done)
        }
        ExitReason::StorageFailed { why } => {
            note(&format!(
                "error: the storage failed: {why}; keep its data directory, and start this node again"
            ));
            Ok(Exit::StorageFailed)
        }
    }
}

fn resolve(
    arguments: ServeArguments,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Config, ConfigError> {
    let config = configuration(arguments.options.into(), arguments.config.as_deref(), variables)?;
    Ok(Config { injected_faults: arguments.injected_faults, ..config })
}

/// Merges the three sources of options.
pub(crate) fn configuration(
    flags: Options,
    file: Option<&Path>,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Config, ConfigError> {
    let file = file.map(Options::from_file).transpose()?.unwrap_or_default();
    let variables: Vec<_> = variables.collect();
    let environment = Options::from_environment(node_variables::as_text(&variables))?;
    node_variables::check_empty_flags(&flags)?;
    let config = Config::resolve(flags, environment, file)?;
    config.check_certificates_are_demanded()?;
    config.check_peer_certificate_is_used()?;
    node_variables::check_empty(&config, &variables)?;
    node_variables::check_tls_of_etcd(&config, &variables)?;
    Ok(config)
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
    let mut signals = Signals::stopping()?;
    Ok(async move {
        signals.next().await;
        spawn(async move {
            signals.next().await;
            note("told twice to stop: ending at once");
            stdio::finish();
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
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("mainstay.toml");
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
    fn an_invalid_file_is_reported_with_line_and_key() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("mainstay.toml");
        std::fs::write(&file, "name = \"n1\"\nnmae = \"n2\"\n").expect("written");
        let arguments = parse(&["--config", file.to_str().expect("text")]);
        let error = resolve(arguments, variables(&[])).expect_err("an unknown key").to_string();
        assert!(error.contains("line 2") && error.contains("nmae"), "{error}");
    }

    #[test]
    fn a_plain_listener_for_other_machines_is_refused_where_certificates_are_demanded() {
        let with = |urls: &str, mode: &str| {
            let tls = ["--cert-file", "a", "--key-file", "b", "--trusted-ca-file", "c"];
            let arguments = parse(&[&tls[..], &["--listen-client-urls", urls]].concat());
            resolve(arguments, variables(&[("MAINSTAY_TLS_MODE", mode)])).map(drop)
        };
        let open = "https://10.0.0.1:2379,http://10.0.0.1:2378";
        assert!(with(open, "").expect_err("is open").to_string().contains("without the client"));
        with(open, "allow").expect("is chosen by name");
        with("https://10.0.0.1:2379,http://127.0.0.1:2379", "").expect("is local");
    }

    #[test]
    fn lists_are_written_with_commas() {
        let arguments = parse(&["--name", "n1", "--bootstrap", "n1=a:1,n2=b:2"]);
        let options = Options::from(arguments.options);
        assert_eq!(options.bootstrap, Some(vec!["n1=a:1".to_owned(), "n2=b:2".to_owned()]));
    }
}
