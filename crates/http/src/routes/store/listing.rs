//! `GET /v1/kv`: lists keys in pages, all at the same revision.

use axum::extract::State;
use bytes::Bytes;
use mainstay_admin::Problem;
use mainstay_api::Page;
use mainstay_kv::{KeyRange, RangeOutcome, RangeQuery};
use mainstay_service::PageBounds;
use serde::Deserialize;

use crate::{
    request::{
        Context, Json, Query, StoreResult,
        query::{self, Base64Bytes, BoundedNumber, Consistency, RawBytes},
    },
    response::ResponseRevision,
    routes::store::cursor::PageCursor,
    state::SharedState,
};

/// The size at which a page ends. Formatting a larger one would block other tasks for too long.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListQuery {
    /// Only keys with this prefix, percent-decoded.
    prefix: RawBytes,
    /// The prefix in base64.
    prefix_base64: Base64Bytes,
    /// The maximum number of keys in a page.
    limit: BoundedNumber<1, 10_000, 1_000>,
    /// The cursor of the previous page.
    cursor: Base64Bytes,
    /// Omits the values.
    keys_only: bool,
    /// Omits the pairs.
    count_only: bool,
    /// The revision to read; 0 for the present one.
    revision: Option<u64>,
    consistency: Consistency,
}

/// `GET /v1/kv`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<ListQuery>,
) -> StoreResult<Page> {
    let ListQuery { limit, keys_only, count_only, revision, consistency, .. } = query;
    let plus = query.prefix.plus("prefix", KeyRange::prefix);
    let prefix = query.prefix.or(query.prefix_base64, "prefix")?;
    let cursor = cursor(query.cursor, prefix.as_ref(), revision)?;
    let wanted = match &cursor {
        None => {
            let range = KeyRange::prefix(prefix.clone().unwrap_or_default());
            RangeQuery { revision: revision.unwrap_or_default(), ..RangeQuery::new(range) }
        }
        Some(cursor) => {
            let mut range = KeyRange::prefix(cursor.prefix.clone());
            range.start_after(&cursor.last_key);
            RangeQuery { revision: cursor.revision, ..RangeQuery::new(range) }
        }
    };
    let wanted = RangeQuery { limit: limit.0.into(), keys_only, count_only, ..wanted };
    // The cursor passes the count of the first page on.
    let bounds = PageBounds { bytes_max: PAGE_BYTES_MAX, counted: cursor.is_none() };
    let read =
        state.service.page(&context, query::consistency(consistency), &wanted, bounds).await?;

    let at = if wanted.revision == 0 { read.revision } else { wanted.revision };
    let count = cursor.as_ref().map_or(read.value.count, |cursor| cursor.count);
    if let Some(plus) = plus.filter(|_plus| count == 0) {
        plus.check(&state.service, &context, query::consistency(Consistency::Stale), at).await?;
    }
    let prefix = cursor.map(|cursor| cursor.prefix).or(prefix).unwrap_or_default();
    Ok((ResponseRevision::of_read(&read), Json(page(read.value, at, count, prefix))))
}

/// The cursor, if there is one; the other parameters must agree with it.
fn cursor(
    Base64Bytes(bytes): Base64Bytes,
    prefix: Option<&Bytes>,
    revision: Option<u64>,
) -> Result<Option<PageCursor>, Problem> {
    // Some clients send an empty cursor for the first page.
    let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else {
        return Ok(None);
    };
    let Some(cursor) = PageCursor::decode(&bytes) else {
        return Err(Problem::bad_parameter("cursor", "is not one that a page ended with"));
    };
    if prefix.is_some_and(|prefix| *prefix != cursor.prefix) {
        return Err(Problem::bad_parameter("cursor", "belongs to another prefix"));
    }
    if revision.is_some_and(|revision| revision != cursor.revision) {
        return Err(Problem::bad_parameter("cursor", "belongs to another revision"));
    }
    Ok(Some(cursor))
}

fn page(answer: RangeOutcome, revision: u64, count: u64, prefix: Bytes) -> Page {
    let last_key = answer.pairs.last().filter(|_pair| answer.more).map(|pair| pair.key.clone());
    let cursor = last_key.map(|last_key| PageCursor { revision, count, last_key, prefix }.encode());
    Page { revision, count, pairs: answer.pairs, cursor }
}
