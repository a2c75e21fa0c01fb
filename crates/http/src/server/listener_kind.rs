//! Marks the connections of a listener for HTTP only, which is merged with the other listeners for
//! clients. `port_policy` says what the mark means.

use std::{
    any::Any,
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use mainstay_world::{Listener, NetFuture, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A listener whose connections get no gRPC. It has to be the outermost layer, around TLS.
#[must_use]
pub fn http_listener(listener: Box<dyn Listener>) -> Box<dyn Listener> {
    Box::new(HttpListener(listener))
}

/// The stream without its mark, and whether it had one.
pub(super) fn unmark(stream: Stream) -> (Stream, bool) {
    if !(&*stream as &dyn Any).is::<MarkedStream>() {
        return (stream, false);
    }
    let marked = (stream as Box<dyn Any>).downcast::<MarkedStream>();
    (marked.expect("its type was checked").0, true)
}

struct HttpListener(Box<dyn Listener>);

impl Listener for HttpListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, from) = self.0.accept().await?;
            Ok((Box::new(MarkedStream(stream)) as Stream, from))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

struct MarkedStream(Stream);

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
