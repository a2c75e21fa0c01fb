//! The authors and watchers of a key, collected from all members.
//!
//! Each node knows only its own watches, and remembers authors from its last start on.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use mainstay_client::{Client, KeyAuthor, KeyUse, KeyWatcher, Member, command::RangeEnd};
use serde::Serialize;

use crate::output::format::{Encoding, legible_line, show_time};

/// What the members know about the use of a key.
#[derive(Default)]
pub(super) struct KeyUsage {
    /// By revision.
    pub(super) authors: BTreeMap<u64, KeyAuthor>,
    pub(super) nodes: Vec<MemberWatchers>,
}

/// The watchers on one member.
#[derive(Default, Serialize)]
pub(super) struct MemberWatchers {
    name: String,
    watchers: Vec<KeyWatcher>,
    watcher_count: u64,
    /// Why this member's watchers could not be queried.
    error: Option<String>,
}

impl KeyUsage {
    /// Asks all members at once.
    pub(super) async fn collect(client: &Client, key: &str, limit: u64) -> anyhow::Result<Self> {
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
    pub(super) fn author(&self, revision: u64) -> String {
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
    pub(super) fn watchers(&self, encoding: Encoding) -> String {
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
