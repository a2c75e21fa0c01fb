//! The extractors of handlers. They take the place of axum's, because they are strict and reject
//! with a [`Problem`] that names the parameter or field.

pub(crate) mod conditions;
pub(crate) mod context;
pub(crate) mod event_source;
pub(crate) mod json;
pub(crate) mod large_json;
pub(crate) mod lock;
pub(crate) mod misplaced_input;
pub(crate) mod named_keys;
pub(crate) mod query;
pub(crate) mod raw_plus;
pub(crate) mod recent_commands;

use std::sync::Arc;

use axum::{
    extract::{FromRequest, FromRequestParts, Request, path::ErrorKind, rejection::PathRejection},
    response::{IntoResponse, Response},
};
use http::{header::CONTENT_TYPE, request::Parts};
use mainstay_admin::{Call, Problem};
use mainstay_api::ErrorCode;
use mainstay_service::{Priority, Remote, RequestContext};
use mainstay_world::Instant;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    response::{ResponseRevision, json_writer, problem::ErrorResponse},
    state::SharedState,
};

/// The result of a handler.
pub(crate) type JsonResult<T> = Result<Json<T>, ErrorResponse>;

/// The result of a handler that reads or writes the replicated store.
pub(crate) type StoreResult<T> = Result<(ResponseRevision, Json<T>), ErrorResponse>;

/// What is known about a request before it is routed; one of its extensions.
#[derive(Debug, Clone)]
pub struct RequestInfo {
    pub(crate) client: Remote,
    pub(crate) started: Instant,
    /// Whether the node was stopping then.
    pub(crate) is_stopping: bool,
    pub(crate) dry_run: bool,
}

impl RequestInfo {
    /// That of the request with these extensions.
    pub fn of(extensions: &http::Extensions) -> &Self {
        extensions.get().expect("the dispatcher adds it to every request")
    }

    /// The context of the request.
    pub fn context(&self, priority: Priority, head: &Parts) -> Result<RequestContext, Problem> {
        let context = context::read(self.client.clone(), self.started, priority, head)?;
        Ok(RequestContext { dry_run: self.dry_run, ..context })
    }
}

/// The request context. Its priority is that of the route's layer, and urgent without one.
pub struct Context(pub RequestContext);

impl<S: Sync> FromRequestParts<S> for Context {
    type Rejection = ErrorResponse;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, ErrorResponse> {
        let priority = head.extensions.get().copied().unwrap_or(Priority::Urgent);
        Ok(Self(RequestInfo::of(&head.extensions).context(priority, head)?))
    }
}

/// The request as a call to `mainstay_admin`.
pub struct Admin(pub Call);

impl FromRequestParts<SharedState> for Admin {
    type Rejection = ErrorResponse;

    async fn from_request_parts(
        head: &mut Parts,
        state: &SharedState,
    ) -> Result<Self, ErrorResponse> {
        let Context(context) = Context::from_request_parts(head, state).await?;
        Ok(Self(Call { node: Arc::clone(&state.node), context }))
    }
}

/// The parameters in the path.
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(head: &mut Parts, state: &S) -> Result<Self, ErrorResponse> {
        let extracted = axum::extract::Path::from_request_parts(head, state).await;
        Ok(Self(extracted.map_err(|rejection| bad_path(&rejection))?.0))
    }
}

fn bad_path(rejection: &PathRejection) -> Problem {
    let kind = match rejection {
        PathRejection::FailedToDeserializePathParams(failure) => Some(failure.kind()),
        _ => None,
    };
    let detail = match kind {
        Some(ErrorKind::ParseErrorAtKey { key, value, .. }) => {
            format!("the {key} in the path is a whole number, not {value:?}")
        }
        Some(ErrorKind::InvalidUtf8InPathParam { key }) => {
            format!("the {key} in the path is not text in UTF-8")
        }
        _ => rejection.body_text(),
    };
    Problem::bad_request(ErrorCode::BadRequest, detail)
}

/// The query parameters, as the module `query` reads them.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = ErrorResponse;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, ErrorResponse> {
        Ok(Self(query::parse(head)?))
    }
}

/// A query without any parameters.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct NoFields {}

/// Refuses query parameters.
pub(crate) type NoQuery = Query<NoFields>;

/// A small request body, or a response. The content type of a request is ignored, because `curl -d`
/// calls everything a form.
pub(crate) struct Json<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<SharedState> for Json<T> {
    type Rejection = ErrorResponse;

    async fn from_request(request: Request, state: &SharedState) -> Result<Self, ErrorResponse> {
        let body = state.read_small_body(request.into_body()).await?;
        Ok(Self(json::parse(&body)?))
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], json_writer::to_bytes(&self.0)).into_response()
    }
}
