//! The JSON body of a transaction, a batch or an import, which is read only once its client is
//! authorized.

use std::{
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{
    body::Body,
    extract::{FromRequest, Request},
};
use bytes::Bytes;
use http::{HeaderMap, Uri};
use mainstay_admin::Problem;
use mainstay_service::{
    RequestContext,
    request_limits::{ListLimitError, ListLimits},
};
use serde::de::DeserializeOwned;

use crate::{
    request::{json, misplaced_input, query},
    response::problem::ErrorResponse,
    route_table::Route,
    state::AppState,
};

/// A request body that may be large. The handler reads it once the client is authorized.
pub(crate) struct LargeJson<T>(Body, LargeBody, PhantomData<fn() -> T>);

/// What `route_layer` leaves to [`LargeJson`], because it does not read such a body itself.
#[derive(Clone)]
pub(crate) struct LargeBody {
    pub(crate) route: &'static Route,
    pub(crate) uri: Uri,
    /// Set if the body asks for a dry run.
    pub(crate) dry_run: Arc<AtomicBool>,
}

/// A body as it was sent, apart from its switches.
pub(crate) struct SentJson {
    pub(crate) body: Bytes,
    /// Whether the query or the body has `force`.
    pub(crate) is_forced: bool,
}

impl<T, S: Sync> FromRequest<S> for LargeJson<T> {
    type Rejection = ErrorResponse;

    async fn from_request(mut request: Request, _state: &S) -> Result<Self, ErrorResponse> {
        let large = request.extensions_mut().remove().expect("the route declares a large body");
        Ok(Self(request.into_body(), large, PhantomData))
    }
}

impl<T: DeserializeOwned> LargeJson<T> {
    /// Reads the body within the limits for its bytes and its lists. `refusal` makes the error for
    /// the latter. If the body asks for a dry run, `context` becomes one.
    pub(crate) async fn read(
        self,
        state: &AppState,
        context: &mut RequestContext,
        limits: (usize, ListLimits),
        refusal: fn(ListLimitError) -> Problem,
    ) -> Result<(T, SentJson), Problem> {
        let body = state.read_json(self.0, limits, refusal, context.connection.as_ref()).await?;
        Self::parse(body, self.1, context)
    }

    /// As [`Self::read`], for a type that limits its lists by itself.
    pub(crate) async fn read_within(
        self,
        state: &AppState,
        context: &mut RequestContext,
        bytes_max: usize,
    ) -> Result<(T, SentJson), Problem> {
        let body = state.read_body(self.0, bytes_max, context.connection.as_ref()).await?;
        Self::parse(body, self.1, context)
    }

    fn parse(
        mut body: Bytes,
        LargeBody { route, mut uri, dry_run }: LargeBody,
        context: &mut RequestContext,
    ) -> Result<(T, SentJson), Problem> {
        // A parameter in the body is an unknown field, so only a body that fails is searched for one.
        let parsed = json::parse(&body).or_else(|_malformed| {
            body =
                misplaced_input::take_from_body(route, &mut uri, &HeaderMap::new(), body.clone())?;
            context.dry_run = query::switch(&uri, "dry_run")?;
            dry_run.store(context.dry_run, Ordering::Relaxed);
            json::parse(&body)
        })?;
        Ok((parsed, SentJson { body, is_forced: query::switch(&uri, "force")? }))
    }
}
