//! `GET /v1/kv`: lists keys in pages, all at the same revision.

use bytes::Bytes;
use mainstay_api::Page;
use mainstay_kv::{KeyRange, RangeAnswer, RangeQuery};
use mainstay_service::PageBounds;

use crate::{
    answer, context,
    fast_path::consistency,
    front::SharedFront,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    routes::store::cursor::Cursor,
};

const LIMIT_DEFAULT: u64 = 1_000;
const LIMIT_MAX: u64 = 10_000;

/// The size at which a page ends. Formatting a larger one would block other tasks for too long.
const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

const KNOWN: [&str; 8] = [
    "prefix",
    "prefix_base64",
    "limit",
    "cursor",
    "keys_only",
    "count_only",
    "revision",
    "consistency",
];

/// `GET /v1/kv`.
pub(crate) async fn get(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let query = Query::parse(request.uri().query(), &KNOWN)?;
    let limit = query.number("limit")?.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad_parameter("limit", "is 1 to 10000"));
    }
    let prefix = query.bytes("prefix", "prefix_base64")?;
    let revision = query.number("revision")?;
    let cursor = cursor(&query, prefix.as_ref(), revision)?;
    let keys_only = query.flag("keys_only")?;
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
    let wanted = RangeQuery { limit, keys_only, count_only: query.flag("count_only")?, ..wanted };
    let consistency = consistency(&query)?;
    // The cursor passes the count of the first page on.
    let bounds = PageBounds { bytes_max: PAGE_BYTES_MAX, counted: cursor.is_none() };
    let read = front.door.page(&context, consistency, &wanted, bounds).await?;

    let at = if wanted.revision == 0 { read.revision } else { wanted.revision };
    let count = cursor.as_ref().map_or(read.answer.count, |cursor| cursor.count);
    let prefix = cursor.map(|cursor| cursor.prefix).or(prefix).unwrap_or_default();
    let page = page(read.answer, at, count, prefix);
    Ok(answer::json(front.stamp.read(read.revision, read.freshness), &page))
}

/// The cursor, if there is one; the other parameters must agree with it.
fn cursor(
    query: &Query<'_>,
    prefix: Option<&Bytes>,
    revision: Option<u64>,
) -> Result<Option<Cursor>, Problem> {
    // Some clients send an empty cursor for the first page.
    let Some(bytes) = query.base64("cursor")?.filter(|bytes| !bytes.is_empty()) else {
        return Ok(None);
    };
    let Some(cursor) = Cursor::decode(&bytes) else {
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

fn page(answer: RangeAnswer, revision: u64, count: u64, prefix: Bytes) -> Page {
    let last_key = answer.pairs.last().filter(|_pair| answer.more).map(|pair| pair.key.clone());
    let cursor = last_key.map(|last_key| Cursor { revision, count, last_key, prefix }.encode());
    Page { revision, count, pairs: answer.pairs, cursor }
}
