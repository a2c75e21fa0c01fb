//! HTTP/1.1 over [`Net`], with a pool of connections for each endpoint.
//!
//! The number of connections is limited. The most recently used one is reused first, so that
//! surplus connections become idle and are closed. The transport never retries a request: it
//! reports whether anything was sent, and `retry` decides. It does not know keys or problem
//! documents.

pub(crate) mod circuit_breaker;
pub(crate) mod endpoint_pool;
pub(crate) mod gathering;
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
use tokio::sync::{Semaphore, SemaphorePermit};

use self::{
    circuit_breaker::{BreakerAttempt, EndpointBreaker},
    gathering::Gathering,
    shared_estimate::SharedEstimate,
};
use crate::{endpoint::Endpoint, error::Failure};

/// The size limit of a response: the largest page that a node returns, in base64.
pub(crate) const RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Connections idle for longer are not reused, because the node may be about to close them.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Connections beyond the limit for urgent requests.
const RESERVED: usize = 4;

/// Which connections a request may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Renewals and revocations of leases have some of their own.
    Urgent,
    /// Calls that could be in a batch, and batches, may use all others.
    Small,
    /// Large or slow calls leave an eighth of those to the small ones.
    Other,
}

/// A completely received response.
#[derive(Debug)]
pub(crate) struct RawResponse {
    pub(crate) endpoint: Endpoint,
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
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
    /// Taken before one of `permits` in [`Lane::Other`].
    other_permits: Semaphore,
    pub(crate) gathering: Gathering,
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

pub(crate) type Connection = SendRequest<Full<Bytes>>;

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
            other_permits: Semaphore::new(connections_max - connections_max / 8),
            gathering: Gathering::default(),
            circuit,
            connects: SharedEstimate::default(),
            responses: SharedEstimate::default(),
            idle: Mutex::new(Vec::new()),
        }
    }

    pub(crate) const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Tells the circuit breaker whether a request has got a response.
    pub(crate) fn end_attempt(&self, attempt: BreakerAttempt, failure: Option<&Failure>) {
        if let Some(state) = self.circuit.end(attempt, failure, Instant::now()) {
            tracing::debug!(endpoint = %self.endpoint, "the circuit breaker is now {state:?}");
        }
    }

    /// Sends `request` and receives the whole response, within `wait`.
    pub(crate) async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        wait: Duration,
        lane: Lane,
    ) -> Result<RawResponse, Failure> {
        let deadline = Instant::now() + wait;
        let _permits =
            timeout(wait, self.permits(lane)).await.map_err(|_elapsed| self.busy(wait))?;
        let (connection, response) = self.send_pooled(request, deadline, wait).await?;
        let response = self.read_whole(response, deadline, wait).await?;
        self.keep(connection);
        Ok(response)
    }

    /// Waits until a request may use a connection, for as long as it keeps the result.
    pub(crate) async fn permits(&self, lane: Lane) -> [Option<SemaphorePermit<'_>>; 2] {
        // The semaphores are never closed.
        let share =
            if lane == Lane::Other { self.other_permits.acquire().await.ok() } else { None };
        let permit = tokio::select! {
            biased;
            permit = self.permits.acquire() => permit,
            permit = self.reserve.acquire(), if lane == Lane::Urgent => permit,
        };
        [share, permit.ok()]
    }

    /// Whether a request would get a connection without waiting for another one.
    pub(crate) fn has_free_permit(&self) -> bool {
        self.permits.available_permits() > 0
    }

    /// Makes sure that there is an idle connection, so that the next request can leave immediately.
    pub(crate) async fn connect_ahead(&self, deadline: Instant) -> Result<(), Failure> {
        let connection = match self.take_idle() {
            Some(idle) => idle,
            None => self.connect(deadline).await?,
        };
        self.keep(connection);
        Ok(())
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
    pub(crate) async fn read_whole(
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
                Ok(source) => {
                    Failure::Lost { endpoint: self.endpoint.clone(), source: source.into() }
                }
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
    pub(crate) async fn send_pooled(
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
                failure: Failure::NotSent { endpoint, source: source.into() },
            }),
            Ok(Err((None, source))) => {
                let failure = match refused_certificate(&source) {
                    Some(source) => Failure::Unreachable { endpoint, source },
                    None => Failure::Lost { endpoint, source: source.into() },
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
        let (connection, driver) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|source| Failure::NotSent {
                endpoint: self.endpoint.clone(),
                source: source.into(),
            })?;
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

    pub(crate) fn keep(&self, connection: Connection) {
        if !connection.is_closed() {
            // The permits limit the number of idle connections: each was in use with a permit.
            self.idle.lock().push(IdleConnection { connection, since: Instant::now() });
        }
    }

    pub(crate) fn busy(&self, waited: Duration) -> Failure {
        Failure::Busy { endpoint: self.endpoint.clone(), waited }
    }

    pub(crate) fn timed_out(&self, waited: Duration) -> Failure {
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
