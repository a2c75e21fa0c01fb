//! `mainstay explain`: everything that the cluster knows about one key: its lease, its earlier
//! versions, who wrote them, and who watches it.

mod key_usage;

use clap::Args;
use mainstay_client::{
    Client, ErrorCode, GetRequest, KeyValue, Lease, diagnosis::text::count, pair_json,
};

use self::key_usage::KeyUsage;
use crate::{
    commands::data::get::EncodingArguments,
    exit::Exit,
    output::{
        Output,
        format::{Encoding, show_ms},
        stdio::{note, show_json, show_text},
        table::cut,
    },
};

/// The width of a value in the history.
const VALUE_WIDTH: usize = 72;

#[derive(Debug, Args)]
pub(crate) struct ExplainArguments {
    /// The key
    key: String,
    /// How many versions to show, and how many watchers of each node
    #[arg(long, env = "MAINSTAY_LIMIT", value_name = "COUNT", default_value_t = 10)]
    #[arg(hide_env_values = true, value_parser = clap::value_parser!(u64).range(1..=1000))]
    limit: u64,
    #[command(flatten)]
    encoding: EncodingArguments,
}

/// What is known about a key.
struct KeyExplanation {
    /// Its versions, the newest first.
    versions: Vec<KeyValue>,
    /// Its lease, unless it has ended meanwhile.
    lease: Option<Lease>,
    /// Why there are no further versions, if there were more.
    end: Option<&'static str>,
    usage: KeyUsage,
}

pub(crate) async fn run(
    arguments: ExplainArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let Some(explanation) = explain(&arguments, client).await? else {
        if output == Output::Json {
            show_json(&serde_json::Value::Null)?;
        } else {
            note("there is no such key");
        }
        return Ok(Exit::NotHeld);
    };
    let document = serde_json::json!({
        "versions": explanation.versions.iter().map(pair_json).collect::<Vec<_>>(),
        "lease": explanation.lease,
        "end": explanation.end,
        "authors": explanation.usage.authors.values().rev().collect::<Vec<_>>(),
        "nodes": explanation.usage.nodes,
    });
    show_text(output, &document, &text(&explanation, arguments.encoding.encoding()))?;
    Ok(Exit::Done)
}

/// Reads the key, then its earlier versions: each at the revision just before the next newer
/// version.
async fn explain(
    arguments: &ExplainArguments,
    client: &Client,
) -> anyhow::Result<Option<KeyExplanation>> {
    let Some(newest) = client.get(GetRequest::new(arguments.key.clone())).await?.value else {
        return Ok(None);
    };
    let lease = match newest.lease {
        0 => None,
        id => client.lease(id).await.ok().map(|response| response.value),
    };
    let mut versions = vec![newest];
    let mut end = None;
    while let Some(last) = versions.last().filter(|last| last.version > 1) {
        if versions.len() as u64 >= arguments.limit {
            end = Some("--limit shows more");
            break;
        }
        let revision = Some(last.mod_revision - 1);
        let request = GetRequest { revision, ..GetRequest::new(arguments.key.clone()) };
        match client.get(request).await {
            Ok(response) => match response.value {
                Some(version) => versions.push(version),
                None => break,
            },
            Err(error) if error.has_code(ErrorCode::Compacted) => {
                end = Some("earlier versions were compacted");
                break;
            }
            Err(error) => return Err(error.into()),
        }
    }
    let usage = KeyUsage::collect(client, &arguments.key, arguments.limit).await?;
    Ok(Some(KeyExplanation { versions, lease, end, usage }))
}

fn text(explanation: &KeyExplanation, encoding: Encoding) -> String {
    let KeyExplanation { versions, lease, end, usage } = explanation;
    let newest = &versions[0];
    let times = match newest.version {
        1 => "once".to_owned(),
        times => format!("{times} times"),
    };
    let lease = match (lease, newest.lease) {
        (_, 0) => "none: the key stays until it is deleted".to_owned(),
        (None, id) => format!("{id}, which has ended"),
        (Some(lease), id) => format!(
            "{id}: it ends in {} of {} unless it is renewed, with {}",
            show_ms(lease.remaining_ms),
            show_ms(lease.ttl_ms),
            count(lease.keys.len(), "key")
        ),
    };
    let mut text = format!(
        "key      {}\nwritten  {times} since revision {}, last at {}\nlease    {lease}\nvalues\n",
        encoding.show(&newest.key),
        newest.create_revision,
        newest.mod_revision,
    );
    for version in versions {
        let value = cut(&encoding.show(&version.value), VALUE_WIDTH);
        let author = usage.author(version.mod_revision);
        text.push_str(&format!("  at {:<10}  {value}{author}\n", version.mod_revision));
    }
    if let Some(end) = end {
        text.push_str(&format!("  ({end})\n"));
    }
    text + &usage.watchers(encoding)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_key_is_shown_with_its_lease_and_its_versions() {
        let version = |version: u64, value: &'static str| KeyValue {
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(value.as_bytes()),
            create_revision: 5,
            mod_revision: 5 + version,
            version,
            lease: 7,
        };
        let explanation = KeyExplanation {
            versions: vec![version(3, "c\n"), version(2, "b")],
            lease: Some(Lease { id: 7, ttl_ms: 30_000, remaining_ms: 12_000, keys: vec![] }),
            end: Some("earlier versions were compacted"),
            usage: KeyUsage::default(),
        };
        let text = text(&explanation, Encoding::Text);
        assert!(text.contains("written  3 times since revision 5, last at 8\n"), "{text}");
        assert!(text.contains("lease    7: it ends in 12s of 30s"), "{text}");
        assert!(text.contains("at 8           c\\n\n"), "{text}");
        assert!(text.ends_with("compacted)\nwatchers 0\n"), "{text}");
    }
}
