//! `mainstay compact`: discards old versions of keys.

use std::io::Write;

use clap::Args;
use mainstay_client::Client;

use crate::{
    exit::Exit,
    output::{Output, stdio::BufferedStdout, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct CompactArguments {
    /// The oldest revision that can still be read afterwards
    revision: u64,
}

pub(crate) async fn run(
    arguments: &CompactArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let compacted = client.compact(arguments.revision).await?.value;
    let mut screen = BufferedStdout::new();
    match output {
        Output::Simple => writeln!(
            screen,
            "compacted: revisions from {} on are readable, the present one is {}",
            compacted.compact_revision, compacted.revision
        )?,
        Output::Table => {
            let mut table = Table::new(&["COMPACTED", "REVISION"]);
            table.row([compacted.compact_revision.to_string(), compacted.revision.to_string()]);
            screen.write_all(table.render().as_bytes())?;
        }
        Output::Json => screen.json(&serde_json::json!({
            "revision": compacted.revision.to_string(),
            "compact_revision": compacted.compact_revision.to_string(),
        }))?,
    }
    screen.finish()?;
    Ok(Exit::Done)
}
