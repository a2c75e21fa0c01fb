//! Keeps a standard `EventSource` connected through outages.
//!
//! Such a client reconnects whenever a stream ends, but gives up for good at any status other than 200.
//! So an error that may pass is sent to it as a stream without events.

use http::{
    HeaderMap, HeaderValue, Method, Response, StatusCode, Uri,
    header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE},
};

use crate::{
    request::query,
    response::{body::Body, problem::TemporaryProblem},
};

/// The line that tells a client to reconnect after a second; most wait three by default.
pub(crate) const RETRY: &str = "retry: 1000\n";

/// Whether a request is a watch that may come from an `EventSource`.
pub(crate) fn is_watch_of_event_source(method: &Method, uri: &Uri, headers: &HeaderMap) -> bool {
    matches!(uri.path(), "/v1/watch" | "/v1/watch/")
        && method == Method::GET
        && is_event_source(uri, headers)
}

/// Whether the client of a watch may be an `EventSource`. That accepts only events, and cannot send
/// headers of ours, so a client that sets a timeout gets the real status.
pub(crate) fn is_event_source(uri: &Uri, headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream")
        && !headers.contains_key("mainstay-timeout-ms")
        && query::switch(uri, "once") == Ok(false)
}

/// Replaces a temporary error by an empty stream, which has the problem in a comment.
pub(crate) fn ask_to_reconnect(response: &mut Response<Body>) {
    let Some(TemporaryProblem(document)) = response.extensions_mut().remove() else { return };
    let stream = [b": ", document.trim_ascii_end(), b"\n", RETRY.as_bytes(), b"\n"].concat();
    (*response.status_mut(), *response.body_mut()) = (StatusCode::OK, Body::full(stream.into()));
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
}
