//! Frames on a peer connection.
//!
//! ```text
//! 0  length of kind and body   u32, little endian
//! 4  CRC32C of kind and body   u32, little endian
//! 8  kind                      u8
//! 9  body
//! ```

use std::{io, sync::Arc, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mainstay_world::{Instant, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

use crate::connection::traffic::PeerTraffic;

/// The largest frame body in bytes; a larger length is garbage or an attack.
pub const FRAME_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The length of the header.
const HEAD_LEN: usize = 9;

/// The room for reading from a stream, in bytes. It is renewed when less than a quarter is left:
/// frames that are still in use share the buffer, so renewing it allocates.
const READ_BYTES: usize = 64 * 1024;

/// A buffer that grew larger than this is freed after it was written.
const WRITE_BUFFER_KEPT: usize = 1024 * 1024;

/// How often a frame that is still arriving is reported.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Why a frame is invalid; the connection is then closed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum FrameError {
    #[error("the connection failed")]
    Connection(#[from] io::Error),
    #[error("the peer closed the connection")]
    Closed,
    #[error("a frame of {len} bytes where at most {FRAME_BYTES_MAX} are allowed")]
    TooLong { len: usize },
    #[error("it speaks HTTP, so this is a client port; the peer port is 2380 by default")]
    Http,
    #[error("an empty frame")]
    Empty,
    #[error("a damaged frame: its checksum does not fit")]
    Checksum,
}

impl FrameError {
    /// A frame that is not what its place on the connection demands.
    pub fn malformed() -> Self {
        Self::Connection(io::ErrorKind::InvalidData.into())
    }
}

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// What the body is.
    pub kind: u8,
    /// The bytes after the kind.
    pub body: Bytes,
}

/// What a reader has got.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    /// A whole frame.
    Frame(Frame),
    /// More bytes of a frame that takes long. Its sender cannot tell that from a dead connection.
    Part,
}

/// The reading half of a connection.
pub struct FrameReader {
    stream: ReadHalf<Stream>,
    buffer: BytesMut,
    received: u64,
    /// When the unfinished frame in the buffer began to arrive, or was last reported.
    part_at: Option<Instant>,
    traffic: Arc<PeerTraffic>,
}

impl FrameReader {
    /// The next frame. Cancel safe: what was read stays in the buffer.
    pub async fn next(&mut self) -> Result<Frame, FrameError> {
        loop {
            if let Some(frame) = self.take()? {
                return Ok(frame);
            }
            self.read().await?;
        }
    }

    /// As [`Self::next`], but also returns at intervals while a frame keeps arriving.
    pub async fn next_arrival(&mut self) -> Result<Arrival, FrameError> {
        let mut has_read = false;
        loop {
            if let Some(frame) = self.take()? {
                self.part_at = None;
                return Ok(Arrival::Frame(frame));
            }
            if !self.buffer.is_empty() {
                let now = Instant::now();
                if now.since(*self.part_at.get_or_insert(now)) >= PROGRESS_INTERVAL && has_read {
                    self.part_at = Some(now);
                    return Ok(Arrival::Part);
                }
            }
            self.read().await?;
            has_read = true;
        }
    }

    /// Adds at least one byte to the buffer.
    async fn read(&mut self) -> Result<(), FrameError> {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
        let read = self.stream.read_buf(&mut self.buffer).await?;
        self.received += read as u64;
        self.traffic.received(read);
        match read {
            0 if self.buffer.is_empty() => Err(FrameError::Closed),
            0 => Err(FrameError::Connection(io::ErrorKind::UnexpectedEof.into())),
            _ => Ok(()),
        }
    }

    /// Bytes received so far on all connections with this peer.
    pub(crate) fn received_from_peer(&self) -> u64 {
        self.traffic.received_so_far()
    }

    /// Counts in `traffic` from now on.
    pub(crate) fn count_in(&mut self, traffic: &Arc<PeerTraffic>) {
        self.traffic = Arc::clone(traffic);
    }

    /// Bytes received so far, those of an unfinished frame included.
    pub const fn received(&self) -> u64 {
        self.received
    }

    /// A frame that is in the buffer already.
    fn take(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(head) = self.buffer.first_chunk::<8>() else { return Ok(None) };
        let [l0, l1, l2, l3, c0, c1, c2, c3] = *head;
        let len = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let found = u32::from_le_bytes([c0, c1, c2, c3]);
        if len > FRAME_BYTES_MAX {
            let is_http = head.starts_with(b"HTTP");
            return Err(if is_http { FrameError::Http } else { FrameError::TooLong { len } });
        }
        if len == 0 {
            return Err(FrameError::Empty);
        }
        if self.buffer.len() < 8 + len {
            self.buffer.reserve(8 + len - self.buffer.len());
            return Ok(None);
        }
        self.buffer.advance(8);
        let mut body = self.buffer.split_to(len).freeze();
        if mainstay_codec::checksum(0, &body) != found {
            return Err(FrameError::Checksum);
        }
        let kind = body.get_u8();
        Ok(Some(Frame { kind, body }))
    }
}

/// The writing half of a connection. Frames gather in a buffer until flushed.
pub struct FrameWriter {
    stream: WriteHalf<Stream>,
    buffer: Vec<u8>,
    /// The bytes of the buffer that an unfinished flush has written.
    written: usize,
    traffic: Arc<PeerTraffic>,
}

impl FrameWriter {
    /// Adds a frame whose body `write` appends.
    ///
    /// # Errors
    /// [`FrameError::TooLong`]; the frame is then not added.
    pub fn push(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), FrameError> {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&[0; HEAD_LEN - 1]);
        self.buffer.put_u8(kind);
        write(&mut self.buffer);
        let len = self.buffer.len() - start - 8;
        let checked = u32::try_from(len).ok().filter(|_| len <= FRAME_BYTES_MAX);
        let Some(len_field) = checked else {
            self.buffer.truncate(start);
            return Err(FrameError::TooLong { len });
        };
        let sum = mainstay_codec::checksum(0, &self.buffer[start + 8..]);
        self.buffer[start..start + 4].copy_from_slice(&len_field.to_le_bytes());
        self.buffer[start + 4..start + 8].copy_from_slice(&sum.to_le_bytes());
        Ok(())
    }

    /// Adds a call or a response: its number, then its body.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub(crate) fn push_numbered(
        &mut self,
        kind: u8,
        number: u64,
        body: &[u8],
    ) -> Result<(), FrameError> {
        self.push(kind, |buffer| {
            buffer.put_u64_le(number);
            buffer.put_slice(body);
        })
    }

    /// Adds the sent bytes to `traffic` from now on.
    pub(crate) fn count_in(&mut self, traffic: &Arc<PeerTraffic>) {
        self.traffic = Arc::clone(traffic);
    }

    /// The number of bytes that wait to be written.
    pub fn waiting(&self) -> usize {
        self.buffer.len()
    }

    /// Writes everything that was added. Cancel safe: the next call goes on where this one stopped.
    pub async fn flush(&mut self) -> Result<(), FrameError> {
        while self.written < self.buffer.len() {
            match self.stream.write(&self.buffer[self.written..]).await? {
                0 => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                count => self.written += count,
            }
        }
        self.stream.flush().await?;
        self.traffic.sent(self.buffer.len());
        self.buffer.clear();
        self.written = 0;
        self.buffer.shrink_to(WRITE_BUFFER_KEPT);
        Ok(())
    }
}

/// Both halves of a connection.
pub fn split(stream: Stream) -> (FrameReader, FrameWriter) {
    let (read, write) = tokio::io::split(stream);
    (
        FrameReader {
            stream: read,
            buffer: BytesMut::with_capacity(READ_BYTES),
            received: 0,
            part_at: None,
            traffic: Arc::default(),
        },
        FrameWriter { stream: write, buffer: Vec::new(), written: 0, traffic: Arc::default() },
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn pair() -> (Stream, Stream) {
        let (near, far) = tokio::io::duplex(64 * 1024);
        (Box::new(near), Box::new(far))
    }

    #[tokio::test]
    async fn frames_arrive_whole_and_in_order() {
        let (near, far) = pair();
        let (_, mut writer) = split(near);
        let (mut reader, _far_writer) = split(far);
        for kind in [1, 2] {
            writer.push(kind, |body| body.extend([kind; 5])).expect("fits");
        }
        writer.flush().await.expect("writes");
        for kind in [1, 2] {
            let frame = reader.next().await.expect("a frame");
            assert_eq!((frame.kind, &frame.body[..]), (kind, &[kind; 5][..]));
        }
    }

    #[tokio::test]
    async fn a_flush_that_was_cancelled_goes_on_where_it_stopped() {
        use futures_util::FutureExt as _;

        let (near, far) = pair();
        let ((_, mut writer), (mut reader, _)) = (split(near), split(far));
        writer.push(1, |body| body.extend([1; 100_000])).expect("fits");
        assert!(writer.flush().now_or_never().is_none(), "the stream is full");
        writer.push(2, |body| body.push(2)).expect("fits");
        let reading = async { [reader.next().await, reader.next().await] };
        let (flushed, frames) = tokio::join!(writer.flush(), reading);
        flushed.expect("writes");
        assert_eq!(frames.map(|frame| frame.expect("is whole").body.len()), [100_000, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_is_reported_as_arriving_only_while_its_bytes_arrive() {
        let (near, far) = pair();
        let ((mut reader, _writer), (_, mut raw)) = (split(far), tokio::io::split(near));
        let mut bytes = vec![4, 0, 0, 0];
        bytes.extend(mainstay_codec::checksum(0, b"\x01abc").to_le_bytes());
        raw.write_all(&bytes).await.expect("writes");
        for byte in *b"\x01ab" {
            let silent = mainstay_world::timeout(10 * PROGRESS_INTERVAL, reader.next_arrival());
            assert!(silent.await.is_err());
            raw.write_all(&[byte]).await.expect("writes");
            assert_eq!(reader.next_arrival().await.expect("arrives"), Arrival::Part);
        }
        raw.write_all(b"c").await.expect("writes");
        let whole = Frame { kind: 1, body: Bytes::from_static(b"abc") };
        assert_eq!(reader.next_arrival().await.expect("arrives"), Arrival::Frame(whole));
    }

    #[tokio::test]
    async fn a_flipped_bit_and_an_absurd_length_are_refused() {
        let (near, far) = pair();
        let (mut reader, _writer) = split(far);
        let (_, mut raw) = tokio::io::split(near);
        let mut bytes = vec![2, 0, 0, 0];
        bytes.extend((mainstay_codec::checksum(0, b"\x01a") ^ 1).to_le_bytes());
        bytes.extend(b"\x01a");
        raw.write_all(&bytes).await.expect("writes");
        assert_matches!(reader.next().await, Err(FrameError::Checksum));

        let (near, far) = pair();
        let (mut reader, _writer) = split(far);
        let (_, mut raw) = tokio::io::split(near);
        raw.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("writes");
        assert_matches!(reader.next().await, Err(FrameError::TooLong { .. }));
    }

    #[tokio::test]
    async fn the_end_of_the_stream_inside_a_frame_is_an_error() {
        let (near, far) = pair();
        let (mut reader, _writer) = split(far);
        drop(near);
        assert_matches!(reader.next().await, Err(FrameError::Closed));

        let (near, far) = pair();
        let (mut reader, _writer) = split(far);
        let (_, mut raw) = tokio::io::split(near);
        raw.write_all(&[9, 0]).await.expect("writes");
        drop((raw, _writer));
        assert!(reader.next().await.is_err());
    }
}
