//! `GET /v1/key-use`: who wrote a key, and who watches it on this node.
//!
//! The answer names other users and their addresses, so it needs the role `root`.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_api::{KeyAuthor, KeyUse, KeyWatcher};
use mainstay_kv::{KeyRange, RangeQuery};
use mainstay_service::{Access, Door, Watcher};

use crate::{
    answer, context,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

const LIMIT_DEFAULT: usize = 20;
const LIMIT_MAX: u64 = 1_000;

/// `GET /v1/key-use`.
pub(crate) async fn get(node: Arc<RunningNode>, mut request: Asked) -> Answered {
    node.door.require(&context::take(&mut request), "key_use", Access::Administer).await?;
    let query = Query::parse(request.uri().query(), &["key", "key_base64", "limit"])?;
    let key = query.bytes("key", "key_base64")?;
    let key = key.ok_or_else(|| Problem::bad_parameter("key", "or key_base64 is required"))?;
    let limit = query.limit("entries", LIMIT_DEFAULT, LIMIT_MAX)?;
    let (watchers, count) = node.door.watchers(&key, limit);
    let watcher = |Watcher { user, client, range }| KeyWatcher {
        user,
        client: client.to_string(),
        keys: range,
    };
    let found = KeyUse {
        authors: authors(&node.door, &key).take(limit).collect(),
        watchers: watchers.into_iter().map(watcher).collect(),
        watcher_count: count as u64,
    };
    Ok(answer::json(node.front.stamp.now(), &found))
}

/// The authors of the versions of a key, newest first, until one is compacted or forgotten.
fn authors<'a>(door: &'a Door, key: &'a Bytes) -> impl Iterator<Item = KeyAuthor> + 'a {
    let author_at = move |revision| {
        let query = RangeQuery { revision, ..RangeQuery::new(KeyRange::key(key.clone())) };
        let revision = door.store(|store| store.range(&query)).ok()?.pairs.first()?.mod_revision;
        let author = door.consensus().author(revision)?;
        Some(KeyAuthor { revision, user: author.principal, at_ms: author.second * 1_000 })
    };
    std::iter::successors(author_at(0), move |later| author_at(later.revision - 1))
}
