//! `mainstay txn`: a transaction, which compares and then carries out one of two lists of
//! operations in a single revision.
//!
//! The transaction is given as JSON, in the format of `POST /v1/txn`, or as short expressions on
//! the command line, see `txn/parser.rs`.

mod parser;

use std::{fs::File, io, path::PathBuf};

use anyhow::bail;
use clap::Args;
use mainstay_client::{
    Client, TxnRequest,
    command::{Compare, Operation, Txn},
    outcome::{OperationOutcome, TxnOutcome},
    txn_from_json, txn_outcome_json,
};
use mainstay_world::decode_text;

use self::parser::Parsed;
use crate::{
    commands::data::{
        get::ConsistencyArgument,
        put::{WriteArguments, read_input},
    },
    exit::{Exit, UsageError},
    output::{Output, format::escaped, stdio},
};

#[derive(Debug, Args)]
#[command(
    after_help = "Conditions: version, create_revision, mod_revision, lease or value (KEY), =, !=, < or >.\n\
    Operations: put KEY VALUE [LEASE], get KEY, get-prefix PREFIX, del KEY, del-prefix PREFIX.\n\
    Words with blanks stand in double quotes."
)]
pub(crate) struct TxnArguments {
    /// A file with the transaction as JSON, '-' for standard input
    #[arg(required_unless_present_any = ["conditions", "success", "failure"])]
    #[arg(conflicts_with_all = ["conditions", "success", "failure"])]
    file: Option<PathBuf>,
    /// A condition; may be repeated, and all must hold
    #[arg(long = "if", env = "MAINSTAY_IF", value_parser = parser::parse_condition)]
    #[arg(value_name = "CONDITION")]
    conditions: Vec<Parsed<Compare>>,
    /// An operation for the case that all conditions hold; may be repeated
    #[arg(long = "then", env = "MAINSTAY_THEN", value_parser = parser::parse_operation)]
    #[arg(value_name = "OPERATION")]
    success: Vec<Parsed<Operation>>,
    /// An operation for the case that a condition fails; may be repeated
    #[arg(long = "else", env = "MAINSTAY_ELSE", value_parser = parser::parse_operation)]
    #[arg(value_name = "OPERATION")]
    failure: Vec<Parsed<Operation>>,
    /// Consistency of a transaction that only reads
    #[arg(long, env = "MAINSTAY_CONSISTENCY", value_enum, default_value_t, value_name = "KIND")]
    consistency: ConsistencyArgument,
    /// Allow an empty prefix in FILE, which stands for all keys
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    write: WriteArguments,
}

/// Exit code 3 means that a condition did not hold.
pub(crate) async fn run(
    arguments: TxnArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let client = &arguments.write.client(client);
    let client = if arguments.force { &client.forced() } else { client };
    let (txn, json) = arguments.file.as_ref().map(read).transpose()?.unzip();
    let txn = match txn {
        Some(txn) => txn,
        None => Txn {
            compares: checked(arguments.conditions, client, output).await?,
            success: checked(arguments.success, client, output).await?,
            failure: checked(arguments.failure, client, output).await?,
        },
    };
    let request = TxnRequest {
        txn,
        consistency: arguments.consistency.into(),
        origin: arguments.write.origin(),
    };
    let response = match json {
        Some(json) => client.txn_as_written(request, json).await?.value,
        None => client.txn(request).await?.value,
    };
    let mut document = txn_outcome_json(&response.outcome);
    document["revision"] = response.revision.to_string().into();
    let headline = format!("{}, revision {}\n", verdict(&response.outcome), response.revision);
    let (document, headline) = arguments.write.marked(document, headline, Output::Simple);
    stdio::show_text(output, &document, &(headline + &operation_lines(&response.outcome, 1)))?;
    Ok(if response.outcome.succeeded { Exit::Done } else { Exit::NotHeld })
}

/// The parts, once the leases that they name are checked.
async fn checked<T>(
    parsed: Vec<Parsed<T>>,
    client: &Client,
    output: Output,
) -> anyhow::Result<Vec<T>> {
    for lease in parsed.iter().filter_map(|it| it.lease) {
        lease.checked(client, output).await?;
    }
    Ok(parsed.into_iter().map(|it| it.part).collect())
}

/// The transaction in a file, and its text in UTF-8.
fn read(file: &PathBuf) -> anyhow::Result<(Txn, Vec<u8>)> {
    let name = if file.as_os_str() == "-" { "standard input" } else { &file.display().to_string() };
    let text = if file.as_os_str() == "-" {
        read_input(io::stdin().lock(), name)?
    } else {
        let unreadable = |error| UsageError(format!("{name} cannot be read: {error}"));
        read_input(File::open(file).map_err(unreadable)?, name)?
    };
    match txn_from_json(&text) {
        Ok(txn) => Ok((txn, decode_text(&text)?.into_owned().into_bytes())),
        Err(error) => bail!(UsageError(format!("{name} is not a transaction: {error}"))),
    }
}

const fn verdict(outcome: &TxnOutcome) -> &'static str {
    if outcome.succeeded { "succeeded" } else { "failed" }
}

/// One line for each operation; nested transactions are indented.
fn operation_lines(outcome: &TxnOutcome, depth: usize) -> String {
    let indent = "  ".repeat(depth);
    let lines = |operation: &OperationOutcome| match operation {
        OperationOutcome::Put(put) => {
            format!("{indent}put: {}\n", if put.created { "created" } else { "replaced" })
        }
        OperationOutcome::Deleted(delete) => format!("{indent}del: deleted {}\n", delete.deleted),
        OperationOutcome::Range(range) => {
            let mut text = format!("{indent}get: {} of {}\n", range.pairs.len(), range.count);
            for pair in &range.pairs {
                text += &format!("{indent}  {}\t{}\n", escaped(&pair.key), escaped(&pair.value));
            }
            text
        }
        OperationOutcome::Txn(nested) => {
            format!("{indent}txn: {}\n{}", verdict(nested), operation_lines(nested, depth + 1))
        }
    };
    outcome.operations.iter().map(lines).collect()
}
