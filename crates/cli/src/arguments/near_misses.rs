//! Refuses a variable that nearly has the name of one that the command reads.
//!
//! The intended one may be what encrypts the backups, or names the user. A variable that some other command
//! reads, or that Kubernetes sets, is no near miss.

use std::{cell::LazyCell, collections::BTreeSet, ffi::OsString};

use clap::{Arg, Command};

use super::all_arguments;
use crate::{
    exit::UsageError,
    node_variables::{PREFIX, is_from_kubernetes, option_variables},
};

/// The commands that read the options of a node.
const WITH_OPTIONS: [&str; 7] =
    ["serve", "etcd", "check-etcd", "config", "dev", "restore", "recover"];

/// Last words that say what kind of value an option has, and are easily left out or confused.
const KINDS: [&str; 8] = ["FILE", "PATH", "DIR", "URL", "URLS", "ADDR", "MS", "BYTES"];

/// Checks `environment` for the command at `path` in `parser`.
pub(crate) fn check(
    parser: &Command,
    path: &[&str],
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<(), UsageError> {
    let commands = path.iter().scan(parser, |outer, name| {
        *outer = outer.find_subcommand(name)?;
        Some(*outer)
    });
    let flags = commands.chain([parser]).flat_map(Command::get_arguments).filter_map(Arg::get_env);
    let flags: BTreeSet<_> = flags.map(|name| name.to_string_lossy().into_owned()).collect();
    // Both take a while to build, and most commands need neither.
    let (all, options) = (LazyCell::new(all_arguments), LazyCell::new(option_variables));
    let reads_options = path.first().is_some_and(|name| WITH_OPTIONS.contains(name));
    for (variable, _value) in environment.filter(|(_name, value)| !value.is_empty()) {
        let variable = variable.to_string_lossy();
        let name = variable.to_ascii_uppercase();
        let of_flag = flags.iter().find(|flag| is_typo(&name, flag));
        let of_option = || {
            let near = options
                .iter()
                .filter(|option| is_typo(&name, option) || stem(&name) == stem(option));
            near.min_by_key(|option| strsim::damerau_levenshtein(&name, option))
        };
        let Some(meant) = reads_options.then(of_option).flatten().or(of_flag) else { continue };
        let is_known = flags.contains(&*variable)
            || is_from_kubernetes(&name)
            || (variable.starts_with(PREFIX) && options.contains(&name))
            || is_read_by(&all, &variable);
        if !is_known {
            return Err(UsageError(format!(
                "there is no variable {variable}, so nothing was done; write {meant}, or unset it if it is \
                 meant for another program"
            )));
        }
    }
    Ok(())
}

/// Whether `name` is one edit away from `known`, or two if that is long.
fn is_typo(name: &str, known: &str) -> bool {
    let edits_max = if known.len() > PREFIX.len() + 6 { 2 } else { 1 };
    name.len().abs_diff(known.len()) <= edits_max
        && strsim::damerau_levenshtein(name, known) <= edits_max
}

/// `name` without a last word such as `FILE`, and without underscores.
fn stem(name: &str) -> String {
    let without_kind = name.rsplit_once('_').filter(|(_stem, last)| KINDS.contains(last));
    without_kind.map_or(name, |(stem, _last)| stem).replace('_', "")
}

fn is_read_by(command: &Command, variable: &str) -> bool {
    command.get_arguments().any(|argument| argument.get_env().is_some_and(|name| name == variable))
        || command.get_subcommands().any(|inner| is_read_by(inner, variable))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_with(command: &str, variable: &str) -> Result<(), String> {
        let environment = [(variable.into(), "hunter2".into())].into_iter();
        check(&all_arguments(), &[command], environment).map_err(|error| error.0)
    }

    #[test]
    fn a_near_miss_is_refused_with_the_right_name_and_without_its_value() {
        for (command, variable, meant) in [
            ("serve", "MAINSTAY_ARCHIVE_KEYFILE", "MAINSTAY_ARCHIVE_KEY_FILE"),
            ("serve", "MAINSTAY_ARCHIVE_KEY", "MAINSTAY_ARCHIVE_KEY_FILE"),
            ("serve", "MAINSTAY_ARCHIVE_KEY_PATH", "MAINSTAY_ARCHIVE_KEY_FILE"),
            ("etcd", "MAINSTAY_ARCHIV", "MAINSTAY_ARCHIVE"),
            ("serve", "MAINSTAY_ARCHIVE_URL", "MAINSTAY_ARCHIVE"),
            ("serve", "MAINSTY_TRUSTED_CA_FILE", "MAINSTAY_TRUSTED_CA_FILE"),
            ("serve", "mainstay_require_users", "MAINSTAY_REQUIRE_USERS"),
            ("config", "MAINSTAY_NMAE", "MAINSTAY_NAME"),
            ("put", "MAINSTAY_USR", "MAINSTAY_USER"),
            ("put", "MAINSTAY_IFMATCH", "MAINSTAY_IF_MATCH"),
            ("del", "MAINSTAY_ENDPOINT", "MAINSTAY_ENDPOINTS"),
        ] {
            let error = run_with(command, variable).expect_err(variable);
            assert!(
                error.contains(&format!("write {meant},")) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_variables_of_other_commands_and_of_kubernetes_are_no_near_misses() {
        for variable in [
            "MAINSTAY_KEY",
            "MAINSTAY_KEYS",
            "MAINSTAY_CERT",
            "MAINSTAY_SITES",
            "MAINSTAY_CLIENT",
            "MAINSTAY_ARCHIVE",
            "MAINSTAY_PORT",
            "MAINSTAY_PEER_SERVICE_HOST",
            "MAINSTAY_SERVICE_PORT_CLIENT",
            "MAINSTAY_PORT_2379_TCP_ADDR",
            "MAINSTAY_HOME",
            "HOME",
        ] {
            for command in ["serve", "put"] {
                assert_eq!(run_with(command, variable), Ok(()), "{command}: {variable}");
            }
        }
    }
}
