//! `mainstay explain`: everything that the cluster knows about one key: its lease, its earlier versions,
//! who wrote and deleted them, and who watches it. For a prefix, it lists the latest changes.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::future::join_all;
use mainstay_client::{
    Client, ErrorCode, GetRequest, KeyAuthor, KeyUse, KeyValue, KeyWatcher, Lease, Member,
    command::RangeEnd, diagnosis::text::count,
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

/// The author of the revisions in which leases expire, or all leases of a user are revoked.
const LEASE_EXPIRY: &str = "mainstay:system";

#[derive(Debug, Args)]
#[command(
    after_help = "Only root sees the authors, and may use --prefix. A node remembers the authors \
    of at least 65,000\nrevisions, but none from before the snapshot that it started from; the audit log \
    is the lasting\nrecord. The exit code is 3 if the key does not exist now."
)]
pub(crate) struct ExplainArguments {
    /// The key, or with --prefix the beginning of the keys
    key: String,
    /// List the latest changes of all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// How many versions to show, and how many watchers of each node
    #[arg(long, env = "MAINSTAY_LIMIT", value_name = "COUNT", default_value_t = 10)]
    #[arg(hide_env_values = true, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    #[command(flatten)]
    encoding: EncodingArguments,
}

/// What is known about a key.
struct KeyExplanation {
    /// Its present version.
    present: Option<KeyValue>,
    /// Its changes by revision, the newest first; `None` is a deletion.
    changes: Vec<(u64, Option<KeyValue>)>,
    /// Its lease, unless it has ended meanwhile.
    lease: Option<Lease>,
    /// Why there are no further versions, if there were more.
    end: Option<&'static str>,
}

pub(crate) async fn run(
    arguments: ExplainArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    if arguments.prefix {
        return explain_prefix(&arguments, client, output).await;
    }
    let present = client.get(GetRequest::new(arguments.key.clone())).await?.value;
    let usage = KeyUsage::collect(client, &arguments).await?;
    let explanation = explain(&arguments, present, &usage, client).await?;
    if explanation.changes.is_empty() {
        if output == Output::Json {
            show_json(&serde_json::Value::Null)?;
        } else if let Some(why) = usage.why_unknown() {
            note(&format!("there is no such key, and whether it was deleted is unknown: {why}"));
        } else {
            note("there is no such key");
        }
        return Ok(Exit::NotHeld);
    }
    let versions = explanation.changes.iter().filter_map(|(_revision, version)| version.as_ref());
    let document = serde_json::json!({
        "exists": explanation.present.is_some(),
        "versions": versions.map(|pair| arguments.encoding.json(pair)).collect::<Vec<_>>(),
        "lease": explanation.lease,
        "end": explanation.end,
        "authors": usage.authors.values().rev().take(arguments.limit.into()).collect::<Vec<_>>(),
        "nodes": usage.nodes,
    });
    show_text(output, &document, &text(&arguments, &explanation, &usage))?;
    Ok(if explanation.present.is_some() { Exit::Done } else { Exit::NotHeld })
}

/// Lists the latest revisions that have changed keys with the prefix.
async fn explain_prefix(
    arguments: &ExplainArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    // Unlike a silent member, a missing permission is an error.
    client.prefix_use(arguments.key.as_bytes(), 0).await?;
    let usage = KeyUsage::collect(client, arguments).await?;
    let changes: Vec<_> = usage.authors.values().rev().take(arguments.limit.into()).collect();
    let line = |change: &&KeyAuthor| {
        let KeyAuthor { revision, key, written, deleted, .. } = change;
        let key = arguments.encoding.encoding().show(key);
        let what = match (written, deleted) {
            (1, 0) => format!("wrote {key}"),
            (0, 1) => format!("deleted {key}"),
            (_, 0) => format!("wrote {written} keys, the first {key}"),
            (0, _) => format!("deleted {deleted} keys, the first {key}"),
            _ => format!("wrote {written} and deleted {deleted} keys, the first {key}"),
        };
        format!("at {revision:<10}  {what}{}\n", usage.author(*revision))
    };
    let mut text: String = changes.iter().map(line).collect();
    if usage.authors.len() > changes.len() {
        text += "(--limit shows more)\n";
    }
    show_text(output, &serde_json::json!({ "authors": changes }), &text)?;
    if changes.is_empty() {
        note("no key has this prefix, also not in the history");
    }
    Ok(if changes.is_empty() { Exit::NotHeld } else { Exit::Done })
}

/// Reads the earlier versions of a key, each at the revision just before the next newer change. Only root
/// learns of deletions, and so of the versions before them.
async fn explain(
    arguments: &ExplainArguments,
    present: Option<KeyValue>,
    usage: &KeyUsage,
    client: &Client,
) -> anyhow::Result<KeyExplanation> {
    let lease = match present.as_ref().map_or(0, |pair| pair.lease) {
        0 => None,
        id => client.lease(id).await.ok().map(|response| response.value),
    };
    let deletion_before = |revision| {
        let (revision, change) = usage.authors.range(..revision).next_back()?;
        (change.deleted > 0).then_some((*revision, None))
    };
    let mut next = present
        .clone()
        .map(|pair| (pair.mod_revision, Some(pair)))
        .or_else(|| deletion_before(u64::MAX));
    let (mut changes, mut end) = (Vec::new(), None);
    while let Some((revision, version)) = next {
        let is_first = version.as_ref().is_some_and(|pair| pair.version == 1);
        changes.push((revision, version));
        next = deletion_before(revision).filter(|_deletion| is_first);
        if is_first && next.is_none() {
            break;
        }
        if changes.len() >= arguments.limit.into() {
            end = Some("--limit shows more");
            break;
        }
        if !is_first {
            let request = GetRequest {
                revision: Some(revision - 1),
                ..GetRequest::new(arguments.key.clone())
            };
            match client.get(request).await {
                Ok(response) => next = response.value.map(|pair| (pair.mod_revision, Some(pair))),
                Err(error) if error.has_code(ErrorCode::Compacted) => {
                    end = Some("earlier versions were compacted")
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(KeyExplanation { present, changes, lease, end })
}

fn text(arguments: &ExplainArguments, explanation: &KeyExplanation, usage: &KeyUsage) -> String {
    let (KeyExplanation { present, changes, lease, end }, encoding) =
        (explanation, arguments.encoding.encoding());
    let mut text = format!("key      {}\n", encoding.show(arguments.key.as_bytes()));
    text += &present.as_ref().map_or_else(
        || "deleted  it does not exist now\n".to_owned(),
        |pair| summary(pair, lease.as_ref()),
    );
    text += "values\n";
    for (revision, version) in changes {
        let value = version.as_ref().map_or_else(
            || "(deleted)".to_owned(),
            |it| cut(&encoding.show(&it.value), VALUE_WIDTH),
        );
        text += &format!("  at {revision:<10}  {value}{}\n", usage.author(*revision));
    }
    text.extend(end.map(|end| format!("  ({end})\n")));
    text + &usage.watchers(encoding)
}

/// The lines about the present version of a key and its lease.
fn summary(newest: &KeyValue, lease: Option<&Lease>) -> String {
    let times = match newest.version {
        1 => "once".to_owned(),
        times => format!("{times} times"),
    };
    let lease = match (lease, newest.lease) {
        (_, 0) => "none: the key stays until it is deleted".to_owned(),
        (None, id) => format!("{id}, which has ended"),
        (Some(lease), id) => format!(
            "{id}{}: it ends in {} of {} unless it is renewed, with {}",
            lease
                .user
                .as_ref()
                .map_or_else(String::new, |user| format!(" of {}", legible_line(user))),
            show_ms(lease.remaining_ms),
            show_ms(lease.ttl_ms),
            count(lease.keys.len(), "key")
        ),
    };
    format!(
        "written  {times} since revision {}, last at {}\nlease    {lease}\n",
        newest.create_revision, newest.mod_revision
    )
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
    async fn collect(client: &Client, arguments: &ExplainArguments) -> anyhow::Result<Self> {
        let (key, limit) = (arguments.key.as_bytes(), u64::from(arguments.limit + 1).min(1_000));
        let mut members = client.cluster().await?.value.members;
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let ask = async |member: &Member| {
            let endpoint = member.client_urls.first().and_then(|url| client.endpoint_of(url));
            let client = client.only(endpoint.ok_or("it has no address for clients")?);

            let found = if arguments.prefix {
                client.prefix_use(key, limit).await
            } else {
                client.key_use(key, limit).await
            };
            found.map_err(|error| error.failure.to_string())
        };
        let responses = join_all(members.iter().map(ask)).await;
        let mut usage = Self::default();
        for (Member { name, .. }, response) in members.into_iter().zip(responses) {
            usage.nodes.push(match response.map(|response| response.value) {
                Ok(KeyUse { authors, mut watchers, watcher_count }) => {
                    watchers.truncate(arguments.limit.into());
                    for author in authors {
                        if usage.authors.get(&author.revision).is_none_or(|known| known.at_ms == 0)
                        {
                            usage.authors.insert(author.revision, author);
                        }
                    }
                    MemberWatchers { name, watchers, watcher_count, error: None }
                }
                Err(why) => MemberWatchers { name, error: Some(why), ..MemberWatchers::default() },
            });
        }
        Ok(usage)
    }

    /// Why no member has answered, if none has.
    fn why_unknown(&self) -> Option<&str> {
        let errors: Option<Vec<_>> = self.nodes.iter().map(|node| node.error.as_deref()).collect();
        errors?.first().copied()
    }

    /// The suffix that names the author of a revision; empty if the author is unknown.
    fn author(&self, revision: u64) -> String {
        match self.authors.get(&revision) {
            None | Some(KeyAuthor { at_ms: 0, .. }) => String::new(),
            Some(KeyAuthor { user, at_ms, .. }) if user == LEASE_EXPIRY => {
                format!("  ({}, when its lease ended)", show_time(*at_ms))
            }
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
            present: Some(version(3, "c\n")),
            changes: vec![(8, Some(version(3, "c\n"))), (7, Some(version(2, "b")))],
            lease: Some(Lease {
                id: 7,
                ttl_ms: 30_000,
                remaining_ms: 12_000,
                user: None,
                keys: vec![],
            }),
            end: Some("earlier versions were compacted"),
        };
        let arguments = ExplainArguments {
            key: "k".to_owned(),
            prefix: false,
            limit: 10,
            encoding: EncodingArguments::default(),
        };
        let text = text(&arguments, &explanation, &KeyUsage::default());
        assert!(text.contains("written  3 times since revision 5, last at 8\n"), "{text}");
        assert!(text.contains("lease    7: it ends in 12s of 30s"), "{text}");
        assert!(text.contains("at 8           c\\n\n"), "{text}");
        assert!(text.ends_with("compacted)\nwatchers 0\n"), "{text}");
    }
}
