//! `mainstay compact`: discards old versions of keys.

use clap::Args;
use mainstay_client::{Client, Compacted};
use serde_json::json;

use crate::{
    exit::Exit,
    output::{Output, stdio, table::Table},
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
    let Compacted { revision, compact_revision: oldest } = compacted;
    let text = format!(
        "compacted: revisions from {oldest} on are readable, the present one is {revision}"
    );
    stdio::show(
        output,
        &json!(compacted),
        &text,
        Table::of_row([("COMPACTED", &oldest), ("REVISION", &revision)]),
    )
}
