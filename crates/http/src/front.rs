//! The entry point of all requests, and the state that all routes share.
//!
//! Requests for single keys are nearly all of the traffic, so they go directly to their handlers,
//! without a lookup. The etcd API dispatches its own requests; all others go through the router.
//! Requests get their context before they are dispatched.

use std::{
    future::ready,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{ALLOW, CONNECTION, CONTENT_LENGTH, DATE},
};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use mainstay_etcd::EtcdApi;
use mainstay_service::Door;
use mainstay_world::{BoxFuture, Instant};
use tokio::sync::Notify;

use crate::{
    body::Body,
    context,
    problem::Problem,
    request_body::RequestBody,
    requests::Requests,
    route::Route,
    router::{Answered, Asked, Router},
    stamp::Stamp,
    store::keys,
};

/// The longest time to receive the body of a request.
const BODY_MAX: Duration = Duration::from_secs(30);

/// The limit on the bytes of incomplete bodies over all requests. A body that arrives together with
/// the head does not count, because it is in the buffer of the connection.
const ARRIVING_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The state that all routes share.
pub struct Front {
    /// The store.
    pub door: Door,
    /// The common headers of answers.
    pub stamp: Stamp,
    /// The counters of requests.
    pub requests: Arc<Requests>,
    /// The etcd API.
    pub etcd: EtcdApi,
    all_done: Notify,
    stopping: AtomicBool,
    arriving_bytes: AtomicUsize,
}

impl Front {
    /// The front of the native API on `door`, and of `etcd`.
    #[must_use]
    pub fn new(door: Door, etcd: EtcdApi) -> Self {
        Self {
            stamp: Stamp::new(door.consensus().clone()),
            door,
            requests: Arc::new(Requests::new()),
            etcd,
            all_done: Notify::new(),
            stopping: AtomicBool::new(false),
            arriving_bytes: AtomicUsize::new(0),
        }
    }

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
            self.requests.count(route, &method, response.status(), started.elapsed());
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
                return Ok(Box::pin(keys::answer(self, context, head, body)));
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

    /// Whether the node is stopping.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Refuses new requests from now on and ends watches; the node is no longer ready.
    pub(crate) fn refuse_work(&self) {
        self.stopping.store(true, Ordering::Release);
        self.etcd.stop();
        self.door.close_watches();
    }

    /// Waits until no request is running.
    pub(crate) async fn finished(&self) {
        loop {
            let done = self.all_done.notified();
            if self.running() == 0 {
                return;
            }
            done.await;
        }
    }

    /// The number of running requests.
    pub fn running(&self) -> usize {
        self.requests.running.load(Ordering::Acquire)
    }

    /// Reads the body of a request. One larger than `limit` bytes is refused as early as possible.
    pub async fn read_body(&self, mut body: RequestBody, limit: usize) -> Result<Bytes, Problem> {
        let too_large = || Problem::too_large("the body", limit);
        let read = async {
            if body.size_hint().lower() > limit as u64 {
                return Err(too_large());
            }
            let mut first = Bytes::new();
            while first.is_empty() && !body.is_end_stream() {
                match next_data(&mut body).await? {
                    Some(data) => first = data,
                    None => return Ok(first),
                }
            }
            if body.is_end_stream() && first.len() <= limit {
                return Ok(first);
            }
            let mut arriving = Arriving { front: self, bytes: 0 };
            let mut whole = BytesMut::new();
            let mut part = first;
            loop {
                if whole.len() + part.len() > limit {
                    return Err(too_large());
                }
                arriving.grow(part.len())?;
                whole.extend_from_slice(&part);
                match next_data(&mut body).await? {
                    Some(data) => part = data,
                    None => return Ok(whole.freeze()),
                }
            }
        };
        mainstay_world::timeout(BODY_MAX, read).await.unwrap_or_else(|_elapsed| {
            let title = "The request did not arrive";
            let detail = "the body did not arrive within 30 seconds";
            Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "bad_request", title, detail))
        })
    }
}

/// Reads the next part of a body.
async fn next_data(body: &mut RequestBody) -> Result<Option<Bytes>, Problem> {
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return Err(Problem::bad_request("bad_request", "the body broke off"));
        };
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// A running request.
struct Running<'a>(&'a Front);

impl<'a> Running<'a> {
    fn enter(front: &'a Front) -> Self {
        front.requests.running.fetch_add(1, Ordering::AcqRel);
        Self(front)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if self.0.requests.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.all_done.notify_waiters();
        }
    }
}

/// The bytes of an incomplete body, released when dropped.
struct Arriving<'a> {
    front: &'a Front,
    bytes: usize,
}

impl Arriving<'_> {
    fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        self.bytes += bytes;
        if self.front.arriving_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
            > ARRIVING_BYTES_MAX
        {
            let detail = format!(
                "the requests that are arriving have more than {} MiB; nothing was done",
                ARRIVING_BYTES_MAX >> 20
            );
            return Err(Problem::overloaded(detail, Duration::from_millis(500)));
        }
        Ok(())
    }
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        self.front.arriving_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The limit for bodies that only have a few fields.
pub const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

/// The front as passed to handlers behind the router.
pub(crate) type SharedFront = Arc<Front>;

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
