//! Support for HTTP/2 requests with an `:authority` that h2 refuses.
//!
//! etcd accepts any `:authority`. Its Go client 3.4 sends the URL of the endpoint
//! (`http://10.0.0.1:2379`), others an empty one or the percent-encoded path of a socket. The
//! library h2 resets such streams before this node sees the request. So this layer reads the frames
//! of a connection before h2 and removes the field: a request without an authority is valid, and
//! the node does not use it.
//!
//! ```text
//!   connection --> AuthorityStream --> h2
//!                    frames   finds the header blocks
//!                    hpack    encodes them again
//!                    huffman  decodes strings
//! ```
//!
//! A client uses the same authority for all requests of a connection, so the first request decides.
//! If h2 accepts it, the rest of the connection passes unchanged, at the cost of one comparison per
//! read. Otherwise every header block of the connection is encoded again. Malformed input is passed
//! on for h2 to refuse.

mod frames;
mod hpack;
mod huffman;
#[cfg(test)]
mod tests;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, ReadBuf};

use self::frames::FrameRewriter;
pub(crate) use self::hpack::BLOCK_BYTES_MAX;
use super::metered_stream::HTTP2_PREFACE as PREFACE;

/// A connection of HTTP/2 without authorities that h2 refuses.
pub(crate) struct AuthorityStream<S> {
    stream: S,
    stage: StreamPhase,
}

enum StreamPhase {
    /// This many bytes of the preface have been read.
    Preface(usize),
    /// The frames are parsed.
    FrameRewriter(Box<FrameRewriter>),
    /// Everything passes unchanged.
    Passing,
}

impl<S> AuthorityStream<S> {
    pub(crate) const fn new(stream: S) -> Self {
        Self { stream, stage: StreamPhase::Preface(0) }
    }
}

impl StreamPhase {
    /// Counts the bytes of the preface; returns how many of those that `arrived` belong to it.
    fn begin(&mut self, read: usize, arrived: &[u8]) -> usize {
        let preface = &PREFACE[read..];
        let len = arrived.len().min(preface.len());
        *self = if len < preface.len() {
            Self::Preface(read + len)
        } else {
            Self::FrameRewriter(Box::new(FrameRewriter::new(&arrived[len..])))
        };
        len
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, stage } = &mut *self;
        let before = buffer.filled().len();
        loop {
            if let StreamPhase::FrameRewriter(frames) = stage {
                if frames.read_output(buffer) || buffer.remaining() == 0 {
                    return Poll::Ready(Ok(()));
                }
                if frames.is_finished() {
                    *stage = StreamPhase::Passing;
                }
            }
            // Reads into the caller's buffer, and takes the bytes out again if they have to be
            // parsed first.
            ready!(Pin::new(&mut *stream).poll_read(context, buffer))?;
            let arrived = &buffer.filled()[before..];
            match stage {
                StreamPhase::Passing => return Poll::Ready(Ok(())),
                StreamPhase::Preface(read) => {
                    let read = *read;
                    let passed = stage.begin(read, arrived);
                    buffer.set_filled(before + passed);
                    return Poll::Ready(Ok(()));
                }
                StreamPhase::FrameRewriter(frames) => {
                    frames.arrive(arrived);
                    buffer.set_filled(before);
                }
            }
        }
    }
}
