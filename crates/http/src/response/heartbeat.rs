//! `?progress_ms=`: a request that waits shows that it is alive.
//!
//! The response becomes a stream of server-sent events: `waiting` at every interval, and then `result`
//! or `problem` with the JSON of the ordinary response. An error within the first interval is still an
//! ordinary response with its status.

use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http_body_util::BodyExt as _;
use mainstay_world::{BoxFuture, timeout};

use crate::response::{EventStream, UNBUFFERED};

const WAITING: Bytes = Bytes::from_static(b"event: waiting\ndata: {}\n\n");

/// The response of `handler`, with a heartbeat at every `interval` until it comes. The handler is
/// dropped if the client hangs up.
pub(crate) async fn respond(
    interval: Duration,
    mut handler: BoxFuture<'static, Response>,
) -> Response {
    match timeout(interval, &mut handler).await {
        Ok(response) if !response.status().is_success() => response,
        Ok(response) => {
            let (mut head, body) = response.into_parts();
            head.headers.remove(CONTENT_LENGTH);
            head.headers.remove(CONTENT_TYPE);
            (head, EventStream(stream::once(last_event("result", body)).boxed())).into_response()
        }
        Err(_still_waiting) => {
            let later = stream::unfold(Some(handler), move |handler| next_event(interval, handler));
            (UNBUFFERED.clone(), EventStream(stream::iter([WAITING]).chain(later).boxed()))
                .into_response()
        }
    }
}

/// The next event, and the handler unless it has responded.
async fn next_event(
    interval: Duration,
    handler: Option<BoxFuture<'static, Response>>,
) -> Option<(Bytes, Option<BoxFuture<'static, Response>>)> {
    let mut handler = handler?;
    let Ok(response) = timeout(interval, &mut handler).await else {
        return Some((WAITING, Some(handler)));
    };
    let name = if response.status().is_success() { "result" } else { "problem" };
    Some((last_event(name, response.into_body()).await, None))
}

async fn last_event(name: &str, body: axum::body::Body) -> Bytes {
    // These responses are in memory, and their JSON has one line.
    let json = body.collect().await.unwrap_or_default().to_bytes();
    [b"event: ", name.as_bytes(), b"\ndata: ", json.trim_ascii_end(), b"\n\n"].concat().into()
}
