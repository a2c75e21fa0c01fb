//! A stream that records its activity in the [`ConnectionState`] of its connection, and counts its
//! bytes.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use mainstay_world::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{server::connection::ConnectionState, traffic::ClientTraffic};

/// The connection preface of HTTP/2 (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The stream of a client.
pub(crate) struct WatchedStream {
    stream: Stream,
    state: Arc<ConnectionState>,
    traffic: Arc<ClientTraffic>,
    /// The rest of the preface that is still expected; empty once the protocol is known.
    preface: &'static [u8],
}

impl WatchedStream {
    pub(crate) const fn new(
        stream: Stream,
        state: Arc<ConnectionState>,
        traffic: Arc<ClientTraffic>,
    ) -> Self {
        Self { stream, state, traffic, preface: HTTP2_PREFACE }
    }

    /// Detects the protocol of the client.
    fn listen(&mut self, bytes: &[u8]) {
        let compared = bytes.len().min(self.preface.len());
        let (next, rest) = self.preface.split_at(compared);
        if bytes[..compared] != *next {
            self.preface = &[];
            return;
        }
        self.preface = rest;
        if rest.is_empty() {
            self.state.multiplex();
        }
    }

    fn note_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Ready(result) => {
                self.state.wrote();
                self.traffic.count_sent(*result.as_ref().unwrap_or(&0));
            }
            Poll::Pending => self.state.stuck(),
        }
        written
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let bytes = &buffer.filled()[before..];
        if !bytes.is_empty() {
            self.state.read();
            self.traffic.count_received(bytes.len());
            if !self.preface.is_empty() {
                self.listen(bytes);
            }
        }
        read
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.note_write(written)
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
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.note_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::server::connection::Connections;

    /// Whether a connection counts as HTTP/2 after its client has sent `pieces`.
    async fn is_http2_after(pieces: &[&[u8]]) -> bool {
        let open = Arc::new(Connections::new(1)).open().expect("there is room");
        let (mut client, server) = tokio::io::duplex(64);
        let mut stream =
            WatchedStream::new(Box::new(server), Arc::clone(&open.state), Arc::default());
        for piece in pieces {
            client.write_all(piece).await.expect("is sent");
            let mut read = vec![0; piece.len()];
            stream.read_exact(&mut read).await.expect("arrives");
        }
        open.state.is_multiplexed()
    }

    #[tokio::test]
    async fn a_client_that_speaks_http2_is_known_by_its_preface_before_its_first_call() {
        assert!(is_http2_after(&[HTTP2_PREFACE]).await);
        assert!(is_http2_after(&[&HTTP2_PREFACE[..5], &HTTP2_PREFACE[5..], b"frames"]).await);
        assert!(!is_http2_after(&[&HTTP2_PREFACE[..23]]).await, "it is not whole yet");
        assert!(!is_http2_after(&[b"PUT / HTTP/1.1\r\n", HTTP2_PREFACE]).await);
        assert!(!is_http2_after(&[]).await);
    }
}
