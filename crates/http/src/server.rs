//! Accepts connections, passes their requests to the front, and shuts down gracefully.
//!
//! The first bytes of a connection tell HTTP/1.1 and HTTP/2 apart. `stamp` writes the date header,
//! not hyper, which would read the clock of the OS instead of the node's. A connection and its
//! requests share a task.

mod authority;
mod brief;
pub(crate) mod connection;
mod connection_task;
mod gathered_stream;
pub(crate) mod starting;
mod timer;
mod watched_stream;
pub(crate) mod web_pages;

use std::{convert::Infallible, net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use http::{
    HeaderValue, Request, Response, Version,
    header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS},
};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{rt::TokioIo, server::conn::auto};
use mainstay_service::CertificateUser;
use mainstay_tls::certified_client;
use mainstay_world::{Instant, Listener, Stream, WhenWoken};
use tokio::sync::watch;
use tracing::{debug, warn};

use self::{
    authority::AuthorityStream,
    brief::{BriefAnswers, Refusal},
    connection::{AnsweringBody, Connections, OpenConnection},
    connection_task::{ConnectionExecutor, ConnectionTask},
    gathered_stream::GatheredStream,
    timer::WorldTimer,
    watched_stream::WatchedStream,
    web_pages::WebPages,
};
use crate::{
    body::Body, front::Front, problem::Problem, request_body::RequestBody, route::Route,
    router::Router, store,
};

/// The largest head of a request, and the size of the read buffer.
const BUFFER_BYTES_MAX: usize = 64 * 1024;

/// The most concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 1_000;

/// The interval and timeout of HTTP/2 pings, which detect that an idle client has vanished.
const PING_INTERVAL: Duration = Duration::from_secs(300);
const PING_MAX: Duration = Duration::from_secs(20);

/// The pause after an error in accept, for example when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The interval between log messages about such errors.
const TELL_AGAIN: Duration = Duration::from_secs(60);

/// The limits for clients that are refused because there are too many: their number, and the time
/// to send a request and receive the answer.
const SURPLUS_MAX: usize = 32;
const SURPLUS_WITHIN: Duration = Duration::from_secs(1);

/// The time for which idle persistent connections stay open when the node stops. A request that is
/// already on its way gets an error then, instead of a closed connection.
const LAST_WORD: Duration = Duration::from_millis(300);

const NOSNIFF: HeaderValue = HeaderValue::from_static("nosniff");

/// A running server.
pub struct Server {
    shared: Arc<Shared>,
    stage: watch::Sender<Stage>,
}

/// The stages of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Requests are accepted.
    Serving,
    /// New requests are refused, running ones complete, and clients are told to disconnect.
    Leaving,
    /// No connections are accepted, and idle ones are closed.
    Closing,
}

/// The source of the answers on a connection. Both variants share one type, because hyper's generic
/// code is compiled for each type.
#[derive(Clone)]
enum Responder {
    Front(Arc<Shared>),
    Refusal(Arc<Refusal>),
}

struct Shared {
    front: Arc<Front>,
    router: Router,
    connections: Arc<Connections>,
    web_pages: WebPages,
}

impl Shared {
    /// Answers a request that is refused before it is dispatched.
    fn refuse<B>(&self, request: &Request<B>, problem: Problem) -> Response<Body> {
        let response = problem.respond(self.front.stamp.now());
        let route = Route::of(request.uri().path());
        self.front.requests.count(route, request.method(), response.status(), Duration::ZERO);
        response
    }
}

impl Server {
    /// Serves the routes of the store and those of `router` until it is stopped.
    pub fn start(
        listener: Box<dyn Listener>,
        front: Arc<Front>,
        mut router: Router,
        connections: Arc<Connections>,
        web_pages: WebPages,
    ) -> Self {
        store::add_routes(&mut router, &front);
        let shared = Arc::new(Shared { front, router, connections, web_pages });
        let (stage, stages) = watch::channel(Stage::Serving);
        mainstay_world::spawn(accept(Arc::clone(&shared), listener, stages));
        Self { shared, stage }
    }

    /// Refuses new requests, completes running ones and closes all connections, in at most
    /// `within`. Returns the number of requests that did not complete.
    pub async fn stop(&self, within: Duration) -> usize {
        let Shared { front, connections, .. } = &*self.shared;
        front.refuse_work();
        self.stage.send_replace(Stage::Leaving);
        let stopped = async {
            let _all_closed = mainstay_world::timeout(LAST_WORD, connections.closed()).await;
            front.finished().await;
            self.stage.send_replace(Stage::Closing);
            connections.closed().await;
        };
        let _in_time = mainstay_world::timeout(within, stopped).await;
        self.stage.send_replace(Stage::Closing);
        front.running()
    }
}

/// The configuration of hyper for all connections. `executor` starts the requests of HTTP/2.
fn builder(executor: ConnectionExecutor) -> auto::Builder<ConnectionExecutor> {
    let mut builder = auto::Builder::new(executor);
    // `pipeline_flush` must stay off. It delays answers while input is pending, so the errors for
    // malformed input and for too large heads would never be sent.
    builder.http1().auto_date_header(false).max_buf_size(BUFFER_BYTES_MAX);
    builder
        .http2()
        .auto_date_header(false)
        .timer(WorldTimer)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(BUFFER_BYTES_MAX).unwrap_or(u32::MAX));
    builder
}

async fn accept(
    shared: Arc<Shared>,
    listener: Box<dyn Listener>,
    mut stages: watch::Receiver<Stage>,
) {
    let admitting = admit(&shared, listener, stages.clone());
    tokio::select! {
        biased;
        _closing = stages.wait_for(|stage| *stage == Stage::Closing) => {}
        () = shared.connections.look_after() => {}
        () = admitting => {}
    }
}

async fn admit(
    shared: &Arc<Shared>,
    mut listener: Box<dyn Listener>,
    stages: watch::Receiver<Stage>,
) {
    let no_place = shared.connections.no_place();
    let surplus = BriefAnswers::new(no_place, SURPLUS_MAX, SURPLUS_WITHIN);
    let mut told: Option<Instant> = None;
    loop {
        match listener.accept().await {
            Ok((stream, client)) => match shared.connections.open() {
                Some(open) => {
                    let responder = Responder::Front(Arc::clone(shared));
                    let serving = serve(responder, stream, client, open, stages.clone());
                    mainstay_world::spawn(serving);
                }
                None => surplus.take(stream, client).await,
            },
            Err(error) => {
                // Accept errors come in bursts, so their log messages are rate-limited.
                if told.is_none_or(|told| told.elapsed() >= TELL_AGAIN) {
                    warn!(%error, "a connection could not be accepted; more may follow");
                    told = Some(Instant::now());
                }
                mainstay_world::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(
    responder: Responder,
    stream: Stream,
    client: SocketAddr,
    open: OpenConnection,
    mut stages: watch::Receiver<Stage>,
) {
    let certified = certified_client(&stream);
    let traffic = match &responder {
        Responder::Front(shared) => Arc::clone(&shared.front.requests.traffic),
        Responder::Refusal(_) => Arc::default(),
    };
    let stream = WatchedStream::new(stream, Arc::clone(&open.state), traffic);
    let stream = GatheredStream::new(AuthorityStream::new(stream));
    let service = service_fn(|request: Request<Incoming>| {
        let (responder, answering) = (responder.clone(), Arc::clone(&open.state).answer());
        let mut request = RequestBody::of(request);
        let is_grpc = is_grpc(&request);
        if let Some(name) = certified.as_ref().and_then(|client| client.name().cloned()) {
            request.extensions_mut().insert(CertificateUser(name));
        }
        async move {
            let mut response = match &responder {
                Responder::Refusal(refusal) => refusal.respond(&request),
                Responder::Front(shared) => match shared.web_pages.check(&request) {
                    Ok(()) => shared.front.answer(&shared.router, client, request).await,
                    Err(problem) => shared.refuse(&request, problem),
                },
            };
            // Keeps browsers from sniffing a stored value and rendering it as a page.
            if !is_grpc {
                response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, NOSNIFF);
            }
            Ok::<_, Infallible>(response.map(|body| AnsweringBody::new(body, answering)))
        }
    });
    let executor = ConnectionExecutor::default();
    let builder = builder(executor.clone());
    let mut task = ConnectionTask::new(executor, stream.clone());
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    // HTTP/2 can announce the shutdown at any time. With HTTP/1.1 the next answer does, and
    // connections without one are closed in the next stage.
    let closes = |stage: &Stage| match stage {
        Stage::Serving => false,
        Stage::Leaving => open.state.is_multiplexed(),
        Stage::Closing => true,
    };
    let mut ended = WhenWoken::new(open.state.ended());
    let mut closes = WhenWoken::new(stages.wait_for(closes).map(drop)).fuse();
    loop {
        tokio::select! {
            biased;
            served = task.run(connection.as_mut()) => {
                if let Err(error) = served {
                    debug!(error, "a connection broke off");
                }
                return;
            }
            () = &mut ended => return,
            () = &mut closes => connection.as_mut().graceful_shutdown(),
        }
    }
}

/// Whether this is a call of gRPC, which browsers cannot make.
fn is_grpc<B>(request: &Request<B>) -> bool {
    request.version() == Version::HTTP_2
        && request
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
