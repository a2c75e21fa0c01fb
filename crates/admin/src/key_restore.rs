//! Puts keys back as they were: the one comparison behind the command, the route and the job.
//!
//! The old and the present state arrive as [`KeyPages`], from a store, a client or an archive. A
//! [`Comparison`] turns them into one [`Difference`] after the other. The job writes each as it comes;
//! the command and the route find the whole difference first.

mod comparison;
mod difference;
mod selection;

use std::collections::VecDeque;

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use mainstay_api::{ErrorCode, KeyRestoreRequest, KeysRestored, Understood};
use mainstay_kv::{KeyRange, KeyValue, RangeQuery};
use mainstay_service::{Consistency::Linearizable, PageBounds, RequestContext, Service};

pub use self::{
    comparison::Comparison,
    difference::{Difference, Outcome},
    selection::KeySelection,
};
use crate::{node::Call, problem::Problem};

const PAGE_KEYS: u64 = 1_000;
const PAGE_BOUNDS: PageBounds = PageBounds { bytes_max: 1024 * 1024, counted: false };

/// The most keys that one request compares, and the most bytes that it writes. The job has no limit.
const KEYS_MAX: usize = 50_000;
const BYTES_MAX: usize = 32 * 1024 * 1024;

const USE_THE_JOB: &str = "send the request to POST /v1/backup/restore-keys";

/// Pairs in the order of their keys. A page may be empty.
pub type KeyPages<'a, E> = BoxStream<'a, Result<Vec<KeyValue>, E>>;

/// Puts keys back as they were at a revision of the store's own history.
///
/// # Errors
/// The user may not read and write the keys, the revision cannot be read, or the difference is too
/// large.
pub async fn from_history(
    call: Call,
    request: KeyRestoreRequest,
) -> Result<Understood<KeysRestored>, Problem> {
    // Each read and write is checked against the permissions of the user.
    call.admit_user("restore_keys").await?;
    let (service, context) = (&call.node.service, &call.context);
    if request.time.is_some() {
        let detail = format!("this route takes no \"time\", and nothing was done; {USE_THE_JOB}");
        return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
    }
    let Some(revision) = request.revision.filter(|revision| *revision > 0) else {
        let detail = "give a \"revision\" of at least 1; nothing was done";
        return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
    };
    let keys = KeySelection::of(&request)?;
    let compared_revision = request.compared_revision.unwrap_or_default();
    let difference = whole_difference(service, context, &keys, [revision, compared_revision]).await;
    let difference = difference.map_err(|problem| match problem.code() {
        ErrorCode::Compacted => problem.with_advice(&format!("to read the archive, {USE_THE_JOB}")),
        _ => problem,
    })?;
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
    let restored = KeysRestored {
        to_write: difference.writes() as u64,
        to_delete: difference.deletions() as u64,
        unchanged: difference.unchanged as u64,
        leased: difference.leased as u64,
        done: if context.dry_run { 0 } else { outcome.written as u64 },
        skipped: outcome.skipped,
    };
    let understood = keys.describe(&format!("revision {revision}"));
    Ok(Understood::new(restored, Some(understood), keys.named_prefixes()))
}

/// The difference between the states at two revisions, of which the second is 0 for the present.
async fn whole_difference(
    service: &Service,
    context: &RequestContext,
    keys: &KeySelection,
    revisions: [u64; 2],
) -> Result<Difference, Problem> {
    let read = |query| async move { page(service, context, &query).await };
    let [then, now] = revisions.map(|revision| store_pages(keys, revision, read));
    let (mut comparison, mut whole, mut bytes) =
        (Comparison::new(keys, then, now), Difference::default(), 0);
    while let Some(difference) = comparison.next().await? {
        bytes += difference.written_bytes();
        whole.append(difference);
        // Each state may have the most keys, and none of them in common.
        if whole.keys() > 2 * KEYS_MAX || bytes > BYTES_MAX {
            let detail = format!(
                "the prefixes have more than {KEYS_MAX} keys or {} MiB, and nothing was done; \
                 {USE_THE_JOB}, which has no limit",
                BYTES_MAX >> 20
            );
            return Err(Problem::bad_request(ErrorCode::AnswerTooLarge, detail));
        }
    }
    Ok(whole)
}

/// Some pairs of this cluster, and whether their range has more.
pub(crate) type StorePage = (Vec<KeyValue>, bool);

/// Reads one page for [`store_pages`].
pub(crate) async fn page(
    service: &Service,
    context: &RequestContext,
    query: &RangeQuery,
) -> Result<StorePage, Problem> {
    let page = service.page(context, Linearizable, query, PAGE_BOUNDS).await?.value;
    Ok((page.pairs, page.more))
}

/// The state of `keys` in this cluster at `revision`; with 0, each page is of the present.
pub(crate) fn store_pages<'a, E, F: Future<Output = Result<StorePage, E>> + Send + 'a>(
    keys: &KeySelection,
    revision: u64,
    read: impl Fn(RangeQuery) -> F + Copy + Send + 'a,
) -> KeyPages<'a, E> {
    let unread: VecDeque<_> = keys.prefixes().iter().cloned().map(KeyRange::prefix).collect();
    let pages = stream::try_unfold(unread, move |mut unread| async move {
        let Some(range) = unread.front_mut() else { return Ok(None) };
        let query = RangeQuery { revision, limit: PAGE_KEYS, ..RangeQuery::new(range.clone()) };
        let (pairs, has_more) = read(query).await?;
        match pairs.last().filter(|_last| has_more) {
            Some(last) => range.start_after(&last.key),
            None => drop(unread.pop_front()),
        }
        Ok(Some((pairs, unread)))
    });
    pages.boxed()
}
