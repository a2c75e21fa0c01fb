//! An accepted connection. Its handshake runs when it is first read, in the task that serves it, so
//! the limits and timeouts for connections also bound handshakes, and a slow client delays nobody.
//!
//! The first byte tells TLS and plain text apart: TLS begins with a handshake record, and neither
//! HTTP nor the peer protocol begins with that byte.

use std::{
    any::Any,
    future::Future,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use mainstay_world::Stream;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Sleep,
};
use tokio_rustls::{FallibleAccept, server::TlsStream};

use crate::{
    acceptor::{handshake_limiter::HandshakeRequest, state::AcceptorState},
    certificate::Certificate,
    error_messages::explained_handshake,
    revocation::RevocationGuard,
    server_options::Mode,
};

/// The first byte of a TLS handshake record.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The longest time from the first byte to the end of the handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The longest time for a client to learn why it is refused.
const REFUSAL_MAX: Duration = Duration::from_secs(2);

/// Whether a client speaks TLS, and the name in its certificate; known after the handshake.
#[derive(Debug, Clone, Default)]
pub struct CertifiedClient(Arc<OnceLock<Option<Arc<str>>>>);

impl CertifiedClient {
    /// The common name of the client's certificate, or its first alternative name; `None` if it
    /// presented none.
    #[must_use]
    pub fn name(&self) -> Option<&Arc<str>> {
        self.0.get()?.as_ref()
    }

    /// Whether the client speaks TLS; a listener may also serve plain text.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        self.0.get().is_some()
    }
}

/// The client behind an accepted stream; `None` if its listener does not serve TLS.
#[must_use]
pub fn certified_client(stream: &Stream) -> Option<CertifiedClient> {
    let stream: &dyn Any = &**stream;
    stream.downcast_ref::<AcceptedStream>().map(|stream| stream.client.clone())
}

/// An accepted connection, which does its TLS handshake when it is first read.
pub(crate) struct AcceptedStream {
    state: Arc<AcceptorState>,
    mode: Mode,
    from: SocketAddr,
    client: CertifiedClient,
    registration: RevocationGuard,
    stage: ConnectionStage,
}

enum ConnectionStage {
    /// Nothing has arrived yet.
    AwaitingFirstByte(Stream),
    /// The TLS handshake.
    Handshake(Box<Handshake>),
    /// TLS.
    Secured(Box<TlsStream<PeekedStream>>),
    /// Plain text.
    Plain(PeekedStream),
    /// The reason for the refusal is being sent to the client.
    Refusal(Box<PendingRefusal>),
    /// The connection failed.
    Failed,
}

struct Handshake {
    accept: FallibleAccept<PeekedStream>,
    waiting: HandshakeRequest,
    deadline: Pin<Box<Sleep>>,
}

struct PendingRefusal {
    stream: PeekedStream,
    unsent: &'static [u8],
    deadline: Pin<Box<Sleep>>,
    error: io::Error,
}

impl AcceptedStream {
    pub(crate) fn new(
        stream: Stream,
        from: SocketAddr,
        state: Arc<AcceptorState>,
        mode: Mode,
    ) -> Self {
        let (client, stage) =
            (CertifiedClient::default(), ConnectionStage::AwaitingFirstByte(stream));
        Self { state, mode, from, client, registration: RevocationGuard::default(), stage }
    }

    /// Completes when requests can pass.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match &mut self.stage {
                ConnectionStage::Secured(_) | ConnectionStage::Plain(_) => {
                    return Poll::Ready(Ok(()));
                }
                ConnectionStage::Failed => {
                    return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
                }
                ConnectionStage::AwaitingFirstByte(stream) => {
                    let mut first = [0];
                    let mut buffer = ReadBuf::new(&mut first);
                    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
                    let first = buffer.filled().first().copied();
                    self.begin(first);
                }
                ConnectionStage::Handshake(handshake) => {
                    match ready!(handshake.poll(&self.state, context)) {
                        Ok(stream) => self.secure(stream),
                        // The alert with the reason was sent.
                        Err((error, Some(stream))) => {
                            self.refuse(stream, b"", explained_handshake(error));
                        }
                        Err((error, None)) => {
                            self.state.log_refusal(self.from, &error);
                            self.stage = ConnectionStage::Failed;
                            return Poll::Ready(Err(error));
                        }
                    }
                }
                ConnectionStage::Refusal(refusal) => {
                    ready!(refusal.poll(context));
                    if let ConnectionStage::Refusal(refusal) =
                        std::mem::replace(&mut self.stage, ConnectionStage::Failed)
                    {
                        return Poll::Ready(Err(refusal.error));
                    }
                }
            }
        }
    }

    /// Chooses the protocol by the first byte; there is none if the client closed the connection.
    fn begin(&mut self, first: Option<u8>) {
        let ConnectionStage::AwaitingFirstByte(stream) =
            std::mem::replace(&mut self.stage, ConnectionStage::Failed)
        else {
            return;
        };
        let stream = PeekedStream { first, stream };
        if first == Some(HANDSHAKE_RECORD) {
            self.stage = ConnectionStage::Handshake(Box::new(Handshake {
                accept: self.state.acceptor().accept(stream).into_fallible(),
                waiting: HandshakeRequest::default(),
                deadline: Box::pin(mainstay_world::sleep(HANDSHAKE_MAX)),
            }));
        } else if first.is_none() || self.mode == Mode::Allow {
            self.stage = ConnectionStage::Plain(stream);
        } else {
            let error = io::Error::new(io::ErrorKind::InvalidData, "it speaks plain text, not TLS");
            self.refuse(stream, self.state.plain_text_response, error);
        }
    }

    fn secure(&mut self, stream: TlsStream<PeekedStream>) {
        let presented = stream.get_ref().1.peer_certificates();
        self.registration = self.state.open.register(presented);
        let presented = presented.and_then(|chain| Certificate::read(chain.first()?));
        let name = presented.and_then(|certificate| certificate.name);
        // Set only once, as there is one handshake.
        let _name = self.client.0.set(name.filter(|_name| self.state.reports_name));
        self.stage = ConnectionStage::Secured(Box::new(stream));
    }

    fn refuse(&mut self, stream: PeekedStream, unsent: &'static [u8], error: io::Error) {
        self.state.log_refusal(self.from, &error);
        let deadline = Box::pin(mainstay_world::sleep(REFUSAL_MAX));
        self.stage =
            ConnectionStage::Refusal(Box::new(PendingRefusal { stream, unsent, deadline, error }));
    }
}

/// Why a handshake failed, with the stream if the reason can still be sent to the client.
type HandshakeFailure = (io::Error, Option<PeekedStream>);

impl Handshake {
    /// The secured stream, or the error with the stream on which it occurred.
    fn poll(
        &mut self,
        state: &AcceptorState,
        context: &mut Context<'_>,
    ) -> Poll<Result<TlsStream<PeekedStream>, HandshakeFailure>> {
        if self.deadline.as_mut().poll(context).is_ready() {
            let why = format!("the TLS handshake took more than {} s", HANDSHAKE_MAX.as_secs());
            return Poll::Ready(Err((io::Error::new(io::ErrorKind::TimedOut, why), None)));
        }
        let _permit = ready!(state.limiter.poll(&mut self.waiting, context));
        let accepted = ready!(Pin::new(&mut self.accept).poll(context));
        Poll::Ready(accepted.map_err(|(error, stream)| (error, Some(stream))))
    }
}

impl PendingRefusal {
    /// Sends the rest of the response, and reads until the client closes the connection: closing it
    /// earlier would discard the response together with what the client has sent.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.deadline.as_mut().poll(context).is_ready() {
            return Poll::Ready(());
        }
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, self.unsent)) {
                Ok(sent) if sent > 0 => self.unsent = &self.unsent[sent..],
                _broken => return Poll::Ready(()),
            }
        }
        if ready!(Pin::new(&mut self.stream).poll_shutdown(context)).is_err() {
            return Poll::Ready(());
        }
        loop {
            let mut rest = [0; 1024];
            let mut buffer = ReadBuf::new(&mut rest);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                return Poll::Ready(());
            }
        }
    }
}

/// A stream whose first byte was read already.
struct PeekedStream {
    first: Option<u8>,
    stream: Stream,
}

impl AsyncRead for PeekedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            // The rest of the message has usually arrived with it.
            return match Pin::new(&mut self.stream).poll_read(context, buffer) {
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                _ => Poll::Ready(Ok(())),
            };
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeekedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// Calls a method of the open stream, whichever it is, after the handshake and if `check` passes.
macro_rules! when_open {
    ($self:ident, $context:ident, $check:expr, $method:ident $(, $argument:expr)*) => {{
        loop {
            $check?;
            match &mut $self.stage {
                ConnectionStage::Secured(stream) => {
                    return Pin::new(stream.as_mut()).$method($context $(, $argument)*);
                }
                ConnectionStage::Plain(stream) => return Pin::new(stream).$method($context $(, $argument)*),
                _ => ready!($self.poll_open($context))?,
            }
        }
    }};
}

impl AsyncRead for AcceptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        when_open!(self, context, self.registration.check_and_watch(context), poll_read, buffer)
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        when_open!(self, context, self.registration.check(), poll_write, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        when_open!(self, context, self.registration.check(), poll_write_vectored, parts)
    }

    /// This is called before the handshake. Both TLS and TCP support vectored writes.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stage {
            ConnectionStage::Secured(stream) => Pin::new(stream.as_mut()).poll_flush(context),
            ConnectionStage::Plain(stream) => Pin::new(stream).poll_flush(context),
            // Nothing was written yet.
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stage {
            ConnectionStage::Secured(stream) => Pin::new(stream.as_mut()).poll_shutdown(context),
            ConnectionStage::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            ConnectionStage::AwaitingFirstByte(stream) => Pin::new(stream).poll_shutdown(context),
            _ => Poll::Ready(Ok(())),
        }
    }
}
