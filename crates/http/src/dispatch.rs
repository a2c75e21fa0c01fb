//! Takes a request to its handler, and completes the answer.
//!
//! Requests for single keys are nearly all of the traffic, so they go directly to their handlers,
//! without a lookup. The etcd API dispatches its own requests; all others go through the router.
//! Requests get their context before they are dispatched.

use std::{future::ready, net::SocketAddr};

use futures_util::FutureExt as _;
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{ALLOW, CONNECTION, CONTENT_LENGTH, DATE},
};
use http_body::Body as _;
use mainstay_etcd::EtcdApi;
use mainstay_world::{BoxFuture, Instant};

use crate::{
    body::Body,
    context, fast_path,
    front::{Front, Running},
    problem::Problem,
    request_body::RequestBody,
    route::Route,
    router::{Answered, Asked, Router},
};

impl Front {
    /// Answers one request of `client`.
    ///
    /// This and [`Self::dispatch`] are not `async`: each future would keep room for the request,
    /// and the outermost one for the largest handler, all of which is copied for every request.
    pub(crate) fn answer<'a>(
        &'a self,
        router: &'a Router,
        client: SocketAddr,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> {
        let (started, running) = (Instant::now(), Running::enter(self));
        let is_etcd = EtcdApi::is_meant(&request);
        let route = if is_etcd { Route::ETCD } else { Route::of(request.uri().path()) };
        let (method, version) = (request.method().clone(), request.version());
        let answering = if is_etcd {
            self.etcd.answer(client, request).map(|answer| Ok(answer.map(Body::etcd))).left_future()
        } else {
            let dispatched = self.dispatch(router, client, started, route, request);
            dispatched.unwrap_or_else(|problem| Box::pin(ready(Err(problem)))).right_future()
        };
        answering.map(move |answered| {
            let response = answered.unwrap_or_else(|problem| problem.respond(self.stamp.now()));
            self.requests.count(route.index(), &method, response.status(), started.elapsed());
            drop(running);
            self.complete(response, route, &method, version)
        })
    }

    /// Selects the handler for a request to the native API.
    fn dispatch<'a>(
        &'a self,
        router: &'a Router,
        client: SocketAddr,
        started: Instant,
        route: Route,
        mut request: Request<RequestBody>,
    ) -> Result<BoxFuture<'a, Answered>, Problem> {
        if self.is_stopping() && !route.is_about_the_node() {
            return Err(Problem::shutting_down());
        }
        if route.has_context() {
            let (method, headers) = (request.method(), request.headers());
            let (priority, extensions) = (route.priority(method), request.extensions());
            let context = context::read(client, started, priority, method, headers, extensions)?;
            if route == Route::KEY {
                let (head, body) = request.into_parts();
                return fast_path::answer(self, context, &head, body);
            }
            request.extensions_mut().insert(context);
        }
        Ok(match router.handler(route, request.method()) {
            Some(handler) => handler(request),
            None => Box::pin(ready(self.without_handler(route, &request))),
        })
    }

    /// Answers `OPTIONS`, which every route has, and refuses other requests.
    fn without_handler(&self, route: Route, request: &Asked) -> Answered {
        let methods =
            route.methods().ok_or_else(|| Problem::unknown_route(request.uri().path()))?;
        if request.method() != Method::OPTIONS {
            return Err(Problem::method_not_allowed(request.method().as_str(), Some(methods)));
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        *response.headers_mut() = self.stamp.now();
        response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
        Ok(response)
    }

    /// Adapts an answer to the method and the protocol of its request.
    fn complete(
        &self,
        mut response: Response<Body>,
        route: Route,
        method: &Method,
        version: Version,
    ) -> Response<Body> {
        if method == Method::HEAD {
            response = without_body(response);
        }
        if version <= Version::HTTP_11 {
            // As in etcd, gRPC answers have no date. The native API has set its own.
            if route == Route::ETCD {
                response.headers_mut().insert(DATE, self.stamp.date());
            }
            // HTTP/2 has a frame for this.
            if self.is_stopping() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
        }
        response
    }
}

/// The answer to `HEAD`: that to `GET` without its body. hyper removes the body with HTTP/1.1, but
/// not with HTTP/2, where it would be an error (RFC 9110, section 9.3.2).
fn without_body(mut response: Response<Body>) -> Response<Body> {
    let has_length =
        !matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
            && !response.headers().contains_key(CONTENT_LENGTH);
    let length = response.body().size_hint().exact();
    if let Some(length) = length.filter(|_length| has_length) {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    *response.body_mut() = Body::empty();
    response
}
