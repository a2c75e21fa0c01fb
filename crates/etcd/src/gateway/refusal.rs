//! Errors of the gateway as JSON.
//!
//! Older clients read the field `error`, newer ones `message`; the document has both.

use axum::body::Body;
use http::{HeaderValue, Response, header::CONTENT_TYPE};
use serde::Serialize;
use tonic::Status;

use crate::gateway::json::http_status;

#[derive(Serialize)]
struct Document<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
    details: [(); 0],
}

/// The response to a failed call.
pub(crate) fn refusal(status: &Status) -> Response<Body> {
    let message = status.message();
    let document = Document { error: message, code: status.code().into(), message, details: [] };
    let json = serde_json::to_vec(&document).expect("it is numbers and text");
    let mut response = Response::new(Body::from(json));
    *response.status_mut() = http_status(status.code());
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    // Which limit refused the call, and when to try again.
    for name in ["retry-after", "mainstay-limit"] {
        let value =
            status.metadata().get(name).map(|value| HeaderValue::from_bytes(value.as_bytes()));
        if let Some(Ok(value)) = value {
            response.headers_mut().insert(name, value);
        }
    }
    response
}
