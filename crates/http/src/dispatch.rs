//! Takes a request to one of the two fast paths or to the router, and completes the response.
//!
//! Calls of the etcd API and requests for single keys are nearly all of the traffic, so they bypass
//! axum's routing, layers and allocations.

pub(crate) mod origin_policy;
pub(crate) mod port_policy;

use std::{future::ready, sync::Arc};

use axum::{
    Extension, Router,
    extract::MatchedPath,
    middleware::{Next, from_fn},
    response::IntoResponse as _,
};
use futures_util::FutureExt as _;
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
    header::{CONNECTION, CONTENT_LENGTH, DATE},
};
use http_body::Body as _;
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_etcd::EtcdApi;
use mainstay_monitoring::RouteCounts;
use mainstay_service::Remote;
use mainstay_world::{BoxFuture, Instant};
use tower::ServiceExt as _;

use self::{origin_policy::OriginPolicy, port_policy::PortPolicy};
use crate::{
    fast_path,
    request::{
        RequestInfo, conditions::Honours, lock::is_for_one_lock, query,
        recent_commands::RecentCommands,
    },
    request_body::RequestBody,
    response::{
        self, ResponseRevision,
        body::Body,
        dry_run,
        problem::{self, unknown_route},
    },
    routes,
    state::{AppState, RunningRequestGuard},
};

/// The routes whose spelling with a trailing slash has a label of its own in the metrics.
const LABELLED_WITH_SLASH: [&str; 6] =
    ["/health", "/health/live", "/health/ready", "/livez", "/readyz", "/version"];

/// The pages for browsers.
pub struct Pages {
    /// Their routes.
    pub router: Router<crate::state::SharedState>,
    /// Responds to a request that reaches no handler.
    pub refuse: Refuse,
}

type Refuse = fn(axum::extract::Request, Problem) -> BoxFuture<'static, axum::response::Response>;

/// Marks a request from whose path the dispatcher has removed a slash.
#[derive(Clone, Copy)]
pub struct TrailingSlash;

/// Responds to the requests of a running node.
pub struct Dispatcher {
    pub(crate) state: Arc<AppState>,
    router: Router,
    web_pages: OriginPolicy,
    pub(crate) ports: PortPolicy,
    etcd_counts: Arc<RouteCounts>,
    key_counts: Arc<RouteCounts>,
}

impl Dispatcher {
    /// The dispatcher to all routes.
    #[must_use]
    pub fn new(
        state: Arc<AppState>,
        pages: Pages,
        web_pages: OriginPolicy,
        ports: PortPolicy,
    ) -> Arc<Self> {
        let Pages { router, refuse } = pages;
        let router = routes::routes(router)
            .router
            .fallback(async move |request: axum::extract::Request| {
                let problem = unknown_route(request.uri().path());
                refuse(request, problem).await
            })
            .layer(from_fn(move |path, request, next| {
                report_matched_path(refuse, path, request, next)
            }))
            .layer(Extension(Arc::new(RecentCommands::new(Arc::clone(&state)))))
            .layer(Extension(Arc::clone(&state)))
            .with_state(Arc::clone(&state));
        let etcd_counts = state.requests.route("etcd".to_owned());
        let key_counts = state.requests.route(fast_path::PATH.to_owned());
        Arc::new(Self { state, router, web_pages, ports, etcd_counts, key_counts })
    }

    /// Responds to one request of `client`. With `is_plain_loopback`, it has reached a listener on
    /// loopback without TLS.
    ///
    /// It is not `async`: each future would keep room for the request, and the outermost one for
    /// the largest handler, all of which is copied for every request.
    pub(crate) fn respond(
        &self,
        client: Remote,
        is_plain_loopback: bool,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> {
        let state = &*self.state;
        let (started, running) = (Instant::now(), RunningRequestGuard::enter(state));
        let (method, version) = (request.method().clone(), request.version());
        let is_etcd = EtcdApi::matches(&request);
        let is_key = fast_path::matches(request.uri());
        let dry_run = self.check(&request, is_etcd, is_plain_loopback);
        let responding = if is_etcd && dry_run.is_ok() {
            state.etcd.handle(client, request).map(|it| Ok(it.map(Body::Etcd))).left_future()
        } else {
            let (is_stopping, is_dry_run) = (state.is_stopping(), matches!(dry_run, Ok(true)));
            let arrival = RequestInfo { client, started, is_stopping, dry_run: is_dry_run };
            let of_grpc =
                dry_run.as_ref().err().filter(|it| is_etcd && it.code() == ErrorCode::BadHeader);
            let of_grpc = of_grpc.and_then(|it| EtcdApi::invalid_call(&request, it.detail()));
            let mut native: BoxFuture<'_, _> = if let Some(refusal) = of_grpc {
                Box::pin(ready(Ok(refusal.map(Body::Etcd))))
            } else if is_etcd || is_key {
                let responding = dry_run.and_then(|_| fast_path::respond(state, &arrival, request));
                responding.unwrap_or_else(|problem| Box::pin(ready(Err(problem))))
            } else {
                self.route(arrival, dry_run.err(), request)
            };
            if is_dry_run {
                native = Box::pin(async move {
                    let response =
                        native.await.unwrap_or_else(|it| problem::respond(it, state.headers.now()));
                    Ok(dry_run::mark(response).await.map(Body::full))
                });
            }
            native.right_future()
        };
        responding.map(move |result| {
            let mut response =
                result.unwrap_or_else(|problem| problem::respond(problem, state.headers.now()));
            if is_etcd || is_key {
                let counts = if is_etcd { &self.etcd_counts } else { &self.key_counts };
                counts.count(&method, &response, started.elapsed());
            }
            drop(running);
            if method == Method::HEAD {
                response = without_body(response);
            }
            if version <= Version::HTTP_11 {
                // As in etcd, gRPC responses have no date. The native API has set its own.
                if is_etcd {
                    response.headers_mut().insert(DATE, state.headers.date());
                }
                // HTTP/2 has a frame for this.
                if state.is_stopping() {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
            }
            response
        })
    }

    /// The checks that precede all routes; returns whether the request is a dry run.
    fn check(
        &self,
        request: &Request<RequestBody>,
        is_etcd: bool,
        is_plain_loopback: bool,
    ) -> Result<bool, Problem> {
        // No browser speaks HTTP/2 without TLS, and gRPC clients may name any authority.
        let is_grpc = || {
            request.version() == Version::HTTP_2 && !EtcdApi::is_gateway_path(request.uri().path())
        };
        if is_plain_loopback && !(is_etcd && is_grpc()) && !self.state.service.is_auth_enabled() {
            self.web_pages.check_host(request)?;
        }
        self.web_pages.check(request)?;
        let dry_run = query::dry_run(request.method(), request.uri())?;
        if dry_run && is_etcd {
            // etcd ignores the query, and would make the change.
            return Err(Problem::bad_parameter("dry_run", "is not known to the etcd API"));
        }
        if is_etcd {
            Honours::Repetition.check(request.method(), request.headers())?;
        }
        Ok(dry_run)
    }

    /// Passes a request to the router, counts it, and adds the common headers. One with a
    /// `refusal` only gets its label there.
    fn route(
        &self,
        arrival: RequestInfo,
        refusal: Option<Problem>,
        mut request: Request<RequestBody>,
    ) -> BoxFuture<'_, Result<Response<Body>, Problem>> {
        let (method, started) = (request.method().clone(), arrival.started);
        let had_slash = remove_trailing_slash(request.uri_mut());
        request.extensions_mut().insert(arrival);
        if had_slash {
            request.extensions_mut().insert(TrailingSlash);
        }
        if let Some(problem) = refusal {
            request.extensions_mut().insert(problem);
        }
        Box::pin(self.router.clone().oneshot(request).map(move |Ok(response)| {
            let counts = self.state.requests.route(label(response.extensions().get(), had_slash));
            counts.count(&method, &response, started.elapsed());
            let (mut head, body) = response.into_parts();
            let (headers, at) = (&self.state.headers, head.extensions.remove::<ResponseRevision>());
            let common =
                at.map_or_else(|| headers.now(), |at| headers.read(at.revision, at.freshness));
            head.headers.extend(common);
            if head.status == StatusCode::NO_CONTENT {
                // axum adds it, against RFC 9110, section 8.6.
                head.headers.remove(CONTENT_LENGTH);
            }
            let response = Response::from_parts(head, Body::Routed(body));
            Ok(response::repeated(response, at.is_some_and(|at| at.repeated)))
        }))
    }
}

/// The outermost layer: hands the path of the route back with the response.
async fn report_matched_path(
    refuse: Refuse,
    path: Option<MatchedPath>,
    mut request: axum::extract::Request,
    next: Next,
) -> axum::response::Response {
    let response = match request.extensions_mut().remove::<Problem>() {
        Some(refusal) => refuse(request, refusal).await,
        None => next.run(request).await,
    };
    (path.map(Extension), response).into_response()
}

/// The label of a route in the metrics.
fn label(path: Option<&MatchedPath>, had_slash: bool) -> String {
    match path.map_or("none", MatchedPath::as_str) {
        path if path.starts_with("/console") => "/console/".to_owned(),
        "/v1/locks/" => "/v1/locks/{*name}".to_owned(),
        path if had_slash && LABELLED_WITH_SLASH.contains(&path) => format!("{path}/"),
        path => path.to_owned(),
    }
}

/// Removes the slash at the end of a path, unless it is part of a name; returns whether it did.
fn remove_trailing_slash(uri: &mut Uri) -> bool {
    let path =
        uri.path().strip_suffix('/').filter(|path| !path.is_empty() && !is_for_one_lock(uri));
    let shorter =
        path.and_then(|path| format!("{path}?{}", uri.query().unwrap_or("")).parse().ok());
    shorter.map(|shorter| *uri = shorter).is_some()
}

/// The response to `HEAD`: that to `GET` without its body. hyper removes the body with HTTP/1.1,
/// but not with HTTP/2, where it would be an error (RFC 9110, section 9.3.2).
pub(crate) fn without_body(mut response: Response<Body>) -> Response<Body> {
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
