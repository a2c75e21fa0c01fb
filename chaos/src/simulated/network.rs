//! The network of a simulated host: turmoil's sockets behind the interface `Net`. All bytes are
//! traced, and the faults of `connections` are applied.
//!
//! Turmoil has no retransmission: a lost segment blocks its stream for ever, and connecting over a
//! cut link may hang. This is harsher than TCP, but acceptable because all callers use timeouts.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use mainstay_world::{Listener, Net, NetFuture, Stream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use turmoil::net::{TcpListener, TcpStream};

use crate::simulated::{
    addresses::node_named,
    connections::{Connections, Dialled},
    failing_calls::FailingCalls,
    trace::Trace,
};

/// The sockets of one host.
#[derive(Debug, Clone)]
pub struct SimulatedNet {
    host: u32,
    trace: Trace,
    failures: Option<FailingCalls>,
    connections: Connections,
}

impl SimulatedNet {
    /// The network from the point of view of `host`.
    #[must_use]
    pub fn new(host: u32, trace: Trace) -> Self {
        Self { host, trace, failures: None, connections: Connections::default() }
    }

    /// The same network, in which these calls fail.
    pub(crate) fn with_failures(self, failures: FailingCalls) -> Self {
        Self { failures: Some(failures), ..self }
    }

    /// The same network, with the faults of these connections.
    pub(crate) fn with_connections(self, connections: Connections) -> Self {
        Self { connections, ..self }
    }

    fn stream(&self, stream: TcpStream) -> io::Result<TracedStream> {
        let peer_address = stream.peer_addr()?;
        Ok(TracedStream {
            ports: [stream.local_addr()?.port(), peer_address.port()].map(u64::from),
            peer: turmoil::reverse_lookup(peer_address.ip()).and_then(|name| node_named(&name)),
            stream,
            may_break: false,
            dialled: Arc::default(),
            has_lost_message: false,
            arriving: None,
            net: self.clone(),
        })
    }
}

impl Net for SimulatedNet {
    fn connect<'a>(&'a self, address: &'a str) -> NetFuture<'a, Stream> {
        Box::pin(async move {
            let peer = address.split(':').next().and_then(node_named);
            let direction = peer.map(|peer| (self.host, peer));
            let faults = || direction.map(|way| self.connections.faults(way)).unwrap_or_default();
            if faults().connect_ms > 0 {
                sleep(Duration::from_millis(faults().connect_ms)).await;
            }
            if let Some(round_trip) = direction.and_then(|way| self.connections.refusal(way)) {
                sleep(round_trip).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let was_undialable = faults().is_undialable;
            let stream = TcpStream::connect(address).await;
            if was_undialable || faults().is_undialable {
                drop(stream);
                return std::future::pending().await;
            }
            if faults().is_refused {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let mut stream = self.stream(stream?)?;
            self.trace.record("connected", self.host, &[], address.as_bytes());
            stream.may_break = self.failures.as_ref().is_some_and(|calls| calls.concerns(address));
            stream.dialled = direction.map(|way| self.connections.opened(way)).unwrap_or_default();
            Ok(Box::new(stream) as Stream)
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
            Ok((Box::new(self.net.stream(stream)?) as Stream, peer))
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
    /// The node at the other end; `None` for the clients.
    peer: Option<u32>,
    may_break: bool,
    dialled: Arc<Dialled>,
    /// Whether a message was lost, so that nothing behind it is delivered.
    has_lost_message: bool,
    /// Bytes that are on their way over a link with a limited bandwidth, and when they arrive.
    arriving: Option<(Vec<u8>, Pin<Box<Sleep>>)>,
    net: SimulatedNet,
}

impl TracedStream {
    fn breaks_now(&self) -> bool {
        self.may_break && self.net.failures.as_ref().is_some_and(FailingCalls::breaks_now)
    }

    /// Reads at the link's bandwidth. The sender is not slowed down, as if its buffers had no limit,
    /// so it cannot tell from its own writes how much has arrived.
    fn poll_arrival(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut bytes, mut arrival) = match self.arriving.take() {
            Some(arriving) => arriving,
            None => {
                let connections = &self.net.connections;
                let direction = self.peer.map(|peer| (peer, self.net.host));
                let limit = direction.and_then(|way| Some((way, connections.turn_bytes(way)?)));
                let Some((direction, turn_bytes)) = limit else {
                    return Pin::new(&mut self.stream).poll_read(context, buffer);
                };
                let mut bytes = vec![0; turn_bytes];
                let mut turn = ReadBuf::new(&mut bytes);
                ready!(Pin::new(&mut self.stream).poll_read(context, &mut turn))?;
                let (count, now) =
                    (turn.filled().len(), turmoil::sim_elapsed().unwrap_or_default());
                bytes.truncate(count);
                (bytes, Box::pin(sleep(connections.take_turn(direction, count, now))))
            }
        };
        if arrival.as_mut().poll(context).is_pending() {
            self.arriving = Some((bytes, arrival));
            return Poll::Pending;
        }
        let rest = bytes.split_off(bytes.len().min(buffer.remaining()));
        buffer.put_slice(&bytes);
        self.arriving = (!rest.is_empty()).then_some((rest, arrival));
        Poll::Ready(Ok(()))
    }

    /// Whether a message of this length does not arrive.
    fn loses(&mut self, bytes: usize) -> bool {
        let faults = self.peer.map(|peer| self.net.connections.faults((self.net.host, peer)));
        let bytes_max = faults.and_then(|faults| faults.message_bytes_max);
        self.has_lost_message |= bytes_max.is_some_and(|bytes_max| bytes as u64 > bytes_max);
        self.has_lost_message || self.dialled.is_stuck()
    }
}

impl AsyncRead for TracedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.dialled.wake_on_reset(context);
        if self.dialled.is_reset() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if self.dialled.is_stuck() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        let polled = self.poll_arrival(context, buffer);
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
        if self.dialled.is_reset() || self.breaks_now() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if self.loses(bytes.len()) {
            return Poll::Ready(Ok(bytes.len()));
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
