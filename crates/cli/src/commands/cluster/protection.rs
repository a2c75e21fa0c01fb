//! `mainstay protection`: shows or changes the limits by which members protect themselves.

use std::collections::BTreeMap;

use clap::Args;
use mainstay_admin::tables;
use mainstay_client::{Client, Protection, ProtectionChange};

use crate::{
    commands::cluster::each_member,
    exit::Exit,
    output::{Output, stdio::note, table::Table},
};

#[derive(Debug, Args)]
#[command(after_help = "docs/reference/limits.md has the settings.")]
pub(crate) struct ProtectionArguments {
    /// Settings to change until the restart, as in client_rate=1000; the value default resets one
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Only this member [default: all]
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
    let (key, value) = text.rsplit_once('=').ok_or("write KEY=VALUE, as in client_rate=1000")?;
    Ok((key.to_owned(), value.to_owned()))
}

pub(crate) async fn run(
    arguments: &ProtectionArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let change = ProtectionChange { settings: arguments.settings.iter().cloned().collect() };
    let each = each_member::call(client, arguments.node.as_deref(), async |member| {
        if arguments.changes_something() {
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
    if arguments.changes_something() {
        note("a node keeps the change until it restarts; its option protection makes it permanent");
    }
    Ok(exit)
}

/// One row for each value of a setting, so that a member that differs stands out.
fn settings(responses: &BTreeMap<String, Protection>) -> Table {
    let mut nodes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (node, protection) in responses {
        for setting in &protection.settings {
            nodes.entry(setting).or_default().push(node);
        }
    }
    let mut table = Table::new(&["SETTING", "VALUE", "NODES"]);
    for ((key, value), nodes) in nodes {
        table.row([key.clone(), value.clone(), nodes.join(" ")]);
    }
    table
}
