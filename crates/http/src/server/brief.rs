//! Connections that get one refusal and are closed: while the node starts, and when it has too
//! many.
//!
//! Every request is refused with the reason, in the format of the API that it belongs to. Liveness
//! probes succeed, because a supervisor would otherwise restart the node. The number of such
//! connections and their duration are limited; further clients wait.
//!
//! A connection that was accepted is always answered, even if the reason has ended by then: closing
//! it would leave the client in doubt whether its write took effect.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Request, Response, Version,
    header::{CONNECTION, DATE},
};
use mainstay_etcd::EtcdApi;
use mainstay_world::Stream;
use tokio::sync::{Semaphore, watch};

use super::{Stage, connection::Connections, responder::Responder, serve};
use crate::{answer, body::Body, problem::Problem, request_body::RequestBody, stamp};

/// Refuses clients.
pub(crate) struct BriefAnswers {
    connections: Arc<Connections>,
    why: Problem,
    places: Arc<Semaphore>,
    within: Duration,
}

impl BriefAnswers {
    /// Refuses all requests with `why`, on at most `places` connections at a time. Each client has
    /// to send its request and receive the answer `within` that time.
    pub(crate) fn new(why: Problem, places: usize, within: Duration) -> Self {
        let connections = Arc::new(Connections::new(places));
        let places = Arc::new(Semaphore::new(places));
        Self { connections, why, places, within }
    }

    /// Refuses a client; waits while there are too many.
    pub(crate) async fn take(&self, stream: Stream, client: SocketAddr) {
        // The semaphore is never closed, and there are as many connections as places.
        let place = Arc::clone(&self.places).acquire_owned().await;
        let Some(open) = self.connections.open() else { return };
        let (stage, stages) = watch::channel(Stage::Serving);
        let responder = Responder::Refusal(Refusal { why: self.why.clone(), stage });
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
}

impl Refusal {
    pub(super) fn respond(&self, request: &Request<RequestBody>) -> Response<Body> {
        self.stage.send_replace(Stage::Closing);
        let mut response = if EtcdApi::is_meant(request) {
            EtcdApi::answer_of_none(request).map(Body::etcd)
        } else if matches!(request.uri().path().trim_end_matches('/'), "/livez" | "/health/live") {
            answer::bytes(HeaderMap::new(), "text/plain", Bytes::from_static(b"ok\n"))
        } else {
            self.why.clone().respond(HeaderMap::new())
        };
        response.headers_mut().insert(DATE, stamp::date(mainstay_world::wall_clock_ms()));
        // Makes clients with persistent connections reconnect; over HTTP/2, the shutdown does.
        if request.version() <= Version::HTTP_11 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
