//! `POST /v1/batch`: many independent operations in one request.
//!
//! `operation` checks and runs one of them, through the same calls as its own route. A task runs
//! all of a batch concurrently (`running`), and this file turns their results into a response.

mod operation;
mod running;

use axum::{
    Extension,
    body::Body,
    extract::State,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use http::{Uri, header::CONTENT_TYPE};
use mainstay_admin::Problem;
use mainstay_api::{
    BATCH_OPERATIONS_MAX, BatchRequest, BatchResponse, BatchResult, ErrorCode, TookEffect,
};
use mainstay_service::{Access, has_written};
use serde::Deserialize;

use self::running::{Finished, RunningBatch};
use crate::{
    request::{Context, Query, RequestInfo, large_json::LargeJson, query},
    response::{
        BatchResults, UNBUFFERED, json_writer,
        key_text::{self, OF_PAIRS},
        problem::ErrorResponse,
    },
    site_drain::UnavailableMarker,
    state::SharedState,
};

/// The largest batch as JSON. It has room for the largest value.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most bytes of keys and values in a response that is not a stream.
const RESULT_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Results with more bytes than this are written on another thread.
const INLINE_BYTES_MAX: usize = 1024 * 1024;

/// A stream is written in parts of about this size.
const PART_BYTES: usize = 128 * 1024;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct BatchQuery {
    /// Sends each result as a line of JSON as soon as it is known, in any order.
    stream: bool,
}

/// `POST /v1/batch`.
pub(super) async fn post(
    State(state): State<SharedState>,
    Extension(arrival): Extension<RequestInfo>,
    Context(mut context): Context,
    Query(BatchQuery { stream }): Query<BatchQuery>,
    uri: Uri,
    body: LargeJson<BatchRequest>,
) -> Result<BatchResults, ErrorResponse> {
    // Every user has this access; each operation is checked for the permissions that it needs.
    state.service.authorize(&context, "batch", Access::Status).await?;
    state.service.wait_for_room(&context).await?;
    let (BatchRequest { operations }, sent) =
        body.read_within(&state, &mut context, BODY_BYTES_MAX).await?;
    if operations.len() > BATCH_OPERATIONS_MAX {
        let detail = format!(
            "the batch has more than {BATCH_OPERATIONS_MAX} operations; nothing was done: split it"
        );
        return Err(Problem::bad_request(ErrorCode::TooManyOperations, detail).into());
    }
    if stream && context.dry_run {
        return Err(Problem::bad_parameter("stream", "cannot be combined with dry_run").into());
    }
    let (as_text, is_forced) = (query::switch(&uri, "text")?, sent.is_forced);
    drop(sent);
    let operations =
        operation::prepare_all(operations, &state, &context, &arrival, is_forced).await?;
    let batch = RunningBatch::start(state, context, arrival, operations);

    let (is_unavailable, response) =
        if stream { as_lines(batch, as_text).await } else { as_document(batch).await? };
    Ok(BatchResults(
        (is_unavailable.then_some(Extension(UnavailableMarker)), response).into_response(),
    ))
}

/// All results in order, and whether one has the status 503.
async fn as_document(mut batch: RunningBatch) -> Result<(bool, Response), Problem> {
    let (mut finished, mut bytes) = (Vec::with_capacity(batch.len()), 0);
    while let Some(next) = batch.next().await {
        for mut one in next.results {
            if bytes + one.bytes > RESULT_BYTES_MAX {
                one = Finished::small(too_large(&one.result));
            }
            bytes += one.bytes;
            finished.push(one);
        }
    }
    if finished.len() < batch.len() {
        return Err(Problem::outcome_unknown("the node stopped while the batch was running"));
    }
    let is_unavailable = finished.iter().any(Finished::is_unavailable);
    let write = move || {
        let mut results = vec![BatchResult::default(); finished.len()];
        for Finished { result, .. } in finished {
            let index = result.index;
            results[index] = result;
        }
        let failed = results.iter().filter(|result| result.error.is_some()).count();
        json_writer::to_bytes(&BatchResponse { failed, results })
    };
    let json =
        if bytes <= INLINE_BYTES_MAX { write() } else { mainstay_world::offload(write).await };
    Ok((is_unavailable, ([(CONTENT_TYPE, "application/json")], json).into_response()))
}

/// The error that takes the place of a result for which the response has no room.
fn too_large(result: &BatchResult) -> BatchResult {
    let (took_effect, effect) = if result.txn.as_ref().is_some_and(has_written) {
        (TookEffect::Yes, "the transaction took effect, but its result was left out")
    } else {
        (TookEffect::No, "this result was left out")
    };
    let detail = format!(
        "the results of the batch have more than {RESULT_BYTES_MAX} bytes, so {effect}; send fewer \
         operations at a time, or add ?stream=true to the URL"
    );
    let problem =
        Problem::bad_request(ErrorCode::AnswerTooLarge, "").of_all_steps(took_effect, detail);
    BatchResult { index: result.index, ..operation::failed(problem) }
}

/// A line for each result as it comes, and whether one of the first has the status 503.
async fn as_lines(mut batch: RunningBatch, as_text: bool) -> (bool, Response) {
    // The head leaves with the first results, and describes the node at that time.
    let first = batch.next().await.unwrap_or_default();
    let is_unavailable = first.results.iter().any(Finished::is_unavailable);
    let parts =
        futures_util::stream::unfold((batch, first), move |(mut batch, mut ready)| async move {
            if ready.results.is_empty() {
                ready = batch.next().await?;
            }
            let mut bytes = 0;
            let mut fits = |one: &&Finished| {
                let before = bytes;
                bytes += running::LINE_BYTES + one.bytes;
                before == 0 || bytes <= PART_BYTES
            };
            let count = ready.results.iter().take_while(&mut fits).count();
            let rest = ready.results.split_off(count);
            let part = std::mem::replace(&mut ready.results, rest);
            let is_small = part.iter().all(|one| one.bytes <= INLINE_BYTES_MAX);
            let write = move || lines(&part, as_text);
            let lines = if is_small { write() } else { mainstay_world::offload(write).await };
            Some((Ok::<_, !>(lines), (batch, ready)))
        });
    let media_type = [(CONTENT_TYPE, "application/x-ndjson")];
    (is_unavailable, (media_type, UNBUFFERED.clone(), Body::from_stream(parts)).into_response())
}

fn lines(finished: &[Finished], as_text: bool) -> Bytes {
    let bytes = finished.iter().map(|one| running::LINE_BYTES + one.bytes / 3 * 4).sum();
    let mut lines = Vec::with_capacity(bytes);
    for Finished { result, .. } in finished {
        if as_text {
            lines.extend(key_text::convert(json_writer::compact(result).into(), OF_PAIRS));
        } else {
            json_writer::append(&mut lines, result);
        }
        lines.push(b'\n');
    }
    lines.into()
}
