//! A listener for probes and metrics, usually in plain text: the kubelet presents no certificate.
//!
//! It passes reads of a fixed list of routes to the handlers of the client port, without their
//! headers: it accepts no credentials and reaches no data. Each connection gets one response.

use std::{
    collections::VecDeque,
    future::{pending, poll_fn},
    net::SocketAddr,
    sync::{Arc, OnceLock},
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, Method, Request, Response};
use hyper::{body::Incoming, server::conn::http1::Builder, service::service_fn};
use hyper_util::rt::TokioIo;
use mainstay_admin::Problem;
use mainstay_world::{BoxFuture, Listener, Stream, restarted, sleep, timeout};
use tokio::sync::{Mutex, watch};

use crate::{
    dispatch::{
        Dispatcher,
        port_policy::{METRICS, STATUS, is_below},
    },
    request_body::RequestBody,
    response::{self, body::Body, problem},
    router::PROBE_METHODS,
    server::starting::starting_problem,
};

/// The most open connections. A further one replaces the oldest, so that silent clients cannot
/// make a liveness probe fail.
const CONNECTIONS_MAX: usize = 64;

/// The longest time for a request and its response.
const CONNECTION_MAX: Duration = Duration::from_secs(10);

/// The largest head of a request.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// The pause after an error in accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The routes that need no running node, with those below them.
const LIVENESS: [&str; 2] = ["/livez", "/health/live"];

/// The listener for probes and metrics.
pub struct ProbeListener {
    listener: Option<Mutex<Box<dyn Listener>>>,
    serves_metrics: bool,
    node: OnceLock<Arc<Dispatcher>>,
    waiting: OnceLock<watch::Receiver<Option<String>>>,
}

impl ProbeListener {
    /// Without a `listener`, nothing is served.
    #[must_use]
    pub fn new(listener: Option<Box<dyn Listener>>, serves_metrics: bool) -> Self {
        let (node, waiting) = Default::default();
        Self { listener: listener.map(Mutex::new), serves_metrics, node, waiting }
    }

    /// Says in refusals what the start waits for, whenever `waiting` has a sentence.
    pub fn explain_with(&self, waiting: watch::Receiver<Option<String>>) {
        self.waiting.get_or_init(|| waiting);
    }

    /// Passes requests to the node from now on. Until then it is live and not ready.
    pub fn attach(&self, dispatcher: Arc<Dispatcher>) {
        self.node.get_or_init(|| dispatcher);
    }

    /// Serves until it is dropped, which closes the connections.
    pub fn serve(&self) -> BoxFuture<'_, !> {
        Box::pin(async move {
            if let Some(listener) = &self.listener {
                restarted("metrics-listener", move || self.accept(listener)).await;
            }
            pending().await
        })
    }

    async fn accept(&self, listener: &Mutex<Box<dyn Listener>>) {
        let mut listener = listener.lock().await;
        let mut open: VecDeque<BoxFuture<'_, ()>> = VecDeque::new();
        loop {
            let serving = poll_fn(|context| {
                open.retain_mut(|connection| connection.poll_unpin(context).is_pending());
                Poll::<!>::Pending
            });
            let accepted = tokio::select! {
                biased;
                never = serving => never,
                accepted = listener.accept() => accepted,
            };
            let Ok((stream, client)) = accepted else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            if open.len() == CONNECTIONS_MAX {
                open.pop_front();
            }
            open.push_back(Box::pin(self.serve_connection(stream, client)));
        }
    }

    async fn serve_connection(&self, stream: Stream, client: SocketAddr) {
        let service = service_fn(|request| {
            self.respond(client, request).map(|mut response| {
                response::forbid_caching_and_sniffing(response.headers_mut());
                Ok::<_, !>(response)
            })
        });
        let connection = Builder::new()
            .auto_date_header(false)
            .keep_alive(false)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        let _concerns_the_client = timeout(CONNECTION_MAX, connection).await;
    }

    async fn respond(&self, client: SocketAddr, mut request: Request<Incoming>) -> Response<Body> {
        if let Err(problem) = self.admit(request.method(), request.uri().path()) {
            return problem::respond(problem, HeaderMap::new());
        }
        match self.node.get() {
            Some(dispatcher) => {
                request.headers_mut().clear();
                dispatcher.respond(client.into(), false, RequestBody::of_http1(request)).await
            }
            None if is_below(request.uri().path(), &LIVENESS) => {
                response::bytes(HeaderMap::new(), "text/plain", Bytes::from_static(b"ok\n"))
            }
            None => problem::respond(
                starting_problem(self.waiting.get().and_then(|it| it.borrow().clone())),
                HeaderMap::new(),
            ),
        }
    }

    fn admit(&self, method: &Method, path: &str) -> Result<(), Problem> {
        let refused = |detail| Err(problem::not_on_this_port(detail));
        let is_metrics = is_below(path, &METRICS);
        if is_metrics && !self.serves_metrics {
            refused("metrics_access is users, and this port accepts none; ask the client port")
        } else if !is_metrics && !is_below(path, &STATUS) {
            refused("this port serves only probes and metrics; ask the client port")
        } else if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(method) {
            Err(Problem::method_not_allowed(method, PROBE_METHODS))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::{Net as _, RealNet, Scope};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn only_probes_and_metrics_of_all_routes_are_admitted() {
        let probes = ProbeListener::new(None, true);
        let declarations = crate::routes::routes(axum::Router::new()).declarations;
        let declared = declarations.iter().map(|(path, _declaration)| path.as_str());
        for route in declared.chain(["/v1/kv/health", "/v3/kv/range", "/", "/console/keys"]) {
            let kinds = ["/health", "/livez", "/readyz", "/version", "/metrics"];
            let is_probe = kinds.iter().any(|kind| route.starts_with(kind));
            assert_eq!(probes.admit(&Method::GET, route).is_ok(), is_probe, "{route}");
            assert!(probes.admit(&Method::POST, route).is_err(), "{route}");
        }
        assert!(ProbeListener::new(None, false).admit(&Method::GET, "/metrics").is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_starting_node_is_live_and_not_ready_however_many_clients_are_silent() {
        // A paused clock does not advance while a blocking task runs, so no connection expires.
        let (_running, ended) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || {
            ended.recv_timeout(mainstay_world::test_support::WAIT_TIMEOUT)
        });
        let test = async {
            let listener = RealNet.bind("127.0.0.1:0").await.expect("binds");
            let address = listener.local_addr().expect("is bound").to_string();
            let probes = ProbeListener::new(Some(listener), true);
            let asking = async {
                let mut silent = Vec::new();
                for _client in 0..=CONNECTIONS_MAX {
                    silent.push(RealNet.connect(&address).await.expect("connects"));
                }
                for (path, status) in [("/livez", 200), ("/readyz", 503), ("/v1/kv/a", 404)] {
                    let mut stream = RealNet.connect(&address).await.expect("connects");
                    let request = format!("GET {path} HTTP/1.1\r\n\r\n");
                    stream.write_all(request.as_bytes()).await.expect("sends");
                    let mut response = String::new();
                    stream.read_to_string(&mut response).await.expect("answers and closes");
                    assert!(
                        response.starts_with(&format!("HTTP/1.1 {status}")),
                        "{path}: {response}"
                    );
                    assert!(response.contains("cache-control: no-store"), "{path}: {response}");
                }
                assert!(silent[0].read_u8().await.is_err(), "the oldest is closed");
            };
            tokio::select! {
                in_time = timeout(CONNECTION_MAX / 2, asking) => in_time.expect("no wait"),
                never = probes.serve() => never,
            }
        };
        Scope::production().run(Box::pin(test)).await;
    }
}
