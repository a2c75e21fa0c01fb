//! Successful answers; `problem` has the others.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header::CONTENT_TYPE};
pub use mainstay_monitoring::milliseconds;
use serde::Serialize;

use crate::{body::Body, json_writer};

const REPEATED: HeaderName = HeaderName::from_static("mainstay-repeated");

/// An answer in JSON.
pub fn json(headers: HeaderMap, answer: &impl Serialize) -> Response<Body> {
    bytes(headers, "application/json", json_writer::to_bytes(answer))
}

/// An answer with a body of the given content type.
pub fn bytes(mut headers: HeaderMap, content_type: &'static str, content: Bytes) -> Response<Body> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    let mut response = Response::new(Body::full(content));
    *response.headers_mut() = headers;
    response
}

/// Marks the repeated answer to an earlier request.
pub fn repeated(mut response: Response<Body>, repeated: bool) -> Response<Body> {
    if repeated {
        response.headers_mut().insert(REPEATED, HeaderValue::from_static("true"));
    }
    response
}
