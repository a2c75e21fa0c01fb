//! A gRPC channel over the simulated network: one HTTP/2 connection to one node, opened on demand.
//!
//! After a failure the next call opens a new connection. Calls are not retried; the error tells
//! whether the request may have been sent.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
};
use hyper_util::rt::TokioIo;
use mainstay_world::{self as world, Net};
use parking_lot::Mutex;
use tonic::body::Body;

use crate::simulated::addresses::client_address;

/// The timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// The flow-control windows in bytes: the initial size defined by HTTP/2.
const WINDOW_BYTES: u32 = 65_535;

/// A call without a response.
#[derive(Debug, thiserror::Error)]
#[error("no answer")]
pub(in crate::workload) struct NoResponse {
    /// Whether the request may have been sent.
    pub(in crate::workload) sent: bool,
}

/// The channel to one node. Clones share the connection.
#[derive(Clone)]
pub(in crate::workload) struct Channel {
    net: Arc<dyn Net>,
    node: u32,
    open: Arc<Mutex<Option<SendRequest<Body>>>>,
}

impl Channel {
    /// Creates a channel to a node without connecting.
    pub(in crate::workload) fn new(net: Arc<dyn Net>, node: u32) -> Self {
        Self { net, node, open: Arc::default() }
    }

    /// The origin of requests to the node.
    pub(in crate::workload) fn origin(&self) -> http::Uri {
        let origin = format!("http://{}", client_address(self.node));
        origin.parse().expect("a simulated address is well formed")
    }

    /// Drops the connection, which may be blocked.
    pub(in crate::workload) fn forget(&self) {
        *self.open.lock() = None;
    }

    async fn connection(&self) -> Result<SendRequest<Body>, NoResponse> {
        let kept = self.open.lock().clone().filter(|sender| !sender.is_closed());
        if let Some(kept) = kept {
            return Ok(kept);
        }
        let unsent = || NoResponse { sent: false };
        let address = client_address(self.node);
        let dialled = world::timeout(CONNECT_TIMEOUT, self.net.connect(&address)).await;
        let stream = dialled.map_err(|_elapsed| unsent())?.map_err(|_error| unsent())?;
        // With small windows, unread data accumulates on the node.
        let handshake = Builder::new(HyperExecutor)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(TokioIo::new(stream))
            .await;
        let (sender, connection) = handshake.map_err(|_error| unsent())?;
        world::spawn(async move {
            let _ended = connection.await;
        });
        *self.open.lock() = Some(sender.clone());
        Ok(sender)
    }

    /// Sends one request, of gRPC or not.
    pub(in crate::workload) async fn send(
        self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Incoming>, NoResponse> {
        let mut sender = self.connection().await?;
        if sender.ready().await.is_err() {
            self.forget();
            return Err(NoResponse { sent: false });
        }
        sender.send_request(request).await.map_err(|_error| {
            self.forget();
            NoResponse { sent: true }
        })
    }
}

impl tower::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = NoResponse;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, NoResponse>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), NoResponse>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}

/// Spawns the tasks of a connection on the clients' host.
#[derive(Debug, Clone, Copy)]
struct HyperExecutor;

impl<F> hyper::rt::Executor<F> for HyperExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        world::spawn(future);
    }
}
