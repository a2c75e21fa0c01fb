//! `mainstay scrub`: lets members verify their memory and files now, and waits for the results.

use std::time::Duration;

use clap::Args;
use mainstay_admin::tables;
use mainstay_client::{Client, ClientOptions};

use crate::{
    commands::cluster::each_member,
    exit::Exit,
    output::{Output, stdio::note, table::Table},
};

/// The time that a member gets, unless `--timeout` is longer.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Args)]
#[command(after_help = "Exit code 1 says that something is damaged or was not verified. \
    docs/start/cluster.md\nhas the details.")]
pub(crate) struct ScrubArguments {
    /// Only this member [default: all]
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// The same as NAME
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    node: Option<String>,
}

pub(crate) async fn run(
    arguments: &ScrubArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let node = arguments.name.as_deref().or(arguments.node.as_deref());
    let each = each_member::call(client, node, async |member| {
        let options = member.options().clone();
        let timeout = options.timeout.max(SCRUB_TIMEOUT);
        let patient = ClientOptions { timeout, attempt_timeout: timeout, ..options };
        Ok(member.with_options(patient).scrub().await?.value)
    })
    .await?;
    let mut exit =
        each_member::show(output, &each, &Table::from(tables::scrubs(&each)).show(output))?;
    for (node, scrubbed) in &each.nodes {
        for damage in &scrubbed.damage {
            note(&format!("error: {node}: {}; see docs/runbook/damaged-data.md", damage.detail));
        }
        if !scrubbed.damage.is_empty() || scrubbed.verified.iter().any(|it| it.failure.is_some()) {
            exit = Exit::Failed;
        }
    }
    Ok(exit)
}
