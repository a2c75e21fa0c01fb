//! The command-line program `mainstay`: runs nodes and development clusters, and contains the
//! client commands.
//!
//! This crate parses arguments, calls other crates and prints results. The node is implemented in
//! `mainstay_node`, and the client in `mainstay_client`. Each command is one file. All errors end
//! up here: they are printed once with their whole chain of causes, and determine the exit code,
//! which says whether the request took effect (`exit.rs`).
//!
//! It is a library so that tests can build the program under another name. [`main`] is its only
//! public item.
//!
//! Start reading at `arguments.rs`, then at any command. `dispatch` runs the chosen one of
//! `commands`; `flags` has the arguments that they share, and `output` prints for them.
//! `etcd_flags` translates the command line of etcd.

mod arguments;
mod commands;
mod dispatch;
mod etcd_flags;
mod exit;
mod flags;
mod log;
mod node_variables;
mod output;
mod process_tree;
mod signals;

use std::{io::IsTerminal as _, process::ExitCode};

use clap::{
    FromArgMatches,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};

use crate::{
    arguments::{Arguments, near_misses},
    exit::{Exit, ResultNotPrinted},
    output::{Output, error_report, stdio},
};

/// Runs the program: parses the arguments of the process, runs the command and prints its result.
/// The exit codes are documented in `docs/reference/commands.md`.
pub fn main() -> ExitCode {
    if let Some(exit) = process_tree::run_supervisor() {
        return exit;
    }
    if let Some(words) = commands::etcd::words_of_process() {
        let checked = near_misses::check(&clap::Command::default(), &["etcd"], std::env::vars_os());
        let run = || commands::etcd::run(&words, arguments::VERSION);
        return finish(checked.map_err(Into::into).and_then(|()| run()), Output::Simple, false);
    }
    let mut parser = arguments::command_line();
    let matches =
        parser.try_get_matches_from_mut(std::env::args_os()).unwrap_or_else(|error| refuse(error));
    let parsed = Arguments::from_arg_matches(&matches);
    let mut arguments = parsed.unwrap_or_else(|error| refuse(error));
    if let Some(error) = arguments.misplaced(&matches).or_else(|| arguments.ignored_guard(&matches))
    {
        error.exit();
    }
    if std::io::stdout().is_terminal()
        && let Some(output) = arguments::output_on_a_terminal(&matches)
    {
        arguments.cluster.output = output;
    }
    let output = arguments.cluster.output;
    if let Err(error) =
        near_misses::check(&parser, &arguments::command_path(&matches), std::env::vars_os())
    {
        return finish(Err(error.into()), output, false);
    }
    let changes = arguments.command.changes_something();
    finish(dispatch::run(arguments), output, changes)
}

/// Prints the error of a command, if any. `changes` says whether it may have changed the cluster.
fn finish(result: anyhow::Result<Exit>, output: Output, changes: bool) -> ExitCode {
    let exit = match result {
        Ok(exit) => exit,
        Err(error) if stdio::is_closed_pipe(&error) => Exit::Done,
        Err(error) if changes && stdio::is_stdout_error(&error) => {
            error_report::print(&error.context(ResultNotPrinted), output);
            Exit::Unknown
        }
        Err(error) => {
            error_report::print(&error, output);
            Exit::of(&error)
        }
    };
    stdio::finish();
    ExitCode::from(exit)
}

/// Prints the error in the command line, or the requested help, and exits.
fn refuse(mut error: clap::Error) -> ! {
    let words = arguments::words();
    if words.len() <= 1 && error.kind() == ErrorKind::MissingSubcommand {
        let _closed = arguments::command_line().print_help();
        std::process::exit(error.exit_code());
    }
    let is_set = |name: &str| std::env::var_os(name).is_some();
    if let Some(variable) = arguments::variable_behind(&error, &words, is_set) {
        let tip = StyledStr::from(format!("it comes from the environment variable {variable}"));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    // The standard error of a node goes to its log.
    if let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) {
        let shown = mainstay_world::without_url_secrets(value);
        error.insert(ContextKind::InvalidValue, ContextValue::String(shown));
    }
    error.exit()
}
