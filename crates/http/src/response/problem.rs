//! Writes errors as responses. `mainstay_admin` assigns the status and the code of each.

use axum::response::IntoResponse;
use http::{
    HeaderMap, HeaderValue, Response, StatusCode,
    header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
};
use mainstay_admin::{Problem, ProblemDetails};
use mainstay_api::{ErrorCode, ReadOnly};
use mainstay_monitoring::PlannedRefusal;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::{
    response::{self, body::Body, json_writer},
    route_table,
};

/// The most routes that the error for an unknown path suggests.
const SIMILAR_ROUTES_MAX: usize = 5;

/// A [`Problem`] as the error of a handler or an extractor.
#[derive(Debug)]
pub struct ErrorResponse(pub Problem);

/// Marks the response to an error that may pass, and holds its document.
#[derive(Debug, Clone)]
pub(crate) struct TemporaryProblem(pub(crate) bytes::Bytes);

#[derive(Serialize)]
struct Extended<'a> {
    #[serde(flatten)]
    document: &'a mainstay_api::Problem,
    #[serde(flatten)]
    members: Map<String, Value>,
}

impl<E: Into<Problem>> From<E> for ErrorResponse {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> axum::response::Response {
        respond(self.0, HeaderMap::new()).into_response()
    }
}

/// The problem of a path without a route.
pub fn unknown_route(path: &str) -> Problem {
    // As from a base URL with a trailing slash.
    let detail = if path.starts_with("//") {
        let plain = format!("/{}", path.trim_matches('/'));
        format!("look not at {path:?}, which has a double slash, but at {plain:?}")
    } else {
        let similar = route_table::similar_to(path)
            .map(|route| format!("; see {} {} ({})", route.method, route.path, route.summary));
        let similar: String = similar.take(SIMILAR_ROUTES_MAX).collect();
        format!("there is nothing at {path:?}{similar}; GET /v1 lists all routes")
    };
    Problem::new(StatusCode::NOT_FOUND, ErrorCode::UnknownRoute, "No such route", detail)
}

/// The response for `problem`, with the common `headers`.
pub(crate) fn respond(problem: Problem, mut headers: HeaderMap) -> Response<Body> {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
    let ProblemDetails { document, members, allow, repeated, .. } = problem.into_details();
    if document.status == StatusCode::UNAUTHORIZED.as_u16() {
        // This header makes browsers prompt for a name and a password.
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"mainstay\""));
    }
    if let Some(after_ms) = document.retry_after_ms {
        // In seconds, rounded up; the document has the exact time.
        headers.insert(RETRY_AFTER, HeaderValue::from(after_ms.div_ceil(1_000)));
    }
    if let Some(allow) = allow {
        headers.insert(ALLOW, allow);
    }
    let body = if members.is_empty() {
        json_writer::to_bytes(&document)
    } else {
        json_writer::to_bytes(&Extended { document: &document, members })
    };
    let is_temporary = document.status == 429 || document.status >= 500;
    let temporary = is_temporary.then(|| TemporaryProblem(body.clone()));
    let mut response = Response::new(Body::full(body));
    if let Some(temporary) = temporary {
        response.extensions_mut().insert(temporary);
    }
    *response.status_mut() =
        StatusCode::from_u16(document.status).expect("it was made from a status code");
    *response.headers_mut() = headers;
    if is_planned(&document) {
        response.extensions_mut().insert(PlannedRefusal);
    }
    response::repeated(response, repeated)
}

/// Whether a write was refused as an operator intended.
pub(crate) fn is_planned(problem: &mainstay_api::Problem) -> bool {
    matches!(problem.read_only(), Some(ReadOnly::Operator | ReadOnly::Import))
}

/// The problem for a route that only another port serves.
pub(crate) fn not_on_this_port(detail: &'static str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, ErrorCode::UnknownRoute, "Not on this port", detail)
}
