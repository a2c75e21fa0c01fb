//! A gRPC connection to one server over HTTP/2.
//!
//! It does not reconnect: the caller decides what to do when the connection breaks.

use std::{
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    Request, Response,
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
    header::HeaderValue,
    rt::Executor,
};
use hyper_util::rt::TokioIo;
use mainstay_world::{self as world, Stream};
use tonic::{body::Body, codegen::Service};

/// The timeout for opening a connection.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);

/// The HTTP/2 flow-control window: enough for a page of keys.
const WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// A connection; cheap to clone.
#[derive(Debug, Clone)]
pub struct Channel {
    sender: SendRequest<Body>,
    /// The token of a login, sent with every request.
    token: Option<HeaderValue>,
}

impl Channel {
    /// The same connection, with the token of a login.
    #[must_use]
    pub fn with_token(self, token: HeaderValue) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Starts HTTP/2 on the stream that `connect` opens.
    ///
    /// # Errors
    /// If connecting or the handshake fails, or both take more than three seconds.
    pub async fn open(
        connect: impl Future<Output = io::Result<Stream>>,
        token: Option<HeaderValue>,
    ) -> io::Result<Self> {
        let opening = async {
            let stream = connect.await?;
            let (sender, connection) = Builder::new(WorldExecutor)
                .initial_stream_window_size(WINDOW_BYTES)
                .initial_connection_window_size(WINDOW_BYTES)
                .handshake(TokioIo::new(stream))
                .await
                .map_err(io::Error::other)?;
            // If the connection breaks, its pending requests fail, so the error is not reported
            // here.
            world::spawn(async move { drop(connection.await) });
            Ok(Self { sender, token })
        };
        world::timeout(CONNECT_DEADLINE, opening)
            .await
            .unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.sender.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        Box::pin(self.sender.send_request(request))
    }
}

/// Spawns the background tasks of hyper.
#[derive(Debug, Clone, Copy)]
pub struct WorldExecutor;

impl<F> Executor<F> for WorldExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, future: F) {
        world::spawn(future);
    }
}
