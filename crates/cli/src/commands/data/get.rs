//! `mainstay get`: reads one key, or the keys of a prefix page by page.

use std::{
    io::{self, IsTerminal, Write},
    num::NonZero,
};

use anyhow::bail;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use mainstay_client::{
    Client, Consistency, GetRequest, KeyValue, Page, PageRequest, Response, ResponseMetadata,
    Staleness, pair_json,
};

use crate::{
    exit::{Exit, UsageError},
    output::{
        Output,
        error_report::note,
        format::{Encoding, legible},
        stdio::{self, BufferedStdout},
        table::{Table, or_dash},
    },
};

/// The largest page that a node returns, in keys.
const PAGE_MAX: u64 = 10_000;
/// The size of a page if no limit is given.
const PAGE: u32 = 1_000;
/// The number of rows after which a table repeats its head.
const TABLE_ROWS: usize = 1_000;

#[derive(Debug, Args)]
pub(crate) struct GetArguments {
    /// The key, or with --prefix the beginning of the keys ('' for all keys)
    key: String,
    /// Read all keys that start with KEY
    #[arg(long, env = "MAINSTAY_PREFIX")]
    prefix: bool,
    /// Return at most this many keys
    #[arg(long, env = "MAINSTAY_LIMIT", requires = "prefix", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Print only the keys
    #[arg(long, env = "MAINSTAY_KEYS_ONLY", requires = "prefix")]
    keys_only: bool,
    /// Print only the number of keys
    #[arg(long, env = "MAINSTAY_COUNT_ONLY", requires = "prefix", conflicts_with = "keys_only")]
    count_only: bool,
    /// Read the state at this revision
    #[arg(long, env = "MAINSTAY_REVISION", value_name = "REVISION")]
    revision: Option<u64>,
    /// Consistency of the read
    #[arg(long, env = "MAINSTAY_CONSISTENCY", value_enum, default_value_t, value_name = "KIND")]
    consistency: ConsistencyArgument,
    #[command(flatten)]
    encoding: EncodingArguments,
    /// Print the value unchanged and without a line end, even to a terminal
    #[arg(long, env = "MAINSTAY_RAW", conflicts_with_all = ["prefix", "hex", "base64"])]
    raw: bool,
}

/// How fresh a response must be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConsistencyArgument {
    /// Contains every write that was acknowledged before.
    #[default]
    Linearizable,
    /// The state of the connected node, however old.
    Stale,
}

/// How keys and values are shown.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct EncodingArguments {
    /// Show keys and values in hexadecimal
    #[arg(long, env = "MAINSTAY_HEX", conflicts_with = "base64")]
    hex: bool,
    /// Show keys and values in base64
    #[arg(long, env = "MAINSTAY_BASE64")]
    base64: bool,
    /// With --output json, give keys and values that are UTF-8 as key_text and value_text
    #[arg(long, env = "MAINSTAY_TEXT", conflicts_with_all = ["hex", "base64"])]
    text: bool,
}

impl From<ConsistencyArgument> for Consistency {
    fn from(argument: ConsistencyArgument) -> Self {
        match argument {
            ConsistencyArgument::Linearizable => Self::Linearizable,
            ConsistencyArgument::Stale => Self::Stale,
        }
    }
}

impl EncodingArguments {
    /// A pair as JSON.
    pub(crate) fn json(self, pair: &KeyValue) -> serde_json::Value {
        let mut json = pair_json(pair);
        for (name, bytes) in [("key", &pair.key), ("value", &pair.value)] {
            if let (true, Ok(text), Some(object)) =
                (self.text, str::from_utf8(bytes), json.as_object_mut())
            {
                object.remove(name);
                object.insert(format!("{name}_text"), text.into());
            }
        }
        json
    }

    pub(crate) const fn encoding(self) -> Encoding {
        if self.hex {
            Encoding::Hex
        } else if self.base64 {
            Encoding::Base64
        } else {
            Encoding::Text
        }
    }
}

pub(crate) async fn run(
    arguments: GetArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    if arguments.count_only {
        count(arguments, client, output).await
    } else if arguments.prefix {
        many(arguments, client, output).await
    } else if arguments.key.is_empty() {
        bail!(UsageError("a key is not empty; --prefix '' reads all keys".to_owned()));
    } else {
        one(arguments, client, output).await
    }
}

async fn one(arguments: GetArguments, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let request = GetRequest {
        revision: arguments.revision,
        consistency: arguments.consistency.into(),
        ..GetRequest::new(arguments.key)
    };
    let response = client.get(request).await?;
    note_staleness(&response.header, output);
    let mut screen = BufferedStdout::new();
    let pairs = response.value.as_slice();
    match (output, &response.value) {
        (Output::Json, _) => {
            screen.json(&serde_json::json!({
                "revision": response.header.revision.to_string(),
                "count": pairs.len().to_string(),
                "pairs": pairs.iter().map(|pair| arguments.encoding.json(pair)).collect::<Vec<_>>(),
            }))?;
        }
        (_, None) => {}
        (Output::Simple, Some(pair)) => match arguments.encoding.encoding() {
            Encoding::Text if arguments.raw => screen.raw(&pair.value)?,
            // A value may contain control characters, which a terminal would execute.
            Encoding::Text if io::stdout().is_terminal() => {
                writeln!(screen, "{}", legible(&pair.value))?;
            }
            Encoding::Text => {
                screen.write_all(&pair.value)?;
                screen.write_all(b"\n")?;
            }
            encoding => writeln!(screen, "{}", encoding.show(&pair.value))?,
        },
        (Output::Table, Some(_)) => {
            screen.write_all(table(pairs, arguments.encoding.encoding()).as_bytes())?;
        }
    }
    screen.finish()?;
    if response.value.is_none() {
        // The response in JSON already says this.
        if output != Output::Json {
            note("there is no such key", output);
        }
        return Ok(Exit::NotHeld);
    }
    Ok(Exit::Done)
}

async fn count(arguments: GetArguments, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let request = PageRequest { count_only: true, ..page_request(&arguments) };
    let response = client.page(&request).await?;
    note_staleness(&response.header, output);
    let Page { revision, count, .. } = response.value;
    let (revision, count) = (revision.to_string(), count.to_string());
    let table = Table::of_row([("COUNT", &count), ("REVISION", &revision)]);
    stdio::show(output, &serde_json::json!({ "revision": revision, "count": count }), &count, table)
}

/// Prints the pages as they arrive, so that memory does not grow with the number of keys.
async fn many(arguments: GetArguments, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let (mut request, mut remaining) = (page_request(&arguments), arguments.limit);
    let mut screen = BufferedStdout::new();
    let encoding = arguments.encoding.encoding();
    loop {
        let limit = remaining.and_then(|pairs| u32::try_from(pairs.min(PAGE_MAX)).ok());
        request.limit = Some(limit.unwrap_or(PAGE));
        let Response { header, value: page } = client.page(&request).await?;
        let is_first = request.cursor.is_none();
        if is_first {
            note_staleness(&header, output);
        }
        match output {
            Output::Simple => {
                for pair in &page.pairs {
                    let key = encoding.show(&pair.key);
                    if arguments.keys_only {
                        writeln!(screen, "{key}")?;
                    } else {
                        writeln!(screen, "{key}\t{}", encoding.show(&pair.value))?;
                    }
                }
            }
            Output::Table => {
                for rows in page.pairs.chunks(TABLE_ROWS) {
                    screen.write_all(table(rows, encoding).as_bytes())?;
                }
            }
            Output::Json => {
                if is_first {
                    let (revision, count) = (page.revision, page.count);
                    write!(screen, r#"{{"revision":"{revision}","count":"{count}","pairs":["#)?;
                }
                for (index, pair) in page.pairs.iter().enumerate() {
                    if !(is_first && index == 0) {
                        screen.write_all(b",")?;
                    }
                    serde_json::to_writer(&mut screen, &arguments.encoding.json(pair))
                        .map_err(io::Error::from)?;
                }
            }
        }
        remaining = remaining.map(|pairs| pairs.saturating_sub(page.pairs.len() as u64));
        request.cursor = page.cursor;
        if request.cursor.is_none() || remaining == Some(0) {
            break;
        }
    }
    if output == Output::Json {
        screen.write_all(b"]}\n")?;
    }
    screen.finish()?;
    Ok(Exit::Done)
}

fn page_request(arguments: &GetArguments) -> PageRequest {
    PageRequest {
        prefix: Bytes::copy_from_slice(arguments.key.as_bytes()),
        keys_only: arguments.keys_only,
        revision: arguments.revision,
        consistency: arguments.consistency.into(),
        ..PageRequest::default()
    }
}

fn table(pairs: &[KeyValue], encoding: Encoding) -> String {
    let columns = Table::of(pairs)
        .column("KEY", |pair| encoding.show(&pair.key))
        .column("VALUE", |pair| encoding.show(&pair.value))
        .column("CREATED", |pair| pair.create_revision)
        .column("MODIFIED", |pair| pair.mod_revision)
        .column("VERSION", |pair| pair.version)
        .column("LEASE", |pair| or_dash(NonZero::new(pair.lease)));
    columns.table().render()
}

/// Prints how stale a response may be.
fn note_staleness(header: &ResponseMetadata, output: Output) {
    match header.staleness {
        Some(Staleness::Ms(ms)) => note(&format!("stale by at most {ms} ms"), output),
        Some(Staleness::Unknown) => {
            note("stale by an unknown time: the node hears no leader", output);
        }
        None => {}
    }
}
