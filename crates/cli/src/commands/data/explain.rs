//! `mainstay explain`: everything that the cluster knows about one key: its lease, its earlier
//! versions, who wrote them, and who watches it.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::future::join_all;
use mainstay_client::{
    Client, ErrorCode, GetRequest, KeyAuthor, KeyUse, KeyValue, KeyWatcher, Lease, Member,
    command::RangeEnd, diagnosis::text::count, pair_json,
};
use serde::Serialize;

use crate::{
    commands::data::get::EncodingArguments,
    exit::Exit,
    output::{
        Output,
        format::{Encoding, legible_line, show_ms, show_time},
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

/// What the members know about the use of a key. Each node knows only its own watches, and remembers
/// authors from its last start on.
#[derive(Default)]
struct KeyUsage {
    /// By revision.
    authors: BTreeMap<u64, KeyAuthor>,
    nodes: Vec<MemberWatchers>,
}

/// The watchers on one member.
#[derive(Default, Serialize)]
struct MemberWatchers {
    name: String,
    watchers: Vec<KeyWatcher>,
    watcher_count: u64,
    /// Why this member's watchers could not be queried.
    error: Option<String>,
}

impl KeyUsage {
    /// Asks all members at once.
    async fn collect(client: &Client, key: &str, limit: u64) -> anyhow::Result<Self> {
        let mut members = client.cluster().await?.value.members;
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let ask = async |member: &Member| {
            let endpoint = member.client_urls.first().and_then(|url| client.endpoint_of(url));
            let client = client.only(endpoint.ok_or("it has no address for clients")?);
            client.key_use(key.as_bytes(), limit).await.map_err(|error| error.failure.to_string())
        };
        let responses = join_all(members.iter().map(ask)).await;
        let mut usage = Self::default();
        for (Member { name, .. }, response) in members.into_iter().zip(responses) {
            usage.nodes.push(match response.map(|response| response.value) {
                Ok(KeyUse { authors, watchers, watcher_count }) => {
                    usage
                        .authors
                        .extend(authors.into_iter().map(|author| (author.revision, author)));
                    MemberWatchers { name, watchers, watcher_count, error: None }
                }
                Err(why) => MemberWatchers { name, error: Some(why), ..MemberWatchers::default() },
            });
        }
        Ok(usage)
    }

    /// The suffix that names the author of a revision; empty if the author is unknown.
    fn author(&self, revision: u64) -> String {
        match self.authors.get(&revision) {
            None => String::new(),
            Some(KeyAuthor { user, at_ms, .. }) if user.is_empty() => {
                format!("  ({})", show_time(*at_ms))
            }
            Some(KeyAuthor { user, at_ms, .. }) => {
                format!("  ({} by {})", show_time(*at_ms), legible_line(user))
            }
        }
    }

    /// The number of watchers, and a line for each.
    fn watchers(&self, encoding: Encoding) -> String {
        let count: u64 = self.nodes.iter().map(|node| node.watcher_count).sum();
        let is_complete = self.nodes.iter().all(|node| node.error.is_none());
        let mut lines =
            vec![format!("watchers {count}{}", if is_complete { "" } else { " or more" })];
        for MemberWatchers { name, watchers, watcher_count, error } in &self.nodes {
            lines.extend(error.iter().map(|why| format!("  on {name}  unknown: {why}")));
            lines.extend(
                watchers.iter().map(|one| format!("  on {name}  {}", watcher(one, encoding))),
            );
            let more = watcher_count.saturating_sub(watchers.len() as u64);
            lines.extend((more > 0).then(|| format!("  on {name}  {more} more")));
        }
        lines.join("\n") + "\n"
    }
}

fn watcher(KeyWatcher { user, client, keys }: &KeyWatcher, encoding: Encoding) -> String {
    let user = if user.is_empty() { String::new() } else { format!("{} at ", legible_line(user)) };
    let start = encoding.show(&keys.start);
    match &keys.end {
        RangeEnd::Single => format!("{user}{client}"),
        RangeEnd::Before(end) => format!("{user}{client}, keys [{start}, {})", encoding.show(end)),
        RangeEnd::Unbounded => format!("{user}{client}, keys [{start}, ...)"),
    }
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
