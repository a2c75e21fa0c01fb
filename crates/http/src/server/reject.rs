//! Connections that get one refusal and are closed: while the node starts, and when it has too
//! many.
//!
//! Every request is refused with the reason, in the format of the API that it belongs to. Liveness
//! probes succeed, because a supervisor would otherwise restart the node. The number of such
//! connections and their duration are limited; further clients wait.
//!
//! A request on an accepted connection is always answered, even if the reason has ended by then:
//! closing it would leave the client in doubt whether its write took effect. gRPC clients are kept
//! from sending one, see `handshake`.

mod handshake;

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request, Response, Version,
    header::{CONNECTION, DATE},
};
use mainstay_etcd::EtcdApi;
use mainstay_world::Stream;
use tokio::sync::{Semaphore, watch};

use crate::{
    problem::Problem,
    request_body::RequestBody,
    response,
    response_body::Body,
    response_headers,
    server::{
        Stage, connection::Connections, metered_stream::WatchedStream, responder::Responder, serve,
    },
};

/// The time for a client of HTTP/2 to begin a request while too many others wait for a handshake.
/// One that does not wait for the handshake sends the request right after its preface.
const FIRST_REQUEST_MAX: Duration = Duration::from_millis(100);

/// Refuses clients, until it is dropped.
pub(crate) struct BriefAnswers {
    connections: Arc<Connections>,
    why: Problem,
    places: Arc<Semaphore>,
    /// For clients that wait for a handshake: half of the places, so that probes find one.
    waiting: Arc<Semaphore>,
    within: Duration,
    /// Closed when the reason has ended.
    lasts: watch::Sender<()>,
}

impl BriefAnswers {
    /// Refuses all requests with `why`, on at most `places` connections at a time. Each client has
    /// to send its request and receive the answer `within` that time.
    pub(crate) fn new(why: Problem, places: usize, within: Duration) -> Self {
        let connections = Arc::new(Connections::new(places));
        let waiting = Arc::new(Semaphore::new(places / 2));
        let places = Arc::new(Semaphore::new(places));
        Self { connections, why, places, waiting, within, lasts: watch::Sender::new(()) }
    }

    /// Refuses a client; waits while there are too many.
    pub(crate) async fn take(&self, stream: Stream, client: SocketAddr) {
        // The semaphore is never closed, and there are as many connections as places.
        let place = Arc::clone(&self.places).acquire_owned().await;
        let Some(open) = self.connections.open() else { return };
        let (stage, stages) = watch::channel(Stage::Serving);
        let (waiting, lasts) = (Arc::clone(&self.waiting), self.lasts.subscribe());
        let responder =
            Responder::Refusal(Refusal { why: self.why.clone(), stage, waiting, lasts });
        let within = self.within;
        mainstay_world::spawn(async move {
            let serving = serve(responder, stream, client, open, stages);
            let _in_time = mainstay_world::timeout(within, serving).await;
            drop(place);
        });
    }
}

/// Refuses the requests of one connection, and closes it after the first.
pub(super) struct Refusal {
    why: Problem,
    stage: watch::Sender<Stage>,
    waiting: Arc<Semaphore>,
    lasts: watch::Receiver<()>,
}

impl Refusal {
    /// Holds back the handshake of HTTP/2. Returns whether the client has begun a request without
    /// it; otherwise the connection is to be closed.
    pub(super) async fn hold_back(&self, stream: &mut WatchedStream) -> io::Result<bool> {
        let Ok(_waiting) = self.waiting.try_acquire() else {
            let request = handshake::first_request(stream);
            let request = mainstay_world::timeout(FIRST_REQUEST_MAX, request).await;
            return request.map_or(Ok(false), |request| request.map(|()| true));
        };
        let mut lasts = self.lasts.clone();
        tokio::select! {
            biased;
            request = handshake::first_request(stream) => return request.map(|()| true),
            _ended = lasts.changed() => {}
        }
        handshake::ask_to_reconnect(stream).await.map(|()| false)
    }

    pub(super) fn respond(&self, request: &Request<RequestBody>) -> Response<Body> {
        self.stage.send_replace(Stage::Closing);
        let mut response = if EtcdApi::is_meant(request) {
            EtcdApi::answer_of_none(request).map(Body::etcd)
        } else if matches!(request.uri().path().trim_end_matches('/'), "/livez" | "/health/live") {
            response::bytes(HeaderMap::new(), "text/plain", Bytes::from_static(b"ok\n"))
        } else {
            self.why.clone().respond(HeaderMap::new())
        };
        response
            .headers_mut()
            .insert(DATE, response_headers::date(mainstay_world::wall_clock_ms()));
        // Makes clients with persistent connections reconnect; over HTTP/2, the shutdown does.
        if request.version() <= Version::HTTP_11 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
