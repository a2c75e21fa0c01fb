//! `mainstay put`: writes one key.

use std::io::{self, IsTerminal, Read};

use anyhow::bail;
use bytes::Bytes;
use clap::Args;
use mainstay_client::{Client, Condition, Origin, PutRequest, Written};
use serde_json::{Value, json};

use crate::{
    exit::{Exit, UsageError},
    flags::lease_id::LeaseId,
    output::{
        Output,
        error_report::note,
        stdio,
        table::{Table, yes_or_no},
    },
};

/// The limit for standard input. Nodes accept far less, and report their limit.
const INPUT_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[derive(Debug, Args)]
pub(crate) struct PutArguments {
    /// The key
    key: String,
    /// The value; if it is missing or '-', standard input is read, byte for byte
    value: Option<String>,
    /// Attach the key to this lease; it is deleted when the lease ends
    #[arg(long, env = "MAINSTAY_LEASE", default_value = "0", hide_default_value = true)]
    #[arg(value_name = "ID")]
    lease: LeaseId,
    /// Write only if the key was last changed at this revision
    #[arg(long, env = "MAINSTAY_IF_MATCH", value_name = "REVISION")]
    if_match: Option<u64>,
    /// Write only if the key does not exist
    #[arg(long, env = "MAINSTAY_CREATE", visible_alias = "if-none-match")]
    #[arg(conflicts_with = "if_match")]
    create: bool,
    #[command(flatten)]
    write: WriteArguments,
}

/// What all commands take that write keys.
#[derive(Debug, Args)]
pub(crate) struct WriteArguments {
    /// Write only while this token holds the lock of that name, as in jobs:$MAINSTAY_FENCING_TOKEN
    #[arg(long, env = "MAINSTAY_IF_LOCK", value_name = "NAME:TOKEN", value_parser = parse_guard)]
    if_lock: Option<(String, u64)>,
    /// Idempotency key of 1 to 64 bytes: writes with the same one within 5 minutes are applied once
    /// [default: a new one]
    #[arg(long, env = "MAINSTAY_IDEMPOTENCY_KEY", value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Check the write and show its result, but change nothing
    #[arg(long, env = "MAINSTAY_DRY_RUN")]
    pub(crate) dry_run: bool,
}

/// `NAME:TOKEN`, or as in the header, `NAME; token=TOKEN`.
fn parse_guard(text: &str) -> Result<(String, u64), &'static str> {
    let parts = text.rsplit_once("; token=").or_else(|| text.rsplit_once(':'));
    let guard = parts.and_then(|(name, token)| Some((name.to_owned(), token.parse().ok()?)));
    guard.ok_or("write the name of the lock and the token of its holder, as in jobs:42")
}

impl WriteArguments {
    /// The client with which to write.
    pub(crate) fn client(&self, client: &Client) -> Client {
        let client = if self.dry_run { &client.with_dry_writes() } else { client };
        let guarded = |(name, token): &(String, u64)| client.guarded_by(name.as_bytes(), *token);
        self.if_lock.as_ref().map_or_else(|| client.clone(), guarded)
    }

    /// The origin of the write. If the user gave no idempotency key, a new one is generated, so
    /// that the client can safely retry after a lost response.
    pub(crate) fn origin(&self) -> Origin {
        match self.idempotency_key.clone() {
            Some(key) => Origin::Key(Bytes::from(key)),
            None => mainstay_client::fresh_key(),
        }
    }

    /// Marks the result of a dry run, as JSON and as text.
    pub(crate) fn marked(
        &self,
        mut document: Value,
        text: String,
        output: Output,
    ) -> (Value, String) {
        if !self.dry_run {
            return (document, text);
        }
        document["dry_run"] = true.into();
        if output == Output::Table {
            note("dry run: nothing was changed", output);
        }
        (document, format!("dry run, nothing was changed: {text}"))
    }
}

impl PutArguments {
    /// Whether the value comes from standard input.
    pub(crate) fn reads_standard_input(&self) -> bool {
        self.value.as_deref().is_none_or(|text| text == "-")
    }
}

pub(crate) async fn run(
    arguments: PutArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let client = &arguments.write.client(client);
    let value = if arguments.reads_standard_input() {
        piped_value(output)?
    } else {
        Bytes::from(arguments.value.unwrap_or_default())
    };
    let condition = match arguments.if_match {
        Some(revision) => Some(Condition::ModRevision(revision)),
        None => arguments.create.then_some(Condition::Absent),
    };
    let request = PutRequest {
        lease: arguments.lease.checked(client, output).await?,
        condition,
        origin: arguments.write.origin(),
        ..PutRequest::new(arguments.key, value)
    };
    let Written { revision, created, .. } = client.put(request).await?.value;
    let table = Table::of_row([("REVISION", &revision), ("CREATED", &yes_or_no(created))]);
    let document = json!({ "revision": revision.to_string(), "created": created });
    let text = match (arguments.write.dry_run, created) {
        (false, _) => format!("revision {revision}"),
        (true, true) => "the key would be created".to_owned(),
        (true, false) => "the key would be replaced".to_owned(),
    };
    let (document, text) = arguments.write.marked(document, text, output);
    stdio::show(output, &document, &text, table)
}

/// Reads the value from standard input.
///
/// That is empty under cron, in a service, and after a failed program in a pipe. Then this is an error,
/// so that the key is not overwritten with an empty value.
fn piped_value(output: Output) -> anyhow::Result<Bytes> {
    let input = io::stdin();
    if input.is_terminal() {
        note("type the value, and end it with Ctrl-D on a line of its own", output);
    }
    let value = read_input(input.lock(), "standard input")?;
    if value.is_empty() {
        bail!(UsageError(
            "there is no value, and standard input is empty: nothing was written; '' is an empty \
             value"
                .to_owned()
        ));
    }
    Ok(value)
}

/// Reads all of `input`, up to the limit. `name` describes it in error messages.
pub(crate) fn read_input(input: impl Read, name: &str) -> anyhow::Result<Bytes> {
    let mut bytes = Vec::new();
    if let Err(error) = input.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes) {
        bail!(UsageError(format!("{name} cannot be read: {error}")));
    }
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        bail!(UsageError(format!("{name} is longer than {INPUT_BYTES_MAX} bytes")));
    }
    Ok(Bytes::from(bytes))
}
