//! Marks connections with the kind of their listener, which is merged with the other listeners for
//! clients. `port_policy` and `origin_policy` say what the marks mean.

use std::{
    any::Any,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use mainstay_world::{Listener, NetFuture, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What sets a listener for clients apart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ListenerKind {
    /// Whether its connections get no gRPC.
    pub is_http_only: bool,
    /// Whether it is bound to a loopback address.
    pub is_loopback: bool,
}

impl ListenerKind {
    /// Marks the connections of `listener`. This has to be the outermost layer, around TLS.
    #[must_use]
    pub fn mark(self, listener: Box<dyn Listener>) -> Box<dyn Listener> {
        if self == Self::default() { listener } else { Box::new(MarkedListener(listener, self)) }
    }
}

/// The stream without its mark, and the kind of its listener.
pub(super) fn unmark(stream: Stream) -> (Stream, ListenerKind) {
    if !(&*stream as &dyn Any).is::<MarkedStream>() {
        return (stream, ListenerKind::default());
    }
    let marked = (stream as Box<dyn Any>).downcast::<MarkedStream>();
    let MarkedStream(stream, kind) = *marked.expect("its type was checked");
    (stream, kind)
}

struct MarkedListener(Box<dyn Listener>, ListenerKind);

impl Listener for MarkedListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, from) = self.0.accept().await?;
            Ok((Box::new(MarkedStream(stream, self.1)) as Stream, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

struct MarkedStream(Stream, ListenerKind);

impl AsyncRead for MarkedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for MarkedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
