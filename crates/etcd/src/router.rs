//! Routes calls to the handlers of the gRPC services, and counts calls by method and status code.
//!
//! etcd's dashboards and alerts use these counts. As in gRPC's own metrics, a call counts as
//! started when its request arrives and as handled when its response ends, which for a stream may
//! be weeks later.

pub(crate) mod client_versions;
mod methods;

use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::{HeaderMap, Request, Response, request};
use http_body_util::BodyExt as _;
use mainstay_etcd_protocol::schema::{self, METHODS};
use mainstay_replica::histogram::{DurationCounts, DurationHistogram};
use mainstay_service::Remote;
use mainstay_world::Instant;
use tonic::{Code, Status, body::Body};

use self::methods::handler;
use crate::{
    error,
    grpc::{
        GrpcHandler,
        context::{context_of, lacks_leader},
        deadline::{timeout, within},
        large_response::UnaryResponse,
        limits::{authenticate_early, check_lists},
    },
    state::ApiState,
};

/// The number of status codes, which start at 0.
const CODES: usize = 17;

/// The kind of calls with one request and one response.
const UNARY: &str = "unary";

/// The routes of all methods; cheap to clone.
#[derive(Clone)]
pub(crate) struct GrpcRouter {
    api: Arc<ApiState>,
    methods: Arc<[Arc<GrpcRoute>]>,
}

/// A call whose response has not ended. Dropping it counts the call as handled.
struct RunningCall {
    method: Arc<GrpcRoute>,
    started: Instant,
    /// The status code: cancelled, unless the response has ended.
    code: Code,
}

/// A method with its counts.
struct GrpcRoute {
    schema: &'static schema::Method,
    handler: GrpcHandler,
    kind: &'static str,
    started: AtomicU64,
    ended: [AtomicU64; CODES],
    /// The durations of unary calls.
    durations: DurationHistogram,
}

/// The codes that are reported from the start. Panels subtract and add up these counts, and show
/// nothing if one is missing.
const ALWAYS_REPORTED: [&str; 2] = ["OK", "Unavailable"];

/// The counts of a method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallCounts {
    /// The full name of the service.
    pub service: String,
    /// The method.
    pub method: String,
    /// `unary`, or the side that streams, as in gRPC's metrics.
    pub kind: &'static str,
    /// The number of calls whose request arrived.
    pub started: u64,
    /// The number of calls whose response ended, by status code as in gRPC's metrics; most zeros
    /// are left out.
    pub handled: Vec<(&'static str, u64)>,
    /// How long the calls took; empty for streams.
    pub durations: DurationCounts,
}

impl GrpcRouter {
    pub(crate) fn new(api: Arc<ApiState>) -> Self {
        let methods = METHODS.iter().map(|method| Arc::new(GrpcRoute::new(method))).collect();
        Self { api, methods }
    }

    /// Handles one call of `client`.
    pub(crate) async fn call(&self, client: Remote, request: Request<Body>) -> Response<Body> {
        let Some(method) = self.method(request.uri().path()) else {
            return error::response(&unknown(request.uri().path()));
        };
        let mut running = RunningCall::begin(Arc::clone(method));
        let timeout = timeout(request.headers());
        let handling = async {
            let (path, headers) = (request.uri().path(), request.headers());
            let context = context_of(client, path, headers, request.extensions());
            if lacks_leader(&self.api, headers)
                && let Err(status) = Box::pin(self.api.require_leader(context.deadline)).await
            {
                return error::response(&status);
            }
            method.handler.call(&self.api, method.schema, context, request).await
        };
        let response = match timeout {
            Some(timeout) => within(Instant::now() + timeout, handling).await,
            None => handling.await,
        };
        let status = Status::from_header_map(response.headers()).map(error::from_tonic);
        if running.is_stream() && status.is_none() {
            return response.map(|body| running.until_end_of(body));
        }
        running.code = status.as_ref().map_or(Code::Ok, Status::code);
        match status {
            // `from_tonic` may have replaced the text.
            Some(status) if matches!(status.code(), Code::ResourceExhausted | Code::Internal) => {
                error::response(&status)
            }
            _ => response,
        }
    }

    /// Handles a unary call whose message has been read, without tonic.
    pub(crate) fn call_directly<'a>(
        &'a self,
        client: Remote,
        head: &request::Parts,
        message: Bytes,
    ) -> impl Future<Output = Result<UnaryResponse, Status>> + use<'a> {
        let (path, started) = (head.uri.path(), Instant::now());
        let method = self.method(path);
        let context = context_of(client, path, &head.headers, &head.extensions);
        let handling = match method.map(Arc::as_ref) {
            Some(&GrpcRoute { handler: GrpcHandler::Unary(handler), schema, .. }) => {
                // The message is one frame of HTTP/2, and the handler authenticates. So only a
                // refusal has to wait for the authentication here.
                match check_lists(&self.api, schema, &message) {
                    Ok(()) if lacks_leader(&self.api, &head.headers) => Box::pin(async move {
                        self.api.require_leader(context.deadline).await?;
                        handler(&self.api, context, message).await
                    }),
                    Ok(()) => handler(&self.api, context, message),
                    Err(status) => Box::pin(async move {
                        authenticate_early(&self.api, &context, schema).await?;
                        Err(status)
                    }),
                }
            }
            _ => Box::pin(ready(Err(unknown(path)))),
        };
        handling.inspect(move |handled| {
            if let Some(method) = method {
                method.started.fetch_add(1, Ordering::Relaxed);
                method.end(handled.as_ref().err().map_or(Code::Ok, Status::code), started);
            }
        })
    }

    /// The state that the services share.
    pub(crate) fn api(&self) -> &ApiState {
        &self.api
    }

    fn method(&self, path: &str) -> Option<&Arc<GrpcRoute>> {
        self.methods.iter().find(|method| method.schema.path == path)
    }

    /// The counts of all methods.
    pub(crate) fn counts(&self) -> Vec<CallCounts> {
        self.methods.iter().map(|method| method.counts()).collect()
    }
}

/// The error for a path without a method, with the texts of etcd's gRPC library.
fn unknown(path: &str) -> Status {
    let path = path.trim_start_matches('/');
    let (service, method) = path.split_once('/').unwrap_or((path, ""));
    Status::unimplemented(if METHODS.iter().any(|known| known.service() == service) {
        format!("unknown method {method} for service {service}")
    } else {
        format!("unknown service {service}")
    })
}

impl GrpcRoute {
    fn new(schema: &'static schema::Method) -> Self {
        Self {
            schema,
            handler: handler(schema.path).expect("every method has a handler"),
            kind: match (schema.client_streams, schema.server_streams) {
                (false, false) => UNARY,
                (true, false) => "client_stream",
                (false, true) => "server_stream",
                (true, true) => "bidi_stream",
            },
            started: AtomicU64::new(0),
            ended: std::array::from_fn(|_code| AtomicU64::new(0)),
            durations: DurationHistogram::default(),
        }
    }

    fn end(&self, code: Code, started: Instant) {
        let code: i32 = code.into();
        if let Some(ended) = usize::try_from(code).ok().and_then(|code| self.ended.get(code)) {
            ended.fetch_add(1, Ordering::Relaxed);
        }
        if self.kind == UNARY {
            self.durations.record(started.elapsed());
        }
    }

    fn counts(&self) -> CallCounts {
        // Read before the starts, so that no scrape sees more calls handled than started.
        let handled = self.ended.iter().enumerate();
        let handled = handled.map(|(code, count)| (code_name(code), count.load(Ordering::Relaxed)));
        CallCounts {
            service: self.schema.service().to_owned(),
            method: self.schema.name().to_owned(),
            kind: self.kind,
            handled: handled
                .filter(|(code, count)| *count > 0 || ALWAYS_REPORTED.contains(code))
                .collect(),
            started: self.started.load(Ordering::Relaxed),
            durations: self.durations.counts(),
        }
    }
}

impl RunningCall {
    fn begin(method: Arc<GrpcRoute>) -> Self {
        method.started.fetch_add(1, Ordering::Relaxed);
        Self { method, started: Instant::now(), code: Code::Cancelled }
    }

    fn is_stream(&self) -> bool {
        self.method.kind != UNARY
    }

    /// Keeps the call counted as running until its streamed response ends.
    fn until_end_of(mut self, body: Body) -> Body {
        Body::new(body.inspect_frame(move |frame| self.note_trailers(frame.trailers_ref())))
    }

    /// The status code of a stream is in its trailers.
    fn note_trailers(&mut self, trailers: Option<&HeaderMap>) {
        if let Some(status) = trailers.and_then(Status::from_header_map) {
            self.code = status.code();
        }
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.method.end(self.code, self.started);
    }
}

const fn code_name(code: usize) -> &'static str {
    const NAMES: [&str; CODES] = [
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    ];
    NAMES[code]
}
