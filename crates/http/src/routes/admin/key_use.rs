//! `GET /v1/key-use`: who wrote a key, and who watches it on this node.
//!
//! The response names other users and their addresses, so it needs the role `root`.

use bytes::Bytes;
use mainstay_admin::{Call, Problem};
use mainstay_api::{KeyAuthor, KeyUse, KeyWatcher};
use mainstay_kv::KeyRange;
use mainstay_service::{Access, Authorized, Consistency, ServiceError, Watcher};
use serde::Deserialize;

use crate::request::{
    Admin, Json, JsonResult, Query,
    query::{Base64Bytes, BoundedNumber, RawBytes},
};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct KeyUseQuery {
    /// The key, percent-decoded.
    key: RawBytes,
    /// The key in base64.
    key_base64: Base64Bytes,
    /// How many authors and watchers to list.
    limit: BoundedNumber<0, 1_000, 20>,
}

/// `GET /v1/key-use`.
pub(super) async fn get(
    Admin(Call { node, context }): Admin,
    Query(query): Query<KeyUseQuery>,
) -> JsonResult<KeyUse> {
    let authorized = node.service.authorize(&context, "key_use", Access::Administer).await?;
    authorized.replica().check_local_read().map_err(ServiceError::from)?;
    if let Some(plus) = query.key.plus("key", KeyRange::key) {
        plus.check(&node.service, &context, Consistency::Stale, 0).await?;
    }
    let key = query.key.or(query.key_base64, "key")?;
    let key = key.ok_or_else(|| Problem::bad_parameter("key", "or key_base64 is required"))?;
    let limit = query.limit.0 as usize;
    let (watchers, count) = authorized.watchers(&key, limit).await;
    let watcher = |Watcher { user, client, range }| KeyWatcher {
        user,
        client: client.to_string(),
        keys: range,
    };
    let found = KeyUse {
        authors: authors(&authorized, &key).take(limit).collect(),
        watchers: watchers.into_iter().map(watcher).collect(),
        watcher_count: count as u64,
    };
    Ok(Json(found))
}

/// The authors of the versions of a key, newest first, until one is compacted or forgotten.
fn authors<'a>(
    authorized: &'a Authorized<'_>,
    key: &'a Bytes,
) -> impl Iterator<Item = KeyAuthor> + 'a {
    let author_at = move |revision| {
        let revision = authorized
            .store(|store| store.range_of_keys(KeyRange::key(key.clone()), revision))
            .ok()?
            .pairs
            .first()?
            .mod_revision;
        let author = authorized.replica().author(revision)?;
        Some(KeyAuthor { revision, user: author.principal, at_ms: author.second * 1_000 })
    };
    std::iter::successors(author_at(0), move |later| author_at(later.revision - 1))
}
