//! `GET /v1/key-use`: who has changed a key or a prefix, and who watches it on this node.
//!
//! The response names other users and their addresses, so it needs the role `root`.

use mainstay_admin::{Call, Problem};
use mainstay_api::{KeyAuthor, KeyUse, KeyWatcher};
use mainstay_kv::KeyRange;
use mainstay_service::{Access, ChangeSummary, Consistency, ServiceError, Watcher};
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
    /// In place of a key: a prefix, percent-decoded. The watchers are those of the prefix itself.
    prefix: RawBytes,
    /// The prefix in base64.
    prefix_base64: Base64Bytes,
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
    if let Some(plus) = query
        .key
        .plus("key", KeyRange::key)
        .or_else(|| query.prefix.plus("prefix", KeyRange::prefix))
    {
        plus.check(&node.service, &context, Consistency::Stale, 0).await?;
    }
    let (key, prefix) =
        (query.key.or(query.key_base64, "key")?, query.prefix.or(query.prefix_base64, "prefix")?);
    let range = match (&key, prefix) {
        (Some(key), None) => KeyRange::key(key.clone()),
        (None, Some(prefix)) => KeyRange::prefix(prefix),
        _ => {
            return Err(Problem::bad_parameter("key", "or prefix is required, and not both").into());
        }
    };
    let limit = query.limit.0 as usize;
    let (watchers, count) = authorized.watchers(&range.start, limit).await;
    let watcher = |Watcher { user, client, range }| KeyWatcher {
        user,
        client: client.to_string(),
        keys: range,
    };
    let author = |ChangeSummary { revision, key, written, deleted }| {
        let (user, second) = authorized
            .replica()
            .author(revision)
            .map(|it| (it.principal, it.second))
            .unwrap_or_default();
        KeyAuthor { revision, user, at_ms: second * 1_000, key, written, deleted }
    };
    let changes = authorized.latest_changes(&context, range, limit).await?;
    Ok(Json(KeyUse {
        authors: changes.into_iter().map(author).collect(),
        watchers: watchers.into_iter().map(watcher).collect(),
        watcher_count: count as u64,
    }))
}
