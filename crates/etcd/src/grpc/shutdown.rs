//! Ends streams when the node stops, or its store is damaged.
//!
//! A stopping node waits for running calls. Streams have no end of their own, so they end with an
//! error that makes clients continue on another node.

use std::{future::Future, pin::Pin, task::Poll};

use futures_util::{FutureExt as _, Stream, stream::poll_fn};
use mainstay_world::PollWhenWoken;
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
