//! Ends streams when the node stops, loses its leader, or has a damaged store.
//!
//! A stopping node waits for running calls. Streams have no end of their own, so they end with an
//! error that makes clients continue on another node.

use std::{future::Future, pin::Pin, sync::Arc, task::Poll, time::Duration};

use futures_util::{FutureExt as _, Stream, stream::poll_fn};
use mainstay_world::{Instant, PollWhenWoken};
use tokio::sync::watch;
use tonic::Status;

use crate::{error, state::ApiState};

/// A stream of responses.
pub(crate) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Ends `stream` with the error "server stopped" once `stopping` is true.
pub(crate) fn until_stopped<T: 'static>(
    stream: impl Stream<Item = Result<T, Status>> + Send + 'static,
    stopping: watch::Receiver<bool>,
) -> ResponseStream<T> {
    until(Box::pin(stream), stopped(stopping).map(|()| error::server_stopped()))
}

/// Waits until `stopping` is true.
pub(crate) async fn stopped(mut stopping: watch::Receiver<bool>) {
    // The API also stops when its sender is dropped.
    let _either = stopping.wait_for(|stopping| *stopping).await;
}

/// Ends a `stream` of the store's data once the store is damaged.
pub(crate) fn until_damaged<T: 'static>(
    stream: ResponseStream<T>,
    api: &ApiState,
) -> ResponseStream<T> {
    let damaged = api.service.store_damaged();
    until(stream, async move { error::from_service(damaged.await) })
}

/// Ends `stream` with the error that `end` returns.
pub(crate) fn until<T: 'static>(
    mut stream: ResponseStream<T>,
    end: impl Future<Output = Status> + Send + 'static,
) -> ResponseStream<T> {
    let mut end = PollWhenWoken::new(end);
    let mut has_ended = false;
    Box::pin(poll_fn(move |context| {
        if has_ended {
            return Poll::Ready(None);
        }
        if let Poll::Ready(status) = end.poll_unpin(context) {
            has_ended = true;
            return Poll::Ready(Some(Err(status)));
        }
        stream.as_mut().poll_next(context)
    }))
}

/// The interval of checks for a leader, and the number of failed ones in a row that end a stream.
const LEADER_CHECK: Duration = Duration::from_millis(300);
const LEADERLESS_CHECKS_MAX: u32 = 3;

/// How long a check waits for an election that is under way.
const ELECTION_MAX: Duration = Duration::from_secs(30);

/// Ends `responses` with the error "no leader" once there is none, if the client `requires_leader`
/// (`hasleader`).
///
/// The client then continues on another node, instead of waiting at one that is cut off. An election
/// does not end a stream.
pub(crate) fn until_leaderless<T: 'static>(
    responses: ResponseStream<T>,
    api: &Arc<ApiState>,
    requires_leader: bool,
) -> ResponseStream<T> {
    if !requires_leader {
        return responses;
    }
    let api = Arc::clone(api);
    until(responses, async move {
        let mut leaderless = 0;
        while leaderless < LEADERLESS_CHECKS_MAX {
            mainstay_world::sleep(LEADER_CHECK).await;
            let has_leader = api.require_leader(Instant::now() + ELECTION_MAX).await.is_ok();
            leaderless = if has_leader { 0 } else { leaderless + 1 };
        }
        error::no_leader()
    })
}
