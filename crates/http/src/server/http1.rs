//! Serves a connection of HTTP/1.1 with hyper.

use std::{future::poll_fn, pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use hyper::{server::conn::http1::Builder, service::service_fn};
use hyper_util::rt::TokioIo;
use mainstay_world::PollWhenWoken;

use super::responder::{ClientConnection, HEAD_BYTES_MAX};
use crate::{
    request_body::RequestBody,
    server::{coalescing_stream::CoalescingStream, metered_stream::MeteredStream},
};

/// Serves the requests of `client` until the connection ends. After `closing`, it is closed as
/// soon as it is idle.
pub(super) async fn serve(
    stream: MeteredStream,
    client: &ClientConnection,
    closing: impl Future<Output = ()> + Send,
) -> hyper::Result<()> {
    let service = service_fn(|request| {
        let guard = Arc::clone(&client.open.state).begin_request();
        client
            .respond(RequestBody::of_http1(request))
            .map(|response| Ok::<_, !>(response.map(|body| guard.until_end_of(body))))
    });
    let stream = CoalescingStream::new(stream);
    // `response_headers` writes the date, since hyper would read the clock of the OS instead of the
    // node's. `pipeline_flush` must stay off. It delays responses while input is pending, so the
    // errors for malformed input and for too large heads would never be sent.
    let connection = Builder::new()
        .auto_date_header(false)
        .max_buf_size(HEAD_BYTES_MAX as usize)
        .serve_connection(TokioIo::new(stream.clone()), service);
    let mut connection = pin!(connection);
    let mut closing = PollWhenWoken::new(closing).fuse();
    poll_fn(|context| {
        let mut served = connection.as_mut().poll(context);
        // After the poll, so that a request that has already arrived is served.
        if served.is_pending() && closing.poll_unpin(context).is_ready() {
            connection.as_mut().graceful_shutdown();
            served = connection.as_mut().poll(context);
        }
        stream.send(context);
        served
    })
    .await
}
