//! The command line: the commands, and which of the shared flags each of them takes.
//!
//! Every flag can also be set by an environment variable, `MAINSTAY_` and the flag's name in
//! capitals. The flag takes precedence, see `arguments/environment.rs`.

mod environment;
mod help;
pub(crate) mod near_misses;

use std::{any::TypeId, path::PathBuf};

use clap::{
    ArgMatches, CommandFactory as _, Parser, Subcommand,
    builder::{PathBufValueParser, TypedValueParser as _},
    error::{ContextKind, ContextValue, ErrorKind},
    parser::ValueSource,
};
use mainstay_node::Options;

use crate::{
    commands::{auth, cluster, completion, config, data, dev, etcd, man, recovery, serve},
    flags::cluster::ClusterArguments,
    output::Output,
};

/// The version, followed by the commit of the build if it is known.
pub(crate) const VERSION: &str = if env!("MAINSTAY_COMMIT").is_empty() {
    env!("CARGO_PKG_VERSION")
} else {
    concat!(env!("CARGO_PKG_VERSION"), " (", env!("MAINSTAY_COMMIT"), ")")
};

/// Mainstay is a Raft-replicated store for keys, leases, locks, watches and transactions.
#[derive(Debug, Parser)]
#[command(name = "mainstay", version = VERSION, max_term_width = 100)]
#[command(after_help = "Begin with `mainstay dev`. `mainstay COMMAND --help` has flags and \
    examples.\nMost flags are also environment variables: --data-dir is MAINSTAY_DATA_DIR.\nExit codes: 0 done, 1 failed with no effect, 2 usage, 3 no such key or \
    failed compare,\n4 unavailable, 5 outcome unknown, 74 storage failed.")]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) cluster: ClusterArguments,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a local cluster for development and testing
    Dev(dev::local_cluster::DevArguments),
    /// Run one node
    Serve(Box<serve::ServeArguments>),
    /// Run one node with etcd's flags, environment variables or configuration file
    Etcd(etcd::EtcdArguments),
    /// Check whether Mainstay can replace the etcd member that runs on this machine
    CheckEtcd(etcd::check::CheckEtcdArguments),
    /// Convert the data directory of a stopped node back to etcd's format
    RevertEtcd(etcd::revert::RevertEtcdArguments),
    /// Read a key, or all keys with a prefix
    Get(data::get::GetArguments),
    /// Write a key
    Put(data::put::PutArguments),
    /// Delete a key, or all keys with a prefix
    Del(data::del::DelArguments),
    /// Execute a transaction
    Txn(data::txn::TxnArguments),
    /// Print the changes of a key, or of all keys with a prefix
    Watch(data::watch::WatchArguments),
    /// Show a key's lease and watchers, and who changed a key or prefix and when
    Explain(data::explain::ExplainArguments),
    /// Run a command while holding a lock
    Lock(data::lock::LockArguments),
    /// Run a command after winning an election, or watch who wins it
    Elect(data::lock::ElectArguments),
    /// Grant, renew, show and revoke leases
    Lease(data::lease::LeaseArguments),
    /// Remove old versions of keys, up to a revision
    Compact(data::compact::CompactArguments),
    /// Make the cluster read-only, or accept writes again
    ReadOnly(cluster::read_only::ReadOnlyArguments),
    /// Show the state of the cluster and its members
    Status(cluster::status::StatusArguments),
    /// Show which keys take the space, and which clients make the load
    Top(cluster::top::TopArguments),
    /// Show or change the cluster's settings, such as its quota
    Settings(cluster::settings::SettingsArguments),
    /// List, add, promote and remove members
    Member(cluster::member::MemberArguments),
    /// Enable or disable authentication
    Auth(auth::enable::AuthArguments),
    /// Add, change and list users
    User(auth::user::UserArguments),
    /// Add, change, limit and list roles
    Role(auth::role::RoleArguments),
    /// Transfer leadership to another node
    Leader(cluster::leader::LeaderArguments),
    /// Show which peers the failure detector considers alive, and why the leader changed
    Detector(cluster::detector::DetectorArguments),
    /// List rejected requests, filtered by time and user
    Refusals(cluster::refusals::RefusalsArguments),
    /// List the automatic repairs of damaged data on each member
    Repairs(cluster::repairs::RepairsArguments),
    /// Check the health of every endpoint
    Health(cluster::health::HealthArguments),
    /// Show uptime, error budgets, circuit breakers and alerts, or reset a breaker
    Reliability(cluster::reliability::ReliabilityArguments),
    /// Show or change the rate limits and other overload protection
    Protection(cluster::protection::ProtectionArguments),
    /// Diagnose a cluster or a data directory, and recommend actions
    Doctor(cluster::doctor::DoctorArguments),
    /// Continuously test linearizability, watches, leases and locks on every node
    Canary(cluster::canary::CanaryArguments),
    /// Check every member's memory and files for corruption
    Scrub(cluster::scrub::ScrubArguments),
    /// Create a new cluster from a surviving node's data after the quorum is lost for good
    Recover(recovery::recover::RecoverArguments),
    /// Print acknowledged writes that the cluster has lost but one member still has
    LostWrites(recovery::lost_writes::LostWritesArguments),
    /// Inspect, verify and test the archive, the cluster's continuous backup
    Backup(recovery::backup::BackupArguments),
    /// Manage disaster recovery between two sites: status, switchover, failover and failback
    Dr(recovery::dr::DrArguments),
    /// Save the whole store to a snapshot file, or verify such a file
    Snapshot(recovery::snapshot::SnapshotArguments),
    /// Create a new cluster from the archive or a snapshot file
    Restore(recovery::restore::RestoreArguments),
    /// Restore the keys under a prefix to their earlier values in a running cluster
    RestoreKeys(recovery::restore_keys::RestoreKeysArguments),
    /// Import the keys and leases of a running etcd into an empty cluster
    ImportEtcd(recovery::import_etcd::ImportEtcdArguments),
    /// Issue, list and revoke certificates for TLS
    Tls(auth::tls::TlsArguments),
    /// Put load on a cluster and measure it
    Bench(dev::bench::BenchArguments),
    /// Generate a cluster's configuration and certificates, or check a node's options
    Config(config::ConfigArguments),
    /// Print a shell completion script
    Completion(completion::CompletionArguments),
    /// Write the manual pages
    #[command(hide = true)]
    Man(man::ManArguments),
    /// Read the archive for a job of a node
    #[command(hide = true)]
    ReadArchive,
}

/// The flags that only commands with a cluster have.
const OF_A_CLUSTER: &[&str] =
    &["endpoints", "output", "timeout", "user", "cacert", "cert", "private_key"];

/// The flags for client commands that some commands do not support, by command name.
const FOREIGN_FLAGS: [(&str, &[&str]); 12] = [
    ("dev", &["endpoints", "output", "timeout", "cacert", "cert", "private_key"]),
    ("serve", OF_A_CLUSTER),
    ("etcd", OF_A_CLUSTER),
    ("check-etcd", &["endpoints", "timeout", "user"]),
    ("revert-etcd", &["endpoints", "timeout", "user", "cacert", "cert", "private_key"]),
    ("completion", OF_A_CLUSTER),
    ("config", OF_A_CLUSTER),
    ("man", OF_A_CLUSTER),
    ("tls", &["endpoints", "timeout", "user", "cacert", "cert", "private_key"]),
    ("lost-writes", OF_A_CLUSTER),
    ("recover", &["endpoints", "timeout", "user"]),
    ("restore", &["endpoints", "timeout", "user"]),
];

/// The parser for the whole command line. Environment variables that do not apply to the arguments
/// of this process are ignored.
pub(crate) fn command_line() -> clap::Command {
    environment::with_applicable_variables(all_arguments(), &words())
}

/// The parser with all commands. Help and completion omit the flags that a command refuses.
fn all_arguments() -> clap::Command {
    let mut all = help::with_groups_and_examples(with_checked_paths(Arguments::command()));
    for (name, flags) in FOREIGN_FLAGS {
        let hidden: Vec<_> = all
            .get_arguments()
            .filter(|argument| flags.contains(&argument.get_id().as_str()))
            .map(|argument| argument.clone().hide(true))
            .collect();
        all = all.mut_subcommand(name, |command| command.args(hidden));
    }
    all
}

/// The commands for which the file `-` is standard input or output.
const WITH_STANDARD_STREAM: [&str; 2] = ["txn", "save"];

/// Refuses paths such as `~/data`, which only a shell expands, and `-` where it is no stream: the
/// program would create a file of that literal name.
fn with_checked_paths(command: clap::Command) -> clap::Command {
    let takes_stream = WITH_STANDARD_STREAM.contains(&command.get_name());
    let check = move |path: PathBuf| {
        if path.as_os_str() == "-" && !takes_stream {
            return Err("this command needs a real file; write ./- for one of that name");
        }
        Options::check_path(&path).map(|()| path)
    };
    command
        .mut_args(|argument| {
            if argument.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
                argument.value_parser(PathBufValueParser::new().try_map(check))
            } else {
                argument
            }
        })
        .mut_subcommands(with_checked_paths)
}

/// The environment variable that caused `error`, if the value or flag did not come from the command
/// line itself. `is_set` says whether a variable of this name is set.
pub(crate) fn variable_behind(
    error: &clap::Error,
    words: &[String],
    is_set: impl Fn(&str) -> bool,
) -> Option<String> {
    let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let flag = argument.split([' ', '=']).next().filter(|flag| flag.starts_with("--"))?;
    let given = |word: &String| word.split('=').next() == Some(flag);
    let variable = format!("MAINSTAY_{}", flag[2..].replace('-', "_").to_uppercase());
    (is_set(&variable) && !words.iter().any(given)).then_some(variable)
}

impl Command {
    /// Whether the command may have changed the cluster, so that an error after it, such as a
    /// failure to print the result, must not be reported as "no effect".
    pub(crate) const fn changes_something(&self) -> bool {
        match self {
            Self::Put(_)
            | Self::Del(_)
            | Self::Txn(_)
            | Self::Compact(_)
            | Self::Leader(_)
            | Self::RevertEtcd(_)
            | Self::ImportEtcd(_) => true,
            Self::Settings(settings) => settings.changes_something(),
            Self::Lease(lease) => lease.changes_something(),
            Self::RestoreKeys(restore) => restore.changes_something(),
            Self::Dr(dr) => dr.changes_something(),
            Self::Backup(backup) => backup.changes_something(),
            Self::ReadOnly(read_only) => read_only.changes_something(),
            Self::Member(member) => member.changes_something(),
            Self::Auth(auth) => auth.changes_something(),
            Self::User(user) => user.changes_something(),
            Self::Role(role) => role.changes_something(),
            Self::Reliability(reliability) => reliability.changes_something(),
            Self::Protection(protection) => protection.changes_something(),
            Self::Dev(_)
            | Self::Serve(_)
            | Self::Etcd(_)
            | Self::CheckEtcd(_)
            | Self::Get(_)
            | Self::Watch(_)
            | Self::Explain(_)
            | Self::Lock(_)
            | Self::Elect(_)
            | Self::Status(_)
            | Self::Top(_)
            | Self::Detector(_)
            | Self::Refusals(_)
            | Self::Repairs(_)
            | Self::Health(_)
            | Self::Doctor(_)
            | Self::Canary(_)
            | Self::Scrub(_)
            | Self::Recover(_)
            | Self::LostWrites(_)
            | Self::Restore(_)
            | Self::Snapshot(_)
            | Self::Tls(_)
            | Self::Bench(_)
            | Self::Completion(_)
            | Self::Config(_)
            | Self::ReadArchive
            | Self::Man(_) => false,
        }
    }
}

impl Arguments {
    /// The error for a variable that asks for a dry run or sets a condition, if the command would ignore it
    /// and act.
    pub(crate) fn ignored_guard(&self, matches: &ArgMatches) -> Option<clap::Error> {
        let innermost =
            std::iter::successors(Some(matches), |outer| Some(outer.subcommand()?.1)).last()?;
        let acts = match &self.command {
            Command::Restore(_) | Command::Recover(_) | Command::Bench(_) => true,
            Command::Tls(tls) => tls.changes_files(),
            Command::Config(config) => config.changes_files(),
            other => other.changes_something(),
        };
        let writes_keys = acts
            && matches!(
                self.command,
                Command::Put(_) | Command::Del(_) | Command::Txn(_) | Command::RestoreKeys(_)
            );
        let is_read = |flag: &str| {
            innermost.ids().any(|id| id == flag)
                && innermost.value_source(flag) != Some(ValueSource::DefaultValue)
        };
        let (variable, ..) = [
            ("MAINSTAY_DRY_RUN", "dry_run", acts),
            ("MAINSTAY_IF", "conditions", writes_keys),
            ("MAINSTAY_IF_MATCH", "if_match", writes_keys),
            ("MAINSTAY_IF_LOCK", "if_lock", writes_keys),
            ("MAINSTAY_CREATE", "create", writes_keys),
        ]
        .into_iter()
        .find(|(variable, flag, matters)| *matters && is_on(variable) && !is_read(flag))?;
        let message = format!(
            "this command does not read {variable}, so nothing was done; unset it, and see --help for \
             the flags that the command has"
        );
        Some(command_line().error(ErrorKind::ArgumentConflict, message))
    }

    /// The error for a client flag that was given to a command that does not support it.
    pub(crate) fn misplaced(&self, matches: &ArgMatches) -> Option<clap::Error> {
        let (name, of_command) = matches.subcommand()?;
        let given = |flag: &&&str| of_command.value_source(flag) == Some(ValueSource::CommandLine);
        let (_name, flags) = FOREIGN_FLAGS.iter().find(|(foreign, _flags)| *foreign == name)?;
        let flag = flags.iter().find(given)?;
        let mut all = command_line();
        let long = all.get_arguments().find(|argument| argument.get_id() == *flag)?.get_long()?;
        let message = format!("'{name}' does not connect to a cluster and has no --{long}");
        Some(all.error(ErrorKind::ArgumentConflict, message))
    }
}

/// Whether `variable` has a value that does not switch something off.
fn is_on(variable: &str) -> bool {
    let value = std::env::var(variable).unwrap_or_default().trim().to_ascii_lowercase();
    !["", "0", "false", "no", "off"].contains(&value.as_str())
}

/// The commands that print a table on a terminal. The others print a value or a sentence.
const WITH_TABLES: [&str; 28] = [
    "top",
    "settings",
    "role limit",
    "check-etcd",
    "canary",
    "scrub",
    "status",
    "doctor",
    "health",
    "detector",
    "refusals",
    "repairs",
    "protection",
    "reliability",
    "reliability reset",
    "member list",
    "lease show",
    "user list",
    "user get",
    "role list",
    "role get",
    "backup status",
    "backup list",
    "backup drills",
    "backup lost-writes",
    "backup key list",
    "dr status",
    "dr history",
];

/// The format that replaces `simple` if standard output is a terminal.
pub(crate) fn output_on_a_terminal(matches: &ArgMatches) -> Option<Output> {
    if matches.value_source("output") != Some(ValueSource::DefaultValue) {
        return None;
    }
    WITH_TABLES.contains(&command_path(matches).join(" ").as_str()).then_some(Output::Table)
}

/// The names of the command in `matches` and of its subcommands.
pub(crate) fn command_path(matches: &ArgMatches) -> Vec<&str> {
    let path = std::iter::successors(matches.subcommand(), |(_name, inner)| inner.subcommand());
    path.map(|(name, _matches)| name).collect()
}

/// The command line of this process, beginning with the program's name.
pub(crate) fn words() -> Vec<String> {
    std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect()
}

#[cfg(test)]
mod tests;
