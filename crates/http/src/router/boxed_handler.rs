//! Hides the type of a handler from axum, to save compile time.
//!
//! axum wraps a handler in a dozen generic services, and for each of them the compiler proves again
//! that the handler's future is `Send`. With a type for each route, that took half of the time to
//! compile this crate. With one type for all routes, those services are compiled once.

use std::sync::Arc;

use axum::{extract::Request, handler::Handler, response::Response};
use futures_util::future::BoxFuture;

use crate::state::SharedState;

/// The future that axum makes for a handler function.
pub(crate) type ResponseFuture = BoxFuture<'static, Response>;

/// Any handler function, behind a pointer.
#[derive(Clone)]
pub struct BoxedHandler(Arc<dyn Fn(Request, SharedState) -> ResponseFuture + Send + Sync>);

impl BoxedHandler {
    /// Wraps `handler`. A request needs no further allocation.
    pub fn new<T>(handler: impl Handler<T, SharedState, Future = ResponseFuture>) -> Self {
        Self(Arc::new(move |request, state| handler.clone().call(request, state)))
    }
}

impl Handler<(), SharedState> for BoxedHandler {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: SharedState) -> ResponseFuture {
        (self.0)(request, state)
    }
}
