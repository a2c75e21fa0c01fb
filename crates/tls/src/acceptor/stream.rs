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
    acceptor::{handshake_limiter::Waiting, state::Accepting},
    certificate::Certificate,
    error_messages::explained_handshake,
    revocation::Registration,
};

/// The first byte of a TLS handshake record.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The longest time from the first byte to the end of the handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The longest time for a client to learn why it is refused.
const REFUSAL_MAX: Duration = Duration::from_secs(2);

/// The name in the certificate of a client; known after the handshake.
#[derive(Debug, Clone, Default)]
pub struct CertifiedClient(Arc<OnceLock<Arc<str>>>);

impl CertifiedClient {
    /// The common name of the client's certificate, or its first alternative name; `None` if it
    /// presented none.
    #[must_use]
    pub fn name(&self) -> Option<&Arc<str>> {
        self.0.get()
    }
}

/// The client behind an accepted stream; `None` if its listener does not serve TLS.
#[must_use]
pub fn certified_client(stream: &Stream) -> Option<CertifiedClient> {
    let stream: &dyn Any = &**stream;
    stream.downcast_ref::<AcceptedStream>().map(|stream| stream.client.clone())
}

/// See the module comment.
pub(crate) struct AcceptedStream {
    accepting: Arc<Accepting>,
    from: SocketAddr,
    client: CertifiedClient,
    registration: Registration,
    stage: Stage,
}

enum Stage {
    /// Nothing has arrived yet.
    Silent(Stream),
    /// The TLS handshake.
    Handshake(Box<Handshake>),
    /// TLS.
    Secured(Box<TlsStream<Begun>>),
    /// Plain text.
    Plain(Begun),
    /// The reason for the refusal is being sent to the client.
    Refusal(Box<Refusal>),
    /// The connection failed.
    Over,
}

struct Handshake {
    accept: FallibleAccept<Begun>,
    waiting: Waiting,
    deadline: Pin<Box<Sleep>>,
}

struct Refusal {
    stream: Begun,
    unsent: &'static [u8],
    deadline: Pin<Box<Sleep>>,
    error: io::Error,
}

impl AcceptedStream {
    pub(crate) fn new(stream: Stream, from: SocketAddr, accepting: Arc<Accepting>) -> Self {
        let (client, stage) = (CertifiedClient::default(), Stage::Silent(stream));
        Self { accepting, from, client, registration: Registration::default(), stage }
    }

    /// Completes when requests can pass.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            match &mut self.stage {
                Stage::Secured(_) | Stage::Plain(_) => return Poll::Ready(Ok(())),
                Stage::Over => return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
                Stage::Silent(stream) => {
                    let mut first = [0];
                    let mut buffer = ReadBuf::new(&mut first);
                    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
                    let first = buffer.filled().first().copied();
                    self.begin(first);
                }
                Stage::Handshake(handshake) => {
                    match ready!(handshake.poll(&self.accepting, context)) {
                        Ok(stream) => self.secure(stream),
                        // The alert with the reason was sent.
                        Err((error, Some(stream))) => {
                            self.refuse(stream, b"", explained_handshake(error));
                        }
                        Err((error, None)) => {
                            self.accepting.tell(self.from, &error);
                            self.stage = Stage::Over;
                            return Poll::Ready(Err(error));
                        }
                    }
                }
                Stage::Refusal(refusal) => {
                    ready!(refusal.poll(context));
                    if let Stage::Refusal(refusal) = std::mem::replace(&mut self.stage, Stage::Over)
                    {
                        return Poll::Ready(Err(refusal.error));
                    }
                }
            }
        }
    }

    /// Chooses the protocol by the first byte; there is none if the client closed the connection.
    fn begin(&mut self, first: Option<u8>) {
        let Stage::Silent(stream) = std::mem::replace(&mut self.stage, Stage::Over) else { return };
        let stream = Begun { first, stream };
        if first == Some(HANDSHAKE_RECORD) {
            self.stage = Stage::Handshake(Box::new(Handshake {
                accept: self.accepting.acceptor().accept(stream).into_fallible(),
                waiting: Waiting::default(),
                deadline: Box::pin(mainstay_world::sleep(HANDSHAKE_MAX)),
            }));
        } else if first.is_none() || self.accepting.serves_plain_text() {
            self.stage = Stage::Plain(stream);
        } else {
            let error = io::Error::new(io::ErrorKind::InvalidData, "it speaks plain text, not TLS");
            self.refuse(stream, self.accepting.answer_to_plain_text, error);
        }
    }

    fn secure(&mut self, stream: TlsStream<Begun>) {
        let presented = stream.get_ref().1.peer_certificates();
        self.registration = self.accepting.open.register(presented);
        let presented = presented.and_then(|chain| Certificate::read(chain.first()?));
        if let Some(name) = presented.and_then(|certificate| certificate.name) {
            // Set only once, as there is one handshake.
            let _name = self.client.0.set(name);
        }
        self.stage = Stage::Secured(Box::new(stream));
    }

    fn refuse(&mut self, stream: Begun, unsent: &'static [u8], error: io::Error) {
        self.accepting.tell(self.from, &error);
        let deadline = Box::pin(mainstay_world::sleep(REFUSAL_MAX));
        self.stage = Stage::Refusal(Box::new(Refusal { stream, unsent, deadline, error }));
    }
}

/// Why a handshake failed, with the stream if the reason can still be sent to the client.
type Failed = (io::Error, Option<Begun>);

impl Handshake {
    /// The secured stream, or the error with the stream on which it occurred.
    fn poll(
        &mut self,
        accepting: &Accepting,
        context: &mut Context<'_>,
    ) -> Poll<Result<TlsStream<Begun>, Failed>> {
        if self.deadline.as_mut().poll(context).is_ready() {
            let why = format!("the TLS handshake took more than {} s", HANDSHAKE_MAX.as_secs());
            return Poll::Ready(Err((io::Error::new(io::ErrorKind::TimedOut, why), None)));
        }
        let _turn = ready!(accepting.turns.poll(&mut self.waiting, context));
        let accepted = ready!(Pin::new(&mut self.accept).poll(context));
        Poll::Ready(accepted.map_err(|(error, stream)| (error, Some(stream))))
    }
}

impl Refusal {
    /// Sends the rest of the answer, and reads until the client closes the connection: closing it
    /// earlier would discard the answer together with what the client has sent.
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
struct Begun {
    first: Option<u8>,
    stream: Stream,
}

impl AsyncRead for Begun {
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

impl AsyncWrite for Begun {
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
                Stage::Secured(stream) => {
                    return Pin::new(stream.as_mut()).$method($context $(, $argument)*);
                }
                Stage::Plain(stream) => return Pin::new(stream).$method($context $(, $argument)*),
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
            Stage::Secured(stream) => Pin::new(stream.as_mut()).poll_flush(context),
            Stage::Plain(stream) => Pin::new(stream).poll_flush(context),
            // Nothing was written yet.
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stage {
            Stage::Secured(stream) => Pin::new(stream.as_mut()).poll_shutdown(context),
            Stage::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Stage::Silent(stream) => Pin::new(stream).poll_shutdown(context),
            _ => Poll::Ready(Ok(())),
        }
    }
}
