//! A stream that detects the protocol of its client, records its activity in the
//! [`ConnectionState`] of its connection, and counts its bytes.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf as _, Bytes};
use mainstay_monitoring::ClientTraffic;
use mainstay_world::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use crate::server::connection::ConnectionState;

/// The connection preface of HTTP/2 (RFC 9113, section 3.4).
pub(super) const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The version of HTTP on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HttpVersion {
    Http1,
    Http2,
}

/// The stream of a client.
pub(crate) struct MeteredStream {
    stream: Stream,
    state: Arc<ConnectionState>,
    traffic: Arc<ClientTraffic>,
    /// The first bytes, which were examined, until they are read again.
    first: Bytes,
}

impl MeteredStream {
    pub(crate) const fn new(
        stream: Stream,
        state: Arc<ConnectionState>,
        traffic: Arc<ClientTraffic>,
    ) -> Self {
        Self { stream, state, traffic, first: Bytes::new() }
    }

    /// Reads until the protocol is known. The following reads start at the first byte again.
    pub(crate) async fn detect_protocol(&mut self) -> io::Result<HttpVersion> {
        let (mut first, mut len) = ([0; HTTP2_PREFACE.len()], 0);
        while len < first.len() && HTTP2_PREFACE.starts_with(&first[..len]) {
            match self.read(&mut first[len..]).await? {
                0 => break,
                read => len += read,
            }
        }
        self.first = Bytes::copy_from_slice(&first[..len]);
        if self.first != HTTP2_PREFACE {
            return Ok(HttpVersion::Http1);
        }
        self.state.multiplex();
        Ok(HttpVersion::Http2)
    }

    /// Makes the following reads return `bytes` first.
    pub(crate) fn unread(&mut self, mut bytes: Vec<u8>) {
        bytes.extend_from_slice(&self.first);
        self.first = bytes.into();
    }

    fn note_write(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Ready(result) => {
                self.state.wrote();
                let len = *result.as_ref().unwrap_or(&0);
                self.traffic.count_sent(len);
                self.state.remote.count_sent(len);
            }
            Poll::Pending => self.state.write_blocked(),
        }
        written
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.first.is_empty() {
            let len = self.first.len().min(buffer.remaining());
            buffer.put_slice(&self.first[..len]);
            self.first.advance(len);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        let len = buffer.filled().len() - before;
        if len > 0 {
            self.state.read();
            self.traffic.count_received(len);
            self.state.remote.count_received(len);
        }
        read
    }
}

impl AsyncWrite for MeteredStream {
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
    use tokio::io::AsyncWriteExt as _;

    use super::*;
    use crate::server::connection::Connections;

    #[tokio::test]
    async fn the_protocol_is_detected_however_the_bytes_arrive_and_none_of_them_is_lost() {
        for (sent, expected) in [
            (HTTP2_PREFACE.to_vec(), HttpVersion::Http2),
            ([HTTP2_PREFACE, b"frames"].concat(), HttpVersion::Http2),
            (HTTP2_PREFACE[..23].to_vec(), HttpVersion::Http1),
            ([b"PUT / HTTP/1.1\r\n", HTTP2_PREFACE].concat(), HttpVersion::Http1),
            (Vec::new(), HttpVersion::Http1),
        ] {
            for bytes_at_once in [1, 5, 64] {
                let open = Arc::new(Connections::new(1))
                    .open(|_max| std::net::SocketAddr::from(([127, 0, 0, 1], 1)).into())
                    .expect("there is room");
                let (mut client, server) = tokio::io::duplex(bytes_at_once);
                let mut stream =
                    MeteredStream::new(Box::new(server), Arc::clone(&open.state), Arc::default());
                let sending = async {
                    client.write_all(&sent).await.expect("is sent");
                    drop(client);
                };
                let reading = async {
                    assert_eq!(stream.detect_protocol().await.expect("is read"), expected);
                    let mut read = Vec::new();
                    stream.read_to_end(&mut read).await.expect("is read");
                    assert_eq!(read, sent);
                };
                tokio::join!(sending, reading);
            }
        }
    }
}
