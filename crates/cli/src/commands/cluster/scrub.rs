//! `mainstay scrub`: lets members verify their memory and files now, and waits for the results.

use std::time::Duration;

use clap::Args;
use mainstay_client::{Client, ClientOptions, Scrubbed};

use crate::{
    commands::cluster::each_member::PerMemberResults,
    exit::Exit,
    output::{Output, stdio, stdio::note, table::Table},
};

/// The time that a member gets, unless `--timeout` is longer.
const SCRUB_TIMEOUT: Duration = Duration::from_secs(60 * 60);

#[derive(Debug, Args)]
#[command(after_help = "Exit code 1 says that something is damaged or was not verified. \
    docs/guides/integrity.md\nhas the details.")]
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
    let each = PerMemberResults::call(client, node, async |member| {
        let options = member.options().clone();
        let timeout = options.timeout.max(SCRUB_TIMEOUT);
        let patient = ClientOptions { timeout, attempt_timeout: timeout, ..options };
        Ok(member.with_options(patient).scrub().await?.value)
    })
    .await?;
    stdio::show_text(output, &each.json(), &table(&each.responses).show(output))?;
    let mut exit = each.finish();
    for (node, scrubbed) in &each.responses {
        for damage in &scrubbed.damage {
            note(&format!("error: {node}: {}; see docs/runbook/damaged-data.md", damage.detail));
        }
        if !scrubbed.damage.is_empty() || scrubbed.verified.iter().any(|it| it.failure.is_some()) {
            exit = Exit::Failed;
        }
    }
    Ok(exit)
}

fn table(responses: &[(String, Scrubbed)]) -> Table {
    let mut table = Table::new(&["NODE", "PART", "BYTES", "MS", "RESULT"]).with_whole_last_column();
    for (node, scrubbed) in responses {
        for pass in &scrubbed.verified {
            let [bytes, ms, result] = match &pass.failure {
                Some(failure) => ["-".to_owned(), "-".to_owned(), failure.clone()],
                None => {
                    let result = if pass.bytes == 0 { "empty" } else { "sound" };
                    [pass.bytes.to_string(), format!("{:.0}", pass.took_ms), result.to_owned()]
                }
            };
            table.row([node.clone(), pass.part.clone(), bytes, ms, result]);
        }
    }
    table
}
