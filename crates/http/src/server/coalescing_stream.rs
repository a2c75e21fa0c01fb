//! A stream that coalesces the writes of a connection.
//!
//! h2 writes a response with a value in two steps, and flushes between them: two system calls, and
//! two packets that each wake the client. Here writes and flushes fill a buffer, and the task of the
//! connection sends it when it has nothing else to do (see `connection_task`). So everything that is
//! ready at the same time leaves together.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// With more than this in the buffer, a write waits until the client has received some of it.
const PENDING_BYTES_MAX: usize = 64 * 1024;

/// Larger writes are not copied into the buffer.
const COPIED_BYTES_MAX: usize = 16 * 1024;

/// A buffer that has grown larger than this is released once it is empty.
const KEPT_BYTES: usize = 1024;

/// The stream of a connection; clones share it.
// Only the task of the connection locks the buffer, so it never waits.
pub(crate) struct CoalescingStream<S>(Arc<Mutex<WriteBuffer<S>>>);

struct WriteBuffer<S> {
    stream: S,
    pending: Vec<u8>,
    /// How much of `pending` was sent.
    sent: usize,
    /// Whether something was written to `stream` since it was flushed. TLS buffers the bytes that
    /// the socket did not accept.
    is_unflushed: bool,
    /// Why sending failed, for the connection.
    failure: Option<io::Error>,
}

impl<S> Clone for CoalescingStream<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S> CoalescingStream<S> {
    pub(crate) fn new(stream: S) -> Self {
        let (pending, sent, is_unflushed, failure) = (Vec::new(), 0, false, None);
        Self(Arc::new(Mutex::new(WriteBuffer { stream, pending, sent, is_unflushed, failure })))
    }
}

impl<S: AsyncWrite + Unpin> CoalescingStream<S> {
    /// Sends as much as the client receives now. The rest is to be sent when `context` is woken.
    pub(crate) fn send(&self, context: &mut Context<'_>) {
        let mut buffered = self.0.lock();
        if let Poll::Ready(Err(failure)) = buffered.poll_send(context) {
            buffered.pending = Vec::new();
            buffered.sent = 0;
            buffered.failure = Some(failure);
            context.waker().wake_by_ref();
        }
    }
}

impl<S> WriteBuffer<S> {
    fn check(&mut self) -> io::Result<()> {
        self.failure.take().map_or(Ok(()), Err)
    }
}

impl<S: AsyncWrite + Unpin> WriteBuffer<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.pending.len() {
            self.is_unflushed = true;
            let rest = &self.pending[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.sent = 0;
        self.pending.clear();
        if self.pending.capacity() > KEPT_BYTES {
            self.pending = Vec::new();
        }
        if self.is_unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let len = parts.iter().map(|part| part.len()).sum();
        let is_copied = len <= COPIED_BYTES_MAX;
        if !is_copied || self.pending.len() > PENDING_BYTES_MAX {
            ready!(self.poll_send(context))?;
        }
        if !is_copied {
            self.is_unflushed = true;
            return Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        }
        if !self.pending.is_empty() && self.pending.len() + len > KEPT_BYTES {
            // Several responses leave together; growing in steps would copy the first ones again.
            let largest = PENDING_BYTES_MAX + COPIED_BYTES_MAX;
            self.pending.reserve_exact(largest.saturating_sub(self.pending.len()));
        }
        parts.iter().for_each(|part| self.pending.extend_from_slice(part));
        Poll::Ready(Ok(len))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        buffered.check()?;
        Pin::new(&mut buffered.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(context, &[IoSlice::new(bytes)])
    }

    /// Does not send: the task of the connection does, after everything that is ready was written.
    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.lock().check())
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        buffered.check()?;
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// A client that records each write, and accepts `room` more bytes.
    #[derive(Default)]
    struct Client {
        received: Vec<Vec<u8>>,
        room: usize,
        is_gone: bool,
        /// Holds back the end of the written bytes until a flush, as TLS does.
        keeps_end: bool,
    }

    impl AsyncWrite for Client {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.is_gone {
                return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
            }
            let len = bytes.len().min(self.room);
            if len == 0 {
                return Poll::Pending;
            }
            self.room -= len;
            self.keeps_end = true;
            self.received.push(bytes[..len].to_vec());
            Poll::Ready(Ok(len))
        }

        fn poll_flush(
            mut self: Pin<&mut Self>,
            _context: &mut Context<'_>,
        ) -> Poll<io::Result<()>> {
            self.keeps_end = false;
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn stream(room: usize) -> CoalescingStream<Client> {
        CoalescingStream::new(Client { room, ..Client::default() })
    }

    fn send(stream: &CoalescingStream<Client>) {
        stream.send(&mut Context::from_waker(Waker::noop()));
    }

    fn received(stream: &CoalescingStream<Client>) -> Vec<Vec<u8>> {
        std::mem::take(&mut stream.0.lock().stream.received)
    }

    #[tokio::test]
    async fn writes_and_flushes_of_one_turn_are_sent_together() {
        let mut stream = stream(usize::MAX);
        for part in [&b"head"[..], b"value", b"status"] {
            stream.write_all(part).await.expect("is written");
            stream.flush().await.expect("is flushed");
        }
        assert_eq!(received(&stream), [b""; 0]);
        send(&stream);
        assert_eq!(received(&stream), [b"headvaluestatus"]);
        assert!(!stream.0.lock().stream.keeps_end);
    }

    #[tokio::test]
    async fn a_large_value_is_not_copied_and_stays_in_order() {
        let mut stream = stream(usize::MAX);
        stream.write_all(b"head").await.expect("is written");
        let value = vec![7; COPIED_BYTES_MAX + 1];
        stream.write_all(&value).await.expect("is written");
        assert_eq!(received(&stream), [b"head".to_vec(), value]);
        send(&stream);
        assert!(!stream.0.lock().stream.keeps_end);
    }

    #[tokio::test]
    async fn a_client_that_receives_nothing_stops_the_writer_and_then_gets_everything() {
        let mut stream = stream(0);
        let part = [7; COPIED_BYTES_MAX];
        let mut written = 0;
        let mut context = Context::from_waker(Waker::noop());
        while Pin::new(&mut stream).poll_write(&mut context, &part).is_ready() {
            written += part.len();
            assert!(written <= PENDING_BYTES_MAX + part.len());
        }
        send(&stream);
        stream.0.lock().stream.room = usize::MAX;
        stream.shutdown().await.expect("sends the rest first");
        assert_eq!(received(&stream).concat().len(), written);
    }

    #[tokio::test]
    async fn the_connection_learns_that_its_client_is_gone() {
        let mut stream = stream(0);
        stream.0.lock().stream.is_gone = true;
        stream.write_all(b"answer").await.expect("is written");
        send(&stream);
        let error = stream.flush().await.expect_err("nobody received it");
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
