//! Writes responses. The successful ones are here, and `problem` has the others.

pub(crate) mod body;
pub(crate) mod dry_run;
pub(crate) mod headers;
pub(crate) mod heartbeat;
pub(crate) mod json_writer;
pub(crate) mod key_text;
pub(crate) mod problem;

use axum::response::{IntoResponse, IntoResponseParts, ResponseParts};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS},
};
use mainstay_service::{Freshness, ReadResult, WriteResult};
use serde::Serialize;

use self::body::Body;

const REPEATED: HeaderName = HeaderName::from_static("mainstay-repeated");

/// A response in JSON.
pub(crate) fn json(headers: HeaderMap, content: &impl Serialize) -> Response<Body> {
    bytes(headers, "application/json", json_writer::to_bytes(content))
}

/// A response with a body of the given content type.
pub(crate) fn bytes(
    mut headers: HeaderMap,
    content_type: &'static str,
    content: Bytes,
) -> Response<Body> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    let mut response = Response::new(Body::full(content));
    *response.headers_mut() = headers;
    response
}

/// A response without a body.
pub(crate) fn empty(status: StatusCode, headers: HeaderMap) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    response
}

/// The response to `OPTIONS`.
pub(crate) fn options(mut headers: HeaderMap, allow: HeaderValue) -> Response<Body> {
    headers.insert(ALLOW, allow);
    empty(StatusCode::NO_CONTENT, headers)
}

/// Marks the repeated response to an earlier request.
pub(crate) fn repeated(mut response: Response<Body>, repeated: bool) -> Response<Body> {
    if repeated {
        response.headers_mut().insert(REPEATED, HeaderValue::from_static("true"));
    }
    response
}

/// The state of the store that a response is about, for its common headers. Without it, they
/// describe the present state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseRevision {
    pub(crate) revision: u64,
    pub(crate) freshness: Freshness,
    /// Whether this repeats the response to an earlier request.
    pub(crate) repeated: bool,
}

impl ResponseRevision {
    pub(crate) const fn new(revision: u64, freshness: Freshness) -> Self {
        Self { revision, freshness, repeated: false }
    }

    pub(crate) const fn of_read<T>(read: &ReadResult<T>) -> Self {
        Self::new(read.revision, read.freshness)
    }

    pub(crate) const fn of_write<T>(written: &WriteResult<T>) -> Self {
        Self { repeated: written.repeated, ..Self::new(written.revision, Freshness::Linearizable) }
    }
}

impl IntoResponseParts for ResponseRevision {
    type Error = !;

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, !> {
        parts.extensions_mut().insert(self);
        Ok(parts)
    }
}

/// Whether a response that is not about the store repeats the one to an earlier request.
pub(crate) struct Repeated(pub(crate) bool);

impl IntoResponseParts for Repeated {
    type Error = !;

    fn into_response_parts(self, mut parts: ResponseParts) -> Result<ResponseParts, !> {
        parts.headers_mut().extend(self.0.then_some((REPEATED, HeaderValue::from_static("true"))));
        Ok(parts)
    }
}

/// Adds the headers of every response but those of gRPC.
///
/// A cache would answer a linearizable read with an old value. Revalidation is not enough, because
/// an `ETag` is a revision, which a cluster that is created again reuses. A browser that sniffs
/// would render a stored value as a page.
pub(crate) fn forbid_caching_and_sniffing(headers: &mut HeaderMap) {
    headers.insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
}

/// The header of a stream of events that keeps nginx from holding them back until its buffer is
/// full.
pub(crate) static UNBUFFERED: [(HeaderName, &str); 1] =
    [(HeaderName::from_static("x-accel-buffering"), "no")];

/// A response of server-sent events, in parts that hold whole events.
pub(crate) struct EventStream(pub(crate) BoxStream<'static, Bytes>);

impl IntoResponse for EventStream {
    fn into_response(self) -> axum::response::Response {
        let body = axum::body::Body::from_stream(self.0.map(Ok::<_, !>));
        ([(CONTENT_TYPE, "text/event-stream")], body).into_response()
    }
}

/// The results of a batch: one JSON document, or a stream with a line for each.
pub(crate) struct BatchResults(pub(crate) axum::response::Response);

impl IntoResponse for BatchResults {
    fn into_response(self) -> axum::response::Response {
        self.0
    }
}

/// A response in plain text.
pub(crate) struct TextResponse(pub(crate) String);

impl IntoResponse for TextResponse {
    fn into_response(self) -> axum::response::Response {
        ([(CONTENT_TYPE, "text/plain")], self.0).into_response()
    }
}
