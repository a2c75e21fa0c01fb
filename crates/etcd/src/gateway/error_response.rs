//! Errors of the gateway as JSON.
//!
//! Older clients read the field `error`, newer ones `message`; the document has both.

use bytes::Bytes;
use http::{HeaderValue, Response, header::CONTENT_TYPE};
use http_body_util::Full;
use serde::Serialize;
use tonic::{Code, Status, body::Body};

#[derive(Serialize)]
struct ErrorDocument<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
    details: [(); 0],
}

/// The response to a failed call.
pub(crate) fn refusal(status: &Status) -> Response<Body> {
    let message = status.message();
    let document =
        ErrorDocument { error: message, code: status.code().into(), message, details: [] };
    let json = serde_json::to_vec(&document).expect("it is numbers and text");
    let mut response = Response::new(Body::new(Full::<Bytes>::from(json)));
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

/// Formats the last line of a failed stream. It has both the names that older and that newer
/// clients expect.
pub(super) fn last_line(status: &Status) -> Bytes {
    #[derive(Serialize)]
    struct Line<'a> {
        error: Error<'a>,
    }
    #[derive(Serialize)]
    struct Error<'a> {
        code: i32,
        grpc_code: i32,
        http_code: u16,
        http_status: &'a str,
        message: &'a str,
        details: [(); 0],
    }
    let code: i32 = status.code().into();
    let http = http_status(status.code());
    let error = Error {
        code,
        grpc_code: code,
        http_code: http.as_u16(),
        http_status: http.canonical_reason().unwrap_or_default(),
        message: status.message(),
        details: [],
    };
    let mut line = serde_json::to_vec(&Line { error }).expect("it is numbers and text");
    line.push(b'\n');
    Bytes::from(line)
}

/// The HTTP status for a gRPC code, as in grpc-gateway.
const fn http_status(code: Code) -> http::StatusCode {
    use http::StatusCode as Http;

    match code {
        Code::Ok => Http::OK,
        Code::Cancelled => Http::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => Http::BAD_REQUEST,
        Code::DeadlineExceeded => Http::GATEWAY_TIMEOUT,
        Code::NotFound => Http::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => Http::CONFLICT,
        Code::PermissionDenied => Http::FORBIDDEN,
        Code::Unauthenticated => Http::UNAUTHORIZED,
        Code::ResourceExhausted => Http::TOO_MANY_REQUESTS,
        Code::Unimplemented => Http::NOT_IMPLEMENTED,
        Code::Unavailable => Http::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => Http::INTERNAL_SERVER_ERROR,
    }
}
