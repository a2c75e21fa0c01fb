//! `mainstay del`: deletes one key, or all keys of a prefix in one revision.

use anyhow::bail;
use bytes::Bytes;
use clap::Args;
use mainstay_client::{
    Client, DeleteRequest, Deleted, TxnRequest,
    command::{Delete, KeyRange, Operation, Txn},
    diagnosis::text::count,
    outcome::OperationOutcome,
};
use serde_json::json;

use crate::{
    commands::data::put::WriteArguments,
    exit::{Exit, UsageError},
    output::{Output, stdio, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct DelArguments {
    /// The key, or with --prefix the beginning of the keys
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// Delete all keys that start with KEY
    #[arg(long, requires = "key")]
    prefix: bool,
    /// Delete all keys of the store
    #[arg(long, conflicts_with_all = ["key", "prefix"])]
    all: bool,
    /// Delete only if the key was last changed at this revision
    #[arg(long, env = "MAINSTAY_IF_MATCH", conflicts_with_all = ["prefix", "all"])]
    #[arg(value_name = "REVISION")]
    if_match: Option<u64>,
    #[command(flatten)]
    write: WriteArguments,
}

pub(crate) async fn run(
    arguments: DelArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let client = &arguments.write.client(client);
    let is_range = arguments.prefix || arguments.all;
    let key = Bytes::from(arguments.key.unwrap_or_default());
    if key.is_empty() && !arguments.all {
        // An unset variable in a script must not empty the store.
        bail!(UsageError("a key or prefix is not empty; --all deletes every key".to_owned()));
    }
    let origin = arguments.write.origin();
    let deleted = if is_range {
        // From the smallest key on; an empty prefix would need `force`, which older nodes reject.
        let all = KeyRange { start: Bytes::from_static(b"\0"), ..KeyRange::all() };
        let range = if arguments.all { all } else { KeyRange::prefix(key) };
        let txn = Txn {
            compares: Vec::new(),
            success: vec![Operation::Delete(Delete { range, want_previous: false })],
            failure: Vec::new(),
        };
        let response = client.txn(TxnRequest { origin, ..TxnRequest::new(txn) }).await?.value;
        let Some(OperationOutcome::Deleted(outcome)) = response.outcome.operations.first() else {
            bail!("the node answered a delete with something else");
        };
        Deleted { deleted: outcome.deleted, revision: response.revision }
    } else {
        let if_mod_revision = arguments.if_match;
        client
            .delete(DeleteRequest { if_mod_revision, origin, ..DeleteRequest::new(key) })
            .await?
            .value
    };
    let keys = count(deleted.deleted, "key");
    let text = if arguments.write.dry_run {
        format!("{keys} would be deleted")
    } else {
        format!("deleted {keys}, revision {}", deleted.revision)
    };
    let (document, text) = arguments.write.marked(json!(deleted), text, output);
    let table = Table::of_row([("DELETED", &deleted.deleted), ("REVISION", &deleted.revision)]);
    stdio::show(output, &document, &text, table)
}
