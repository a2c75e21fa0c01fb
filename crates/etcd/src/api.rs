//! The entry point of the etcd API: dispatches requests to the services.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body::Body as HttpBody;
use http_body_util::Full;
use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_service::{Remote, Service};
use mainstay_world::BoxFuture;
use tonic::{Status, body::Body};
use tower::BoxError;

use crate::{
    alarms::{AlarmGate, refresh_periodically},
    error,
    gateway::{self, refusal},
    grpc::{
        body_budget::BudgetedRequestBody,
        fast_path::{self, EtcdResponseBody, GRPC_ENCODING, has_fast_path, read_message, replayed},
    },
    router::{
        CallCounts, GrpcRouter,
        client_versions::{ClientRequestCount, ClientVersionCounters},
    },
    services::auth,
    state::ApiState,
};

/// The content types of gRPC, without parameters.
const GRPC: [&[u8]; 2] = [b"application/grpc", b"application/grpc+proto"];

const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// With the value `no`, nginx forwards each line of a stream at once.
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The prefixes of the paths of calls.
const CALLS: [&str; 4] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb.", "/grpc."];

/// The etcd v3 API of one node; cheap to clone.
#[derive(Clone)]
pub struct EtcdApi {
    state: Arc<ApiState>,
    router: GrpcRouter,
    client_requests: Arc<ClientVersionCounters>,
}

impl EtcdApi {
    /// Creates the API on top of `service`; `consensus` serves only to read the alarms. Watchers
    /// that request progress notifications get them every `progress_interval`. The URLs of peers
    /// begin with `peer_scheme`, `http` or `https`. `request_bytes_max` lowers the size of a write
    /// below what the settings allow.
    #[must_use]
    pub fn new(
        service: Service,
        log: Log,
        replica: Replica,
        cluster: Cluster,
        progress_interval: Duration,
        peer_scheme: &'static str,
        request_bytes_max: Option<u64>,
    ) -> Self {
        let gate = Arc::new(AlarmGate::new(log, replica, cluster));
        let weak = Arc::downgrade(&gate);
        mainstay_world::spawn_restarted("etcd-alarms", move || refresh_periodically(weak.clone()));
        let state = Arc::new(ApiState::new(
            service,
            gate,
            progress_interval,
            peer_scheme,
            request_bytes_max,
        ));
        let router = GrpcRouter::new(Arc::clone(&state));
        Self { state, router, client_requests: Arc::default() }
    }

    /// The facts of [`Service::facts`], of the alarms that clients have raised, and of a shutdown.
    #[must_use]
    pub fn facts(&self) -> Vec<mainstay_diagnosis::Fact> {
        self.state.facts()
    }

    /// Whether a request belongs to this API, by its content type or its path.
    #[must_use]
    pub fn matches<B>(request: &Request<B>) -> bool {
        let path = request.uri().path();
        gateway::matches(path)
            || is_grpc(request)
            || CALLS.iter().any(|call| path.starts_with(call))
    }

    /// Whether a request for `path` goes to the JSON gateway, whatever its content type is.
    #[must_use]
    pub fn is_gateway_path(path: &str) -> bool {
        gateway::matches(path)
    }

    /// The paths of all calls, in gRPC and in the JSON gateway.
    pub fn paths() -> impl Iterator<Item = &'static str> {
        let of_grpc = mainstay_etcd_protocol::schema::METHODS.iter().map(|method| method.path);
        of_grpc.chain(gateway::paths())
    }

    /// The response that refuses a call of gRPC as invalid; `None` for any other request.
    #[must_use]
    pub fn invalid_call<B>(request: &Request<B>, why: &str) -> Option<Response<EtcdResponseBody>> {
        is_grpc(request).then(|| refused(request, &Status::invalid_argument(why)))
    }

    /// Handles one request of `client`.
    pub fn handle<B>(
        &self,
        client: Remote,
        request: Request<B>,
    ) -> BoxFuture<'_, Response<EtcdResponseBody>>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError> + Send + Unpin,
    {
        let is_grpc = is_grpc(&request);
        let is_fast = is_grpc && has_fast_path(&request);
        if is_grpc {
            self.client_requests.count(&request, is_fast);
        }
        if !is_fast {
            return self.handle_general(client, request.map(Body::new));
        }
        let (head, mut body) = request.into_parts();
        Box::pin(async move {
            match read_message(&mut body).await {
                Ok(message) => {
                    let handling = self.router.call_directly(client, &head, message);
                    // The next request reuses their memory while it is still cached.
                    drop((head, body));
                    fast_path::response(handling.await)
                }
                Err(read) => {
                    let body = Body::new(replayed(read, body));
                    self.handle_general(client, Request::from_parts(head, body)).await
                }
            }
        })
    }

    /// The response of a node that is still starting or has too many connections. etcd's Go client
    /// repeats only reads after it, so the server withholds the handshake from gRPC clients.
    #[must_use]
    pub fn unavailable<B>(request: &Request<B>) -> Response<EtcdResponseBody> {
        refused(request, &error::unhealthy())
    }

    fn handle_general(
        &self,
        client: Remote,
        request: Request<Body>,
    ) -> BoxFuture<'_, Response<EtcdResponseBody>> {
        Box::pin(async move {
            let is_json = gateway::matches(request.uri().path());
            if !is_json && !is_grpc(&request) {
                let text = Full::<Bytes>::from("this is called with gRPC\n");
                let mut response = Response::new(Body::new(text));
                *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
                response.map(EtcdResponseBody::general)
            } else if !is_json {
                self.call_service(client, request).await
            } else if self.state.is_stopping() {
                refused(&request, &error::server_stopped())
            } else {
                let mut response = gateway::handle(&self.router, client, request).await;
                if response.body().size_hint().exact().is_none() {
                    response
                        .headers_mut()
                        .insert(X_ACCEL_BUFFERING, HeaderValue::from_static("no"));
                }
                response.map(EtcdResponseBody::general)
            }
        })
    }

    async fn call_service(
        &self,
        client: Remote,
        mut request: Request<Body>,
    ) -> Response<EtcdResponseBody> {
        // As in etcd, responses are compressed only for clients that compress their requests;
        // others merely announce that they could.
        if request.headers().get(GRPC_ENCODING).is_none_or(|encoding| encoding != "gzip") {
            request.headers_mut().remove(GRPC_ACCEPT_ENCODING);
        }
        let request = request.map(|body| {
            Body::new(BudgetedRequestBody::new(
                body,
                &self.state.service.body_budget().of(client.connection.as_ref()),
            ))
        });
        self.router.call(client, request).await.map(EtcdResponseBody::general)
    }

    /// The counts of calls over both protocols, by method.
    #[must_use]
    pub fn call_counts(&self) -> Vec<CallCounts> {
        self.router.counts()
    }

    /// The counts of gRPC calls by the version of their client.
    #[must_use]
    pub fn client_request_counts(&self) -> Vec<ClientRequestCount> {
        self.client_requests.counts()
    }

    /// Ends all streams, and refuses requests to the gateway from now on. Unary gRPC calls are
    /// still served: their client sent them before it learned of the shutdown, and would not repeat
    /// a refused write.
    pub fn stop(&self) {
        self.state.stop();
    }
}

/// An error in the protocol of the request.
fn refused<B>(request: &Request<B>, status: &Status) -> Response<EtcdResponseBody> {
    let response = if gateway::matches(request.uri().path()) {
        refusal(status)
    } else if request.uri().path() == auth::LOGIN {
        error::response(&auth::login_status(status.clone()))
    } else {
        error::response(status)
    };
    response.map(EtcdResponseBody::general)
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    let content = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let kind = content.and_then(|content| content.split(|byte| *byte == b';').next());
    kind.is_some_and(|kind| GRPC.contains(&kind.trim_ascii()))
}
