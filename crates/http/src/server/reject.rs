//! Connections that get one refusal and are closed: while the node starts, and when it has too
//! many.
//!
//! Every request is refused with the reason, in the format of the API that it belongs to. Liveness
//! probes succeed, because a supervisor would otherwise restart the node. The number of such
//! connections and their duration are limited; further clients wait.
//!
//! A request on an accepted connection always gets a response, even if the reason has ended by then:
//! closing it would leave the client in doubt whether its write took effect. gRPC clients are kept
//! from sending one, see `handshake`.

mod handshake;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request, Response, Version,
    header::{CONNECTION, DATE},
};
use mainstay_admin::Problem;
use mainstay_etcd::EtcdApi;
use mainstay_world::Stream;
use tokio::sync::{Semaphore, watch};

use crate::{
    request_body::RequestBody,
    response::{self, body::Body, headers, problem},
    server::{
        ShutdownStage, connection::Connections, metered_stream::MeteredStream,
        responder::Responder, serve,
    },
};

/// The time for a client of HTTP/2 to begin a request while too many others wait for a handshake.
/// One that does not wait for the handshake sends the request right after its preface.
const FIRST_REQUEST_MAX: Duration = Duration::from_millis(100);

/// Refuses clients, until it is dropped.
pub(crate) struct ConnectionRejector {
    connections: Arc<Connections>,
    problem: Problem,
    permits: Arc<Semaphore>,
    /// For clients that wait for a handshake: half of the permits, so that probes find one.
    waiting: Arc<Semaphore>,
    within: Duration,
    /// Closed when the reason has ended.
    active: watch::Sender<()>,
}

impl ConnectionRejector {
    /// Refuses all requests with `problem`, on at most `permits` connections at a time. Each client
    /// has to send its request and receive the response `within` that time.
    pub(crate) fn new(problem: Problem, permits: usize, within: Duration) -> Self {
        let connections = Arc::new(Connections::new(permits));
        let waiting = Arc::new(Semaphore::new(permits / 2));
        let permits = Arc::new(Semaphore::new(permits));
        Self { connections, problem, permits, waiting, within, active: watch::Sender::new(()) }
    }

    /// Changes the refusal for the next connections.
    pub(crate) fn set_problem(&mut self, problem: Problem) {
        self.problem = problem;
    }

    /// Refuses a client; waits while there are too many.
    pub(crate) async fn reject(&self, stream: Stream, client: SocketAddr) {
        // The semaphore is never closed, and there are as many connections as permits.
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let Some(open) = self.connections.open() else { return };
        let (stage, stages) = watch::channel(ShutdownStage::Serving);
        let (waiting, active) = (Arc::clone(&self.waiting), self.active.subscribe());
        let responder = Responder::Rejection(RejectedConnection {
            problem: self.problem.clone(),
            stage,
            waiting,
            active,
        });
        let within = self.within;
        #[expect(clippy::disallowed_methods, reason = "a task for one connection")]
        mainstay_world::spawn(async move {
            let serving = serve(responder, stream, client, open, stages);
            let _in_time = mainstay_world::timeout(within, serving).await;
            drop(permit);
        });
    }
}

/// Refuses the requests of one connection, and closes it after the first.
pub(super) struct RejectedConnection {
    problem: Problem,
    stage: watch::Sender<ShutdownStage>,
    waiting: Arc<Semaphore>,
    active: watch::Receiver<()>,
}

impl RejectedConnection {
    /// Holds back the handshake of HTTP/2. Returns whether the client has begun a request without
    /// it; otherwise the connection is to be closed.
    pub(super) async fn delay_handshake(&self, stream: &mut MeteredStream) -> io::Result<bool> {
        let Ok(_waiting) = self.waiting.try_acquire() else {
            let request = handshake::first_request(stream);
            let request = mainstay_world::timeout(FIRST_REQUEST_MAX, request).await;
            return request.map_or(Ok(false), |request| request.map(|()| true));
        };
        let mut active = self.active.clone();
        tokio::select! {
            biased;
            request = handshake::first_request(stream) => return request.map(|()| true),
            _ended = active.changed() => {}
        }
        handshake::ask_to_reconnect(stream).await.map(|()| false)
    }

    pub(super) fn respond(&self, request: &Request<RequestBody>) -> Response<Body> {
        self.stage.send_replace(ShutdownStage::Closing);
        let mut response = if EtcdApi::matches(request) {
            EtcdApi::unavailable(request).map(Body::etcd)
        } else if matches!(request.uri().path().trim_end_matches('/'), "/livez" | "/health/live") {
            response::bytes(HeaderMap::new(), "text/plain", Bytes::from_static(b"ok\n"))
        } else {
            problem::respond(self.problem.clone(), HeaderMap::new())
        };
        response.headers_mut().insert(DATE, headers::date(mainstay_world::wall_clock_ms()));
        // Makes clients with persistent connections reconnect; over HTTP/2, the shutdown does.
        if request.version() <= Version::HTTP_11 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
