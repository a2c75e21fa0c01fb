//! The output format of a command without `--output`.

use clap::{ArgMatches, parser::ValueSource};

use crate::output::Output;

/// The commands that print a table on a terminal. The others print a value or a sentence.
const WITH_TABLES: [&str; 25] = [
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
    let commands = std::iter::successors(matches.subcommand(), |(_name, inner)| inner.subcommand());
    let path = commands.map(|(name, _inner)| name).collect::<Vec<_>>().join(" ");
    WITH_TABLES.contains(&path.as_str()).then_some(Output::Table)
}
