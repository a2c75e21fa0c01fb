//! HTTP/1.1 over [`Net`], with a pool of connections for each endpoint.
//!
//! The number of connections is limited. The most recently used one is reused first, so that
//! surplus connections become idle and are closed. The transport never retries a request: it
//! reports whether anything was sent, and `retry` decides. It does not know keys or problem
//! documents.

pub(crate) mod circuit_breaker;
pub(crate) mod endpoint_pool;
mod shared_estimate;
pub(crate) mod sse;

use std::{fmt, io, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    body::Incoming,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use mainstay_world::{BoxFuture, Instant, Net, spawn, timeout};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::{circuit_breaker::EndpointBreaker, shared_estimate::SharedEstimate};
use crate::{endpoint::Endpoint, error::Failure};

/// The size limit of a response: the largest page that a node returns, in base64.
const RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Connections idle for longer are not reused, because the node may be about to close them.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Connections beyond the limit for urgent requests.
const RESERVED: usize = 4;

/// A completely received response.
#[derive(Debug)]
pub(crate) struct RawResponse {
    pub(crate) endpoint: Endpoint,
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl RawResponse {
    /// Whether the node responded from its copy because it reached no leader.
    pub(crate) fn is_degraded(&self) -> bool {
        self.headers.contains_key("mainstay-degraded")
    }

    /// The node's term; 0 if it is missing.
    pub(crate) fn term(&self) -> u64 {
        term(&self.headers)
    }
}

/// The term in the headers of a response; 0 if it is missing.
pub(crate) fn term(headers: &HeaderMap) -> u64 {
    let text = headers.get("mainstay-term").and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The connections to an endpoint.
pub(crate) struct Transport {
    net: Arc<dyn Net>,
    endpoint: Endpoint,
    connect_timeout: Duration,
    /// One permit for each connection in use.
    permits: Semaphore,
    reserve: Semaphore,
    pub(crate) circuit: EndpointBreaker,
    /// How long connecting takes, and how long responses do.
    connects: SharedEstimate,
    pub(crate) responses: SharedEstimate,
    idle: Mutex<Vec<IdleConnection>>,
}

/// An idle connection.
struct IdleConnection {
    connection: Connection,
    since: Instant,
}

type Connection = SendRequest<Full<Bytes>>;

impl Transport {
    pub(crate) fn new(
        net: Arc<dyn Net>,
        endpoint: Endpoint,
        connect_timeout: Duration,
        connections_max: usize,
        circuit: EndpointBreaker,
    ) -> Self {
        Self {
            net,
            endpoint,
            connect_timeout,
            permits: Semaphore::new(connections_max),
            reserve: Semaphore::new(RESERVED),
            circuit,
            connects: SharedEstimate::default(),
            responses: SharedEstimate::default(),
            idle: Mutex::new(Vec::new()),
        }
    }

    pub(crate) const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Sends `request` and receives the whole response, within `wait`.
    pub(crate) async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        wait: Duration,
        is_urgent: bool,
    ) -> Result<RawResponse, Failure> {
        let deadline = Instant::now() + wait;
        let busy = || Failure::Busy { endpoint: self.endpoint.clone(), waited: wait };
        let permit = async {
            tokio::select! {
                biased;
                permit = self.permits.acquire() => permit,
                permit = self.reserve.acquire(), if is_urgent => permit,
            }
        };
        let _permit = timeout(wait, permit)
            .await
            .map_err(|_elapsed| busy())?
            .expect("the semaphore is never closed");
        let (connection, response) = self.send_pooled(request, deadline, wait).await?;
        let response = self.read_whole(response, deadline, wait).await?;
        self.keep(connection);
        Ok(response)
    }

    /// Sends `request` on a new connection and returns when the headers of the response have arrived.
    /// The connection is closed after the body.
    pub(crate) fn stream(
        &self,
        request: Request<Full<Bytes>>,
        wait: Duration,
    ) -> BoxFuture<'_, Result<Response<Incoming>, Failure>> {
        Box::pin(async move {
            let deadline = Instant::now() + wait;
            let connection = self.connect(deadline).await?;
            match self.send(connection, request, deadline, wait).await {
                Ok((_connection, response)) => Ok(response),
                Err(SendError { failure, .. }) => Err(failure),
            }
        })
    }

    /// As [`Self::exchange`], on a new connection: one that waits must not hold up other calls.
    pub(crate) async fn long_poll(
        &self,
        request: Request<Full<Bytes>>,
        wait: Duration,
    ) -> Result<RawResponse, Failure> {
        let deadline = Instant::now() + wait;
        self.read_whole(self.stream(request, wait).await?, deadline, wait).await
    }

    /// Reads the body of `response` before `deadline`.
    async fn read_whole(
        &self,
        response: Response<Incoming>,
        deadline: Instant,
        wait: Duration,
    ) -> Result<RawResponse, Failure> {
        let (head, body) = response.into_parts();
        let body = self.read_body(body, deadline, wait).await?;
        let endpoint = self.endpoint.clone();
        Ok(RawResponse { endpoint, status: head.status, headers: head.headers, body })
    }

    /// Reads `body` completely, until `deadline`.
    pub(crate) async fn read_body(
        &self,
        body: Incoming,
        deadline: Instant,
        wait: Duration,
    ) -> Result<Bytes, Failure> {
        let limited = Limited::new(body, RESPONSE_BYTES_MAX).collect();
        match timeout(deadline.since(Instant::now()), limited).await {
            Ok(Ok(collected)) => Ok(collected.to_bytes()),
            Ok(Err(error)) => Err(match error.downcast::<hyper::Error>() {
                Ok(source) => Failure::Lost { endpoint: self.endpoint.clone(), source: *source },
                Err(other) => {
                    debug_assert!(other.is::<LengthLimitError>(), "a body fails in two ways only");
                    let what = format!("it is longer than {RESPONSE_BYTES_MAX} bytes");
                    Failure::Malformed { endpoint: self.endpoint.clone(), what }
                }
            }),
            Err(_elapsed) => Err(self.timed_out(wait)),
        }
    }

    /// Sends on an idle connection if one still works, otherwise on a new one.
    async fn send_pooled(
        &self,
        mut request: Request<Full<Bytes>>,
        deadline: Instant,
        wait: Duration,
    ) -> Result<(Connection, Response<Incoming>), Failure> {
        while let Some(connection) = self.take_idle() {
            // If the idle connection was closed meanwhile, the unsent request is returned.
            match self.send(connection, request, deadline, wait).await {
                Ok(responded) => return Ok(responded),
                Err(SendError { request: Some(untouched), .. }) => request = *untouched,
                Err(SendError { request: None, failure }) => return Err(failure),
            }
        }
        let connection = self.connect(deadline).await?;
        self.send(connection, request, deadline, wait).await.map_err(|unsent| unsent.failure)
    }

    async fn send(
        &self,
        mut connection: Connection,
        request: Request<Full<Bytes>>,
        deadline: Instant,
        wait: Duration,
    ) -> Result<(Connection, Response<Incoming>), SendError> {
        let sent = timeout(deadline.since(Instant::now()), async {
            if let Err(source) = connection.ready().await {
                return Err((Some(request), source));
            }
            connection
                .try_send_request(request)
                .await
                .map_err(|mut error| (error.take_message(), error.into_error()))
        });
        let endpoint = self.endpoint.clone();
        match sent.await {
            Ok(Ok(response)) => Ok((connection, response)),
            Ok(Err((Some(request), source))) => Err(SendError {
                request: Some(Box::new(request)),
                failure: Failure::NotSent { endpoint, source },
            }),
            Ok(Err((None, source))) => {
                let failure = match refused_certificate(&source) {
                    Some(source) => Failure::Unreachable { endpoint, source },
                    None => Failure::Lost { endpoint, source },
                };
                Err(SendError { request: None, failure })
            }
            Err(_elapsed) => Err(SendError { request: None, failure: self.timed_out(wait) }),
        }
    }

    async fn connect(&self, deadline: Instant) -> Result<Connection, Failure> {
        let (began, limit) = (Instant::now(), self.connects.timeout(self.connect_timeout));
        let wait = limit.min(deadline.since(began));
        let unreachable = |source| Failure::Unreachable { endpoint: self.endpoint.clone(), source };
        let connected = timeout(wait, self.endpoint.connect(self.net.as_ref())).await;
        self.connects.record(matches!(connected, Ok(Ok(_))), began.elapsed(), limit);
        let stream = connected
            .map_err(|_elapsed| {
                let text = format!("no connection within {} ms", wait.as_millis());
                unreachable(io::Error::new(io::ErrorKind::TimedOut, text))
            })?
            .map_err(unreachable)?;
        let (connection, driver) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|source| Failure::NotSent { endpoint: self.endpoint.clone(), source })?;
        let endpoint = self.endpoint.clone();
        spawn(async move {
            // Callers that wait for a response get the error as well; this is only for the log.
            if let Err(error) = driver.await {
                tracing::debug!(%endpoint, %error, "connection ended");
            }
        });
        Ok(connection)
    }

    fn take_idle(&self) -> Option<Connection> {
        let now = Instant::now();
        let mut idle = self.idle.lock();
        idle.retain(|kept| !kept.connection.is_closed() && now.since(kept.since) < IDLE_MAX);
        idle.pop().map(|kept| kept.connection)
    }

    fn keep(&self, connection: Connection) {
        if !connection.is_closed() {
            // The permits limit the number of idle connections: each was in use with a permit.
            self.idle.lock().push(IdleConnection { connection, since: Instant::now() });
        }
    }

    fn timed_out(&self, waited: Duration) -> Failure {
        Failure::TimedOut { endpoint: self.endpoint.clone(), waited }
    }
}

/// The reason why the node refused the certificate of this client. With TLS 1.3 it arrives after the
/// request was sent, which the node has not read.
fn refused_certificate(error: &hyper::Error) -> Option<io::Error> {
    let cause: &io::Error = std::error::Error::source(error)?.downcast_ref()?;
    let is_refused = cause.kind() == io::ErrorKind::PermissionDenied;
    is_refused.then(|| io::Error::new(cause.kind(), cause.to_string()))
}

impl fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Transport")
            .field("endpoint", &self.endpoint)
            .finish_non_exhaustive()
    }
}

/// The failure of a request, with the request itself if nothing of it was sent.
struct SendError {
    request: Option<Box<Request<Full<Bytes>>>>,
    failure: Failure,
}
