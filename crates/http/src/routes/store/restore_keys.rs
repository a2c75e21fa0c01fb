//! `POST /v1/restore-keys`: puts the keys of some prefixes back as they were at a revision.
//!
//! The difference is written with ordinary transactions, which never overwrite a key that was
//! written meanwhile. Both states are held in memory, so they are limited; `mainstay restore-keys`
//! has no limit, and also reads archives.

use std::collections::BTreeMap;

use axum::extract::State;
use bytes::Bytes;
use mainstay_api::{KeysRestored, RestoreKeysRequest};
use mainstay_client::difference::{Difference, Outcome};
use mainstay_kv::{KeyRange, KeyValue, RangeQuery};
use mainstay_service::{Access, Consistency::Linearizable, PageBounds, RequestContext, Service};

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    problem::Problem,
    state::SharedState,
};

/// The most keys of each state, and their bytes.
const KEYS_MAX: usize = 50_000;
const BYTES_MAX: usize = 32 * 1024 * 1024;

const PAGE_KEYS: u64 = 1_000;
const PAGE: PageBounds = PageBounds { bytes_max: 1024 * 1024, counted: false };

pub(super) async fn post(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(mut request): Json<RestoreKeysRequest>,
) -> JsonResult<KeysRestored> {
    let (service, context) = (&state.service, &context);
    service.authorize(context, "restore_keys", Access::Administer).await?;
    if request.revision == 0 || request.prefixes.is_empty() {
        let detail = "revision is at least 1, and prefixes has at least one; nothing was done";
        return Err(Problem::bad_request("bad_request", detail));
    }
    keep_outermost(&mut request.prefixes);
    keep_outermost(&mut request.exclude);
    let then = pairs(service, context, &request, request.revision).await?;
    let difference = Difference::between(&then, &pairs(service, context, &request, 0).await?);
    let mut outcome = Outcome::default();
    let run = |txn| async move {
        service.txn(context, Linearizable, txn).await.map(|it| it.outcome.succeeded)
    };
    if let Err(error) = difference.write(&mut outcome, run).await {
        let (problem, written) = (Problem::from(error), outcome.written);
        if written == 0 || context.dry_run {
            return Err(problem);
        }
        let why = problem.detail();
        let detail =
            format!("keys put back so far: {written}; repeat the request for the rest: {why}");
        return Err(Problem::outcome_unknown(detail));
    }
    Ok(Json(KeysRestored {
        to_write: difference.writes() as u64,
        to_delete: difference.deletions() as u64,
        unchanged: difference.unchanged as u64,
        leased: difference.leased as u64,
        done: if context.dry_run { 0 } else { outcome.written as u64 },
        skipped: outcome.skipped,
    }))
}

/// Sorts the prefixes and drops those that another one covers, so that no key is read twice.
fn keep_outermost(prefixes: &mut Vec<Bytes>) {
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, kept| later.starts_with(kept));
}

/// Whether one of the `prefixes`, which [`keep_outermost`] has left, covers `key`.
fn covers(prefixes: &[Bytes], key: &Bytes) -> bool {
    let not_after = &prefixes[..prefixes.partition_point(|prefix| prefix <= key)];
    not_after.last().is_some_and(|prefix| key.starts_with(prefix))
}

/// The selected pairs at `revision`; with 0, each page is of the present.
async fn pairs(
    service: &Service,
    context: &RequestContext,
    request: &RestoreKeysRequest,
    revision: u64,
) -> Result<BTreeMap<Bytes, KeyValue>, Problem> {
    let (mut pairs, mut bytes) = (BTreeMap::new(), 0);
    for prefix in &request.prefixes {
        let range = KeyRange::prefix(prefix.clone());
        let mut query = RangeQuery { revision, limit: PAGE_KEYS, ..RangeQuery::new(range) };
        let mut more = true;
        while more {
            let page = service.page(context, Linearizable, &query, PAGE).await?.value;
            more = page.more;
            for pair in page.pairs {
                query.range.start_after(&pair.key);
                if !covers(&request.exclude, &pair.key) {
                    bytes += pair.key.len() + pair.value.len();
                    pairs.insert(pair.key.clone(), pair);
                }
            }
            if pairs.len() > KEYS_MAX || bytes > BYTES_MAX {
                let detail = format!(
                    "the prefixes have more than {KEYS_MAX} keys or {} MiB; nothing was done: \
                     restore them in parts",
                    BYTES_MAX >> 20
                );
                return Err(Problem::bad_request("answer_too_large", detail));
            }
        }
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_and_nested_prefixes_count_once_and_cover_the_same_keys() {
        let mut prefixes = ["b/x", "a/1", "a/", "b/x", "a/2/"].map(Bytes::from).to_vec();
        keep_outermost(&mut prefixes);
        assert_eq!(prefixes, ["a/", "b/x"]);
        let covered =
            ["a", "a/", "a/3", "b/", "b/xy", "c"].map(|key| covers(&prefixes, &key.into()));
        assert_eq!(covered, [false, true, true, false, true, false]);
    }
}
