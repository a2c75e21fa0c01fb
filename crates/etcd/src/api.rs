//! The entry point of the etcd API: dispatches requests to the services, and holds their shared
//! state.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body::Body as HttpBody;
use http_body_util::Full;
use mainstay_consensus::{AppliedPosition, Consensus};
use mainstay_etcd_protocol::etcdserverpb::ResponseHeader;
use mainstay_service::{Access, Door, RequestContext};
use mainstay_world::BoxFuture;
use tokio::sync::watch;
use tonic::{Status, body::Body};
use tower::BoxError;

use crate::{
    alarm::{self, Raised},
    arriving::{Arriving, CountedBody},
    auth, error,
    gateway::{Gateway, refusal},
    hot_calls::{self, AnswerBody, is_hot, put_back, read_message},
    services::{CallCounts, Services},
};

/// The largest request, as in etcd.
pub(crate) const REQUEST_BYTES_MAX: usize = 1024 * 1024 + 512 * 1024;

/// The largest incoming message, and the size at which large answers are split.
pub(crate) const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + 512 * 1024;

/// The content types of gRPC, without parameters.
const GRPC: [&[u8]; 2] = [b"application/grpc", b"application/grpc+proto"];

/// The compression of the messages of a request, and the ones that the client accepts in the
/// answer.
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// The prefixes of the paths of calls.
const CALLS: [&str; 4] = ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb.", "/grpc."];

/// The etcd v3 API of one node; cheap to clone.
#[derive(Clone)]
pub struct EtcdApi {
    shared: Arc<Shared>,
    services: Services,
    gateway: Gateway,
    arriving: Arriving,
}

/// The shared state of all services.
pub(crate) struct Shared {
    pub(crate) door: Door,
    /// The interval of progress notifications for the watchers that request them.
    pub(crate) progress_interval: Duration,
    /// The scheme of the URLs of peers.
    pub(crate) peer_scheme: &'static str,
    applied: watch::Receiver<AppliedPosition>,
    /// The ids of the cluster and of this member; 0 until the cluster exists.
    cluster_id: AtomicU64,
    member_id: AtomicU64,
    stopping: watch::Sender<bool>,
    pub(crate) raised: Raised,
}

impl EtcdApi {
    /// Creates the API on top of `door`. Watchers that request progress notifications get them
    /// every `progress_interval`. The URLs of peers begin with `peer_scheme`, `http` or `https`.
    #[must_use]
    pub fn new(door: Door, progress_interval: Duration, peer_scheme: &'static str) -> Self {
        let shared = Arc::new(Shared {
            applied: door.consensus().applied(),
            door,
            progress_interval,
            peer_scheme,
            cluster_id: AtomicU64::new(0),
            member_id: AtomicU64::new(0),
            stopping: watch::Sender::new(false),
            raised: Raised::default(),
        });
        mainstay_world::spawn(alarm::look_after(Arc::downgrade(&shared)));
        let services = Services::new(Arc::clone(&shared));
        let arriving = Arriving::default();
        let gateway = Gateway::new(services.clone(), arriving.clone());
        Self { shared, services, gateway, arriving }
    }

    /// Whether a request belongs to this API, by its content type or its path.
    #[must_use]
    pub fn is_meant<B>(request: &Request<B>) -> bool {
        let path = request.uri().path();
        Gateway::is_meant(path)
            || is_grpc(request)
            || CALLS.iter().any(|call| path.starts_with(call))
    }

    /// Answers one request of `client`.
    pub fn answer<B>(
        &self,
        client: SocketAddr,
        request: Request<B>,
    ) -> BoxFuture<'_, Response<AnswerBody>>
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError> + Send + Unpin,
    {
        if !is_grpc(&request) || !is_hot(&request) || *self.shared.stopping.borrow() {
            return self.answer_generally(client, request.map(Body::new));
        }
        let (head, mut body) = request.into_parts();
        Box::pin(async move {
            match read_message(&mut body).await {
                Ok(message) => {
                    let answering = self.services.call_directly(client, &head, message);
                    // The next request reuses their memory while it is still cached.
                    drop((head, body));
                    hot_calls::response(answering.await)
                }
                Err(read) => {
                    self.answer_generally(client, put_back(head, read, body).map(Body::new)).await
                }
            }
        })
    }

    /// The answer of a node that is still starting. Clients then use another node or retry.
    #[must_use]
    pub fn answer_of_none<B>(request: &Request<B>) -> Response<AnswerBody> {
        refused(request, &error::unhealthy())
    }

    fn answer_generally(
        &self,
        client: SocketAddr,
        request: Request<Body>,
    ) -> BoxFuture<'_, Response<AnswerBody>> {
        Box::pin(async move {
            let is_json = Gateway::is_meant(request.uri().path());
            if !is_json && !is_grpc(&request) {
                let text = Full::<Bytes>::from("this is called with gRPC\n");
                let mut response = Response::new(Body::new(text));
                *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
                response.map(AnswerBody::general)
            } else if *self.shared.stopping.borrow() {
                refused(&request, &error::server_stopped())
            } else if is_json {
                self.gateway.answer(client, request).await.map(AnswerBody::general)
            } else {
                self.call_service(client, request).await
            }
        })
    }

    async fn call_service(
        &self,
        client: SocketAddr,
        mut request: Request<Body>,
    ) -> Response<AnswerBody> {
        // As in etcd, answers are compressed only for clients that compress their requests; others
        // merely announce that they could.
        if request.headers().get(GRPC_ENCODING).is_none_or(|encoding| encoding != "gzip") {
            request.headers_mut().remove(GRPC_ACCEPT_ENCODING);
        }
        let request = request.map(|body| Body::new(CountedBody::new(body, &self.arriving)));
        self.services.call(client, request).await.map(AnswerBody::general)
    }

    /// The counts of calls over both protocols, by method.
    #[must_use]
    pub fn call_counts(&self) -> Vec<CallCounts> {
        self.services.counts()
    }

    /// Refuses new work from now on and ends all streams.
    pub fn stop(&self) {
        self.shared.stopping.send_replace(true);
    }
}

/// An error in the protocol of the request.
fn refused<B>(request: &Request<B>, status: &Status) -> Response<AnswerBody> {
    let response = if Gateway::is_meant(request.uri().path()) {
        refusal(status)
    } else if request.uri().path() == auth::LOGIN {
        error::response(&auth::of_login(status.clone()))
    } else {
        error::response(status)
    };
    response.map(AnswerBody::general)
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    let content = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let kind = content.and_then(|content| content.split(|byte| *byte == b';').next());
    kind.is_some_and(|kind| GRPC.contains(&kind.trim_ascii()))
}

impl Shared {
    pub(crate) fn consensus(&self) -> &Consensus {
        self.door.consensus()
    }

    /// The header of an answer at `revision`.
    pub(crate) fn header_at(&self, revision: u64) -> ResponseHeader {
        let (cluster_id, member_id) = self.identity();
        let raft_term = self.consensus().term();
        ResponseHeader { cluster_id, member_id, revision: signed(revision), raft_term }
    }

    /// The header of an answer at the store's present revision.
    pub(crate) fn header(&self) -> ResponseHeader {
        self.header_at(self.revision())
    }

    /// The store's present revision.
    pub(crate) fn revision(&self) -> u64 {
        self.applied.borrow().revision
    }

    /// Cluster and member.
    pub(crate) fn identity(&self) -> (u64, u64) {
        let cluster_id = self.cluster_id.load(Ordering::Acquire);
        if cluster_id != 0 {
            return (cluster_id, self.member_id.load(Ordering::Acquire));
        }
        let status = self.consensus().status();
        // The id is assigned when the cluster is created, and never changes after that.
        self.member_id.store(status.node_id, Ordering::Release);
        self.cluster_id.store(status.cluster_id, Ordering::Release);
        (status.cluster_id, status.node_id)
    }

    /// Waits until this node has applied everything that was committed before the call.
    pub(crate) async fn catch_up(&self, context: &RequestContext) -> Result<(), Status> {
        let caught_up = self.consensus().read_index(context.deadline).await;
        caught_up.map_err(|error| error::of_door(error.into()))
    }

    /// Checks that the client may have `access`; for calls that do not go through an operation of the
    /// door.
    pub(crate) async fn require(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<(), Status> {
        let allowed = self.door.require(context, operation, access).await;
        allowed.map_err(|denied| error::of_denied(&denied))
    }

    /// Signals when the API stops.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }
}

/// Converts a number to the signed type of etcd's protocol; numbers of the store never overflow it.
pub(crate) const fn signed(number: u64) -> i64 {
    number.cast_signed()
}
