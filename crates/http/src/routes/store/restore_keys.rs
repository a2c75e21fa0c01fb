//! `POST /v1/restore-keys`: puts the keys of some prefixes back as they were at a revision.
//!
//! The whole difference is found before any of it is written, so its size is limited. The job at
//! `POST /v1/backup/restore-keys` has no limit, and also reads the archive.

use axum::extract::State;
use mainstay_api::{ErrorCode, KeyRestoreRequest, KeysRestored, Understood};
use mainstay_client::difference::{Change, Difference, Outcome};
use mainstay_service::{Access, Consistency::Linearizable, RequestContext, Service};

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    key_restore::{Comparison, KeySelection, StorePages},
    problem::Problem,
    state::SharedState,
};

/// The most keys that are compared, and the most bytes that are written.
const KEYS_MAX: usize = 50_000;
const BYTES_MAX: usize = 32 * 1024 * 1024;

const USE_THE_JOB: &str = "send the request to POST /v1/backup/restore-keys";

pub(super) async fn post(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(request): Json<KeyRestoreRequest>,
) -> JsonResult<Understood<KeysRestored>> {
    let (service, context) = (&state.service, &context);
    service.authorize(context, "restore_keys", Access::Administer).await?;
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
    Ok(Json(Understood::new(restored, Some(understood), keys.named_prefixes())))
}

/// The difference between the states at two revisions, of which the second is 0 for the present.
async fn whole_difference(
    service: &Service,
    context: &RequestContext,
    keys: &KeySelection,
    revisions: [u64; 2],
) -> Result<Difference, Problem> {
    let [mut then, mut now] = revisions.map(|revision| StorePages::new(keys, revision));
    let (mut comparison, mut whole, mut bytes) = (Comparison::new(keys), Difference::default(), 0);
    while !comparison.is_finished() {
        while comparison.then.needs_page() {
            comparison.then.add(then.next(service, context).await?);
        }
        while comparison.now.needs_page() {
            comparison.now.add(now.next(service, context).await?);
        }
        let Difference { changes, unchanged, leased } = comparison.next_difference();
        bytes += changes.iter().map(written_bytes).sum::<usize>();
        whole.changes.extend(changes);
        (whole.unchanged, whole.leased) = (whole.unchanged + unchanged, whole.leased + leased);
        // Each state may have the most keys, and none of them in common.
        if whole.changes.len() + whole.unchanged + whole.leased > 2 * KEYS_MAX || bytes > BYTES_MAX
        {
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

const fn written_bytes(change: &Change) -> usize {
    match change {
        Change::Write { key, value, .. } => key.len() + value.len(),
        Change::Delete { .. } => 0,
    }
}
