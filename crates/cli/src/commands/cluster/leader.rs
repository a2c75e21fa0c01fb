//! `mainstay leader`: transfers the leadership to another node.

use clap::{Args, Subcommand};
use mainstay_client::{Client, LeaderChange};

use crate::{
    exit::{Exit, UnknownOutcome},
    output::{Output, stdio, table::Table},
};

#[derive(Debug, Args)]
#[command(
    after_help = "Exit codes: 1 the node cannot take over, 3 an election chose another node, \
    5 the result is unknown."
)]
pub(crate) struct LeaderArguments {
    #[command(subcommand)]
    command: LeaderCommand,
}

#[derive(Debug, Subcommand)]
enum LeaderCommand {
    /// Transfer leadership to another node, provided that it is ready to lead
    Transfer {
        /// The name or the id of the node [default: the most suitable one]
        node: Option<String>,
    },
}

pub(crate) async fn run(
    arguments: &LeaderArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let LeaderCommand::Transfer { node } = &arguments.command;
    let changed = client.transfer_leadership(node.as_deref()).await;
    let change = changed.map_err(|error| UnknownOutcome::LeaderTransfer.mark(error))?.value;
    stdio::show(output, &change, &describe(&change), table(&change))?;
    Ok(exit(&change, node.is_some()))
}

/// The exit code. Done means that the named node is the leader, or, if none was named, that the
/// leader has changed.
fn exit(change: &LeaderChange, named: bool) -> Exit {
    let is_done = if named { change.leader == change.wanted } else { change.leader != change.from };
    // It is also done if the named node was the leader already.
    if is_done || !change.changed { Exit::Done } else { Exit::NotHeld }
}

/// The result in one sentence.
fn describe(change: &LeaderChange) -> String {
    let [from, leader, wanted] = names(change);
    let LeaderChange { term, took_ms, .. } = change;
    if !change.changed {
        return format!("{leader} leads already, in term {term}; nothing was done");
    }
    if change.leader == change.wanted {
        return format!("{leader} leads since term {term}, after {took_ms} ms; it was {from}");
    }
    let missed = format!("{wanted} was to lead and did not take over");
    if change.leader == change.from {
        return format!("{leader} leads again, since term {term}, after {took_ms} ms; {missed}");
    }
    format!("{leader} leads since term {term}, after {took_ms} ms; it was {from}; {missed}")
}

fn table(change: &LeaderChange) -> Table {
    let [from, leader, wanted] = names(change);
    let mut table = Table::new(&["LEADER", "TERM", "BEFORE", "WANTED", "TOOK MS"]);
    table.row([leader, change.term.to_string(), from, wanted, change.took_ms.to_string()]);
    table
}

/// The names of the previous leader, the current one and the wanted one.
fn names(change: &LeaderChange) -> [String; 3] {
    [
        (&change.from_name, change.from),
        (&change.leader_name, change.leader),
        (&change.wanted_name, change.wanted),
    ]
    .map(|(name, id)| name.clone().unwrap_or_else(|| format!("node {id}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(leader: u64, wanted: u64) -> LeaderChange {
        let name = |id: u64| Some(format!("n{id}"));
        LeaderChange {
            changed: true,
            from: 1,
            from_name: name(1),
            leader,
            leader_name: name(leader),
            term: 5,
            took_ms: 12,
            wanted,
            wanted_name: name(wanted),
        }
    }

    #[test]
    fn one_sentence_names_the_leader_and_whether_it_is_the_requested_one() {
        for (change, expected) in [
            (change(2, 2), "n2 leads since term 5, after 12 ms; it was n1"),
            (
                change(3, 2),
                "n3 leads since term 5, after 12 ms; it was n1; n2 was to lead and did not take \
                 over",
            ),
            (
                change(1, 2),
                "n1 leads again, since term 5, after 12 ms; n2 was to lead and did not take over",
            ),
            (
                LeaderChange { changed: false, ..change(1, 1) },
                "n1 leads already, in term 5; nothing was done",
            ),
        ] {
            assert_eq!(describe(&change), expected);
        }
    }

    #[test]
    fn a_transfer_is_done_if_the_named_node_leads_or_without_a_name_any_other() {
        assert_eq!(exit(&change(2, 2), true), Exit::Done);
        assert_eq!(exit(&change(3, 2), true), Exit::NotHeld);
        assert_eq!(exit(&change(3, 2), false), Exit::Done);
        assert_eq!(exit(&change(1, 2), false), Exit::NotHeld);
        let already = LeaderChange { changed: false, ..change(1, 1) };
        assert_eq!(exit(&already, true), Exit::Done);
    }
}
