//! The handlers of routes, by method.

use std::sync::Arc;

use http::{Method, Request, Response};
use mainstay_world::BoxFuture;

use crate::{body::Body, problem::Problem, request_body::RequestBody, route::Route};

/// The request of a handler.
pub type Asked = Request<RequestBody>;

/// The result of a handler.
pub type Answered = Result<Response<Body>, Problem>;

type Handler = dyn Fn(Asked) -> BoxFuture<'static, Answered> + Send + Sync;

/// The handlers of all routes except that of single keys.
pub struct Router([Vec<(Method, Box<Handler>)>; Route::COUNT]);

impl Default for Router {
    fn default() -> Self {
        Self([const { Vec::new() }; Route::COUNT])
    }
}

impl Router {
    /// Begins to add handlers that are called with `state`.
    pub const fn with<'a, S>(&'a mut self, state: &'a Arc<S>) -> Routes<'a, S> {
        Routes { router: self, state }
    }

    /// The handler of a request. That of `GET` also answers `HEAD`.
    pub(crate) fn handler(&self, route: Route, method: &Method) -> Option<&Handler> {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let found = self.0[route.index()].iter().find(|(known, _handler)| known == method);
        found.map(|(_method, handler)| &**handler)
    }

    fn insert(&mut self, method: Method, path: &str, handler: Box<Handler>) {
        let route = Route::of(path);
        let is_listed = route.methods().is_some_and(|all| all.contains(method.as_str()));
        assert!(is_listed, "{method} {path} is missing in mainstay_api::ROUTES");
        self.0[route.index()].push((method, handler));
    }
}

/// Adds handlers with a common state to a [`Router`].
pub struct Routes<'a, S> {
    router: &'a mut Router,
    state: &'a Arc<S>,
}

impl<S: Send + Sync + 'static> Routes<'_, S> {
    /// Adds a handler.
    ///
    /// # Panics
    /// If `mainstay_api::ROUTES` does not have this method and path.
    pub fn on<F>(
        &mut self,
        method: Method,
        path: &str,
        handler: impl Fn(Arc<S>, Asked) -> F + Send + Sync + 'static,
    ) -> &mut Self
    where
        F: Future<Output = Answered> + Send + 'static,
    {
        let state = Arc::clone(self.state);
        let handler: Box<Handler> =
            Box::new(move |request| Box::pin(handler(Arc::clone(&state), request)));
        self.router.insert(method, path, handler);
        self
    }
}
