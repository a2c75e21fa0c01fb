//! `mainstay compact`: discards old versions of keys.

use clap::Args;
use mainstay_client::{Client, Compacted, ErrorCode};
use serde_json::json;

use crate::{
    exit::Exit,
    output::{Output, stdio, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct CompactArguments {
    /// The oldest revision that can still be read afterwards
    #[arg(required_unless_present = "current")]
    revision: Option<u64>,
    /// Compact up to the present revision, which removes all history
    #[arg(long, conflicts_with = "revision")]
    current: bool,
}

pub(crate) async fn run(
    arguments: &CompactArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let revision = match arguments.revision {
        Some(revision) => revision,
        None => client.settings().await?.header.revision,
    };
    let compacted = match client.compact(revision).await {
        Err(error) if arguments.current && error.has_code(ErrorCode::Compacted) => {
            Compacted { revision, compact_revision: revision }
        }
        compacted => compacted?.value,
    };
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
