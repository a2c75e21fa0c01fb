//! The network of a simulated host: turmoil's sockets behind the interface `Net`. All bytes are
//! traced.
//!
//! Turmoil has no retransmission: a lost segment blocks its stream for ever, and connecting over a
//! cut link may hang. This is harsher than TCP, but acceptable because all callers use timeouts.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use mainstay_world::{Listener, Net, NetFuture, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use crate::simulated::{failing_calls::FailingCalls, trace::Trace};

/// The sockets of one host.
#[derive(Debug, Clone)]
pub struct SimulatedNet {
    host: u32,
    trace: Trace,
    failures: Option<FailingCalls>,
}

impl SimulatedNet {
    /// The network from the point of view of `host`.
    #[must_use]
    pub const fn new(host: u32, trace: Trace) -> Self {
        Self { host, trace, failures: None }
    }

    /// The same network, in which these calls fail.
    pub(crate) fn with_failures(self, failures: FailingCalls) -> Self {
        Self { failures: Some(failures), ..self }
    }

    fn stream(&self, stream: TcpStream, may_break: bool) -> io::Result<Stream> {
        let ports = [stream.local_addr()?.port(), stream.peer_addr()?.port()].map(u64::from);
        Ok(Box::new(TracedStream { stream, ports, may_break, net: self.clone() }))
    }
}

impl Net for SimulatedNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        Box::pin(async move {
            let stream = TcpStream::connect(address).await?;
            self.trace.record("connected", self.host, &[], address.as_bytes());
            self.stream(stream, self.failures.as_ref().is_some_and(|it| it.concerns(address)))
        })
    }

    fn bind<'a>(&'a self, address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
        Box::pin(async move {
            // Turmoil can only bind to all addresses of a host.
            let (_host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
            let listener = TcpListener::bind(format!("0.0.0.0:{port}")).await?;
            Ok(Box::new(SimulatedListener { listener, net: self.clone() }) as Box<dyn Listener>)
        })
    }
}

struct SimulatedListener {
    listener: TcpListener,
    net: SimulatedNet,
}

impl Listener for SimulatedListener {
    fn accept(&mut self) -> NetFuture<'_, (Stream, SocketAddr)> {
        Box::pin(async move {
            let (stream, peer) = self.listener.accept().await?;
            Ok((self.net.stream(stream, false)?, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A stream that traces all bytes sent and received.
struct TracedStream {
    stream: TcpStream,
    ports: [u64; 2],
    may_break: bool,
    net: SimulatedNet,
}

impl TracedStream {
    fn breaks_now(&self) -> bool {
        self.may_break && self.net.failures.as_ref().is_some_and(FailingCalls::breaks_now)
    }
}

impl AsyncRead for TracedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if polled.is_ready() {
            if self.breaks_now() {
                buffer.set_filled(before);
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let read = &buffer.filled()[before..];
            self.net.trace.record("read", self.net.host, &self.ports, read);
        }
        polled
    }
}

impl AsyncWrite for TracedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.breaks_now() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        if let Poll::Ready(Ok(written)) = &polled {
            self.net.trace.record_message(self.net.host, &self.ports, &bytes[..*written]);
        }
        polled
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
