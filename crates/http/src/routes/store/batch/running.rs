//! Runs the operations of a batch concurrently, in a task of their own.
//!
//! An operation holds a slot of admission control until it ends, so it must not depend on whether
//! its client reads the response. Results that wait to be sent count as that client's unsent bytes.

use std::{future::poll_fn, task::Poll};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use http::Method;
use mainstay_api::BatchResult;
use mainstay_service::{
    COUNTED_RESPONSE_BYTES_MIN, Holding, Remote, RequestContext, has_written, txn_bytes,
};
use mainstay_world::Instant;
use tokio::sync::mpsc;

use super::operation::{Kind, Prepared, failed};
use crate::{
    fast_path,
    request::RequestInfo,
    response::problem::is_planned,
    state::{RunningRequestGuard, SharedState},
};

/// About the length of a result in JSON, without its keys and values.
pub(super) const LINE_BYTES: usize = 160;

/// A batch whose operations are running. They are cancelled when it is dropped.
pub(super) struct RunningBatch {
    finished: mpsc::UnboundedReceiver<FinishedTogether>,
    len: usize,
}

/// The operations that have ended at about the same time.
#[derive(Default)]
pub(super) struct FinishedTogether {
    pub(super) results: Vec<Finished>,
    _small_results: Option<Holding>,
}

/// An operation that has ended.
pub(super) struct Finished {
    pub(super) result: BatchResult,
    /// The size of its keys and values.
    pub(super) bytes: usize,
    /// Counts a large result immediately, so that the next read of the same batch sees it.
    held: Option<Holding>,
}

impl RunningBatch {
    pub(super) fn start(
        state: SharedState,
        context: RequestContext,
        arrival: RequestInfo,
        operations: Vec<Prepared>,
    ) -> Self {
        // It never has more messages than the batch has operations.
        let (sender, finished) = mpsc::unbounded_channel();
        let len = operations.len();
        // With tokio's budget, all operations but the first 128 would be polled in vain.
        let running = tokio::task::unconstrained(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = run(&state, &context, &arrival, operations, &sender) => {}
            }
        });
        #[expect(clippy::disallowed_methods, reason = "a task for one request")]
        mainstay_world::spawn(running);
        Self { finished, len }
    }

    /// The number of operations.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// The next results, at least one; `None` after the last.
    pub(super) async fn next(&mut self) -> Option<FinishedTogether> {
        self.finished.recv().await
    }
}

async fn run(
    state: &SharedState,
    context: &RequestContext,
    arrival: &RequestInfo,
    operations: Vec<Prepared>,
    sender: &mpsc::UnboundedSender<FinishedTogether>,
) {
    let kinds: Vec<_> = operations.iter().map(Prepared::kind).collect();
    // A node that stops waits for the batch, also after the head of a stream has left.
    let _running = RunningRequestGuard::enter(state);
    let check_bytes = state.service.result_check(context);
    let mut running: FuturesUnordered<_> = operations
        .into_iter()
        .enumerate()
        .map(|(index, operation)| {
            let numbered =
                move |done: Result<_, _>| BatchResult { index, ..done.unwrap_or_else(failed) };
            operation.run(&state.service).map(numbered)
        })
        .collect();
    while !running.is_empty() {
        let (mut results, mut small_bytes) = (Vec::new(), 0);
        poll_fn(|task| {
            while let Poll::Ready(Some(mut result)) = running.poll_next_unpin(task) {
                let is_read =
                    result.get.is_some() || result.txn.as_ref().is_some_and(|it| !has_written(it));
                if is_read && let Err(refusal) = check_bytes(small_bytes) {
                    result = BatchResult { index: result.index, ..failed(refusal.into()) };
                }
                let finished = Finished::new(result, &arrival.client);
                if finished.held.is_none() {
                    small_bytes += LINE_BYTES + finished.bytes;
                }
                results.reserve(running.len() + 1);
                results.push(finished);
            }
            if results.is_empty() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
        results.shrink_to_fit();
        count(state, arrival.started, &kinds, &results);
        let _small_results = arrival.client.hold_unsent(small_bytes);
        let _unless_cancelled = sender.send(FinishedTogether { results, _small_results });
    }
}

/// Counts each operation in the metrics, as a request to its own route.
fn count(state: &SharedState, started: Instant, kinds: &[Option<Kind>], results: &[Finished]) {
    let took = started.elapsed();
    let kind_of = |one: &Finished| kinds[one.result.index];
    for alike in results.chunk_by(|one, next| kind_of(one) == kind_of(next)) {
        let (method, route) = match kind_of(&alike[0]) {
            Some(Kind::Get) => (Method::GET, fast_path::PATH),
            Some(Kind::Put) => (Method::PUT, fast_path::PATH),
            Some(Kind::Delete) => (Method::DELETE, fast_path::PATH),
            Some(Kind::Txn) => (Method::POST, "/v1/txn"),
            Some(Kind::KeepAlive) => (Method::POST, "/v1/leases/{id}/keep-alive"),
            None => continue,
        };
        let counts = state.requests.route(route.to_owned());
        for Finished { result, .. } in alike {
            let status = result.error.as_ref().map_or(200, |problem| problem.status);
            let is_failure = status >= 500 && !result.error.as_deref().is_some_and(is_planned);
            counts.count_status(&method, status, is_failure, took);
        }
    }
}

impl Finished {
    fn new(result: BatchResult, client: &Remote) -> Self {
        let pair = result.get.as_ref().and_then(|found| found.pair.as_ref());
        let bytes = pair.map_or(0, |pair| pair.key.len() + pair.value.len())
            + result.txn.as_ref().map_or(0, txn_bytes);
        let held =
            (bytes >= COUNTED_RESPONSE_BYTES_MIN).then(|| client.hold_unsent(bytes)).flatten();
        Self { result, bytes, held }
    }

    /// A result without keys and values.
    pub(super) const fn small(result: BatchResult) -> Self {
        Self { result, bytes: 0, held: None }
    }

    pub(super) fn is_unavailable(&self) -> bool {
        self.result.error.as_ref().is_some_and(|problem| problem.status == 503)
    }
}
