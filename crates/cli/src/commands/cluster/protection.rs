//! `mainstay protection`: shows or changes the limits by which members protect themselves.

use std::collections::BTreeMap;

use clap::Args;
use mainstay_admin::{operations::protection::is_of_node, tables};
use mainstay_client::{Client, ErrorCode, Protection, ProtectionChange, TookEffect};

use crate::{
    commands::cluster::each_member,
    exit::Exit,
    flags::assignment::parse_assignment,
    output::{
        Output,
        stdio::note,
        table::{Table, yes_or_no},
    },
};

#[derive(Debug, Args)]
#[command(after_help = "docs/operate/sharing.md has the settings.")]
pub(crate) struct ProtectionArguments {
    /// Settings to change, as in client_rate=1000; the value default resets one
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Only this member, until it restarts [default: all, and the cluster stores the change]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

impl ProtectionArguments {
    /// Whether the command may change the cluster.
    pub(crate) const fn changes_something(&self) -> bool {
        !self.settings.is_empty()
    }
}

/// Parses `KEY=VALUE`. The key may have the prefix `protection.`, as it has in error messages.
fn setting(text: &str) -> Result<(String, String), &'static str> {
    let text = text.strip_prefix("protection.").unwrap_or(text);
    parse_assignment(text).map_err(|_why| "write KEY=VALUE, as in client_rate=1000")
}

pub(crate) async fn run(
    arguments: &ProtectionArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let change = ProtectionChange { settings: arguments.settings.iter().cloned().collect() };
    let of_node: Vec<&str> =
        change.settings.keys().map(String::as_str).filter(|key| is_of_node(key)).collect();
    let not_stored = match &arguments.node {
        _ if of_node.len() == change.settings.len() => {
            Some("these settings describe a machine".to_owned())
        }
        Some(_one) => Some("--node changes one member".to_owned()),
        None => store(client, &change).await?,
    };
    let each = each_member::call(client, arguments.node.as_deref(), async |member| {
        if not_stored.is_none() {
            Ok(member.follow_protection(&change).await?.value)
        } else if arguments.changes_something() {
            Ok(member.change_protection(&change).await?.value)
        } else {
            Ok(member.protection().await?.value)
        }
    })
    .await?;
    let limits = match tables::limits(&each) {
        none if none.height() == 0 && output == Output::Table => {
            "No request has met a limit.".into()
        }
        limits => Table::from(limits).show_as("limit", output),
    };
    let text = settings(&each.nodes).show_as("setting", output) + &limits;
    let exit = each_member::show(output, &each, &text)?;
    let until_restart = "until it restarts; its option protection makes that permanent";
    match not_stored {
        Some(why) if arguments.changes_something() => note(&format!(
            "the change is not stored in the cluster ({why}): a node keeps it {until_restart}"
        )),
        Some(_nothing_to_store) => {}
        // Members that are down read the stored settings from the log.
        None if of_node.is_empty() => {
            note("the change is stored in the cluster");
            return Ok(Exit::Done);
        }
        None => note(&format!(
            "the change is stored in the cluster, but a node keeps {} only {until_restart}",
            of_node.join(" and ")
        )),
    }
    Ok(exit)
}

/// Stores a change in the cluster. Returns why that was not possible, unless the change itself is wrong.
async fn store(client: &Client, change: &ProtectionChange) -> anyhow::Result<Option<String>> {
    match client.store_protection(change).await {
        Ok(_stored) => Ok(None),
        Err(error) if error.has_code(ErrorCode::BadSetting) => Err(error.into()),
        Err(error) if error.has_code(ErrorCode::UnknownRoute) => {
            Ok(Some("the nodes are not upgraded yet".to_owned()))
        }
        Err(error) if error.took_effect == TookEffect::No => Ok(Some(error.failure.to_string())),
        Err(error) => Ok(Some(format!("or not known to be: {}", error.failure))),
    }
}

/// One row for each value of a setting, so that a member that differs stands out.
fn settings(responses: &BTreeMap<String, Protection>) -> Table {
    let mut nodes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, protection) in responses {
        for setting in &protection.settings {
            nodes.entry((setting, protection.stored.contains(setting.0))).or_default().push(node);
        }
    }
    let mut table = Table::new(&["SETTING", "VALUE", "NODES", "STORED"]);
    for (((key, value), is_stored), nodes) in nodes {
        table.row([key.clone(), value.clone(), nodes.join(" "), yes_or_no(is_stored).to_owned()]);
    }
    table
}
