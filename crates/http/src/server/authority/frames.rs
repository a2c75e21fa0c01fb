//! The HTTP/2 frames (RFC 9113) that a client sends on one connection.
//!
//! Only header blocks are parsed. A block may consist of a HEADERS frame and several CONTINUATION
//! frames, which are buffered until it is complete. Everything else passes unchanged.

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::io::ReadBuf;

use super::hpack::HpackRewriter;

/// The most frames of a header block. h2 closes the connection if there are more.
const BLOCK_FRAMES_MAX: usize = 82;

/// The most output that is buffered. A block can become much larger when it is encoded again.
const READY_BYTES_MAX: usize = 64 * 1024;

/// The length of the header of a frame.
const HEAD_BYTES: usize = 9;

/// The largest payload: the initial value of the standard, which h2 does not change.
const PAYLOAD_BYTES_MAX: usize = 16 * 1024;

/// Types of frames.
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

/// Flags of a HEADERS frame.
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The bytes that the client has sent and h2 has not read.
pub(super) struct FrameRewriter {
    arrived: BytesMut,
    /// Output that h2 may read.
    ready: BytesMut,
    /// The rest of a payload that passes unchanged.
    payload_left: usize,
    rewriter: HpackRewriter,
    mode: AuthorityRewriteMode,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum AuthorityRewriteMode {
    /// There was no request yet.
    First,
    /// The first request had an authority that h2 refuses: all header blocks are encoded again.
    Rewriting,
    /// Everything passes unchanged.
    Passing,
}

/// The header of a frame.
struct FrameHeader {
    len: usize,
    kind: u8,
    flags: u8,
    stream: [u8; 4],
}

/// A header block with the frames that contained it.
struct HeaderBlock {
    frames_bytes: usize,
    flags: u8,
    stream: [u8; 4],
    block: Vec<u8>,
}

/// The frames do not form a valid header block, or there are too many of them.
struct InvalidHeaderBlock;

impl FrameRewriter {
    /// Starts with the first bytes of a connection.
    pub(super) fn new(arrived: &[u8]) -> Self {
        Self {
            arrived: BytesMut::from(arrived),
            ready: BytesMut::new(),
            payload_left: 0,
            rewriter: HpackRewriter::default(),
            mode: AuthorityRewriteMode::First,
        }
    }

    /// Adds received bytes; an empty slice means the end of the stream.
    pub(super) fn arrive(&mut self, bytes: &[u8]) {
        self.arrived.extend_from_slice(bytes);
        if bytes.is_empty() {
            self.mode = AuthorityRewriteMode::Passing;
        }
    }

    /// Copies output to `buffer`; returns whether there was any.
    pub(super) fn read_output(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        while self.ready.len() < READY_BYTES_MAX && self.advance() {}
        let len = self.ready.len().min(buffer.remaining());
        buffer.put_slice(&self.ready[..len]);
        self.ready.advance(len);
        len > 0
    }

    /// Whether all output was read and the rest of the connection can pass unchanged.
    pub(super) fn is_finished(&self) -> bool {
        self.mode == AuthorityRewriteMode::Passing
            && self.ready.is_empty()
            && self.arrived.is_empty()
    }

    /// Produces the next output, if enough bytes were received.
    fn advance(&mut self) -> bool {
        if self.arrived.is_empty() {
            return false;
        }
        if self.mode == AuthorityRewriteMode::Passing {
            self.pass(self.arrived.len());
            return true;
        }
        if self.payload_left > 0 {
            let len = self.payload_left.min(self.arrived.len());
            self.payload_left -= len;
            self.pass(len);
            return true;
        }
        let Some(head) = FrameHeader::read(&self.arrived) else { return false };
        if head.kind != HEADERS {
            self.payload_left = head.len;
            self.pass(HEAD_BYTES);
            return true;
        }
        match HeaderBlock::read(&self.arrived) {
            Ok(None) => return false,
            Ok(Some(headers)) => self.inspect(&headers),
            Err(InvalidHeaderBlock) => self.mode = AuthorityRewriteMode::Passing,
        }
        true
    }

    fn inspect(&mut self, headers: &HeaderBlock) {
        match self.rewriter.rewrite(&headers.block) {
            Some(rewritten)
                if rewritten.left_out || self.mode == AuthorityRewriteMode::Rewriting =>
            {
                self.mode = AuthorityRewriteMode::Rewriting;
                self.arrived.advance(headers.frames_bytes);
                headers.write(&rewritten.block, &mut self.ready);
            }
            _ => self.mode = AuthorityRewriteMode::Passing,
        }
    }

    fn pass(&mut self, len: usize) {
        // Does not copy if the two are adjacent in memory.
        self.ready.unsplit(self.arrived.split_to(len));
    }
}

impl FrameHeader {
    fn read(bytes: &[u8]) -> Option<Self> {
        let [a, b, c, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        let len = usize::try_from(u32::from_be_bytes([0, a, b, c])).ok()?;
        Some(Self { len, kind, flags, stream })
    }
}

impl HeaderBlock {
    /// Parses the header block at the start of `bytes`; `None` if it is incomplete.
    fn read(bytes: &[u8]) -> Result<Option<Self>, InvalidHeaderBlock> {
        let Some(first) = FrameHeader::read(bytes) else { return Ok(None) };
        let (mut fragments, mut frames_bytes) = (Vec::new(), 0);
        for nth in 0..BLOCK_FRAMES_MAX {
            let Some(head) = FrameHeader::read(&bytes[frames_bytes..]) else { return Ok(None) };
            let is_next = nth == 0 || (head.kind == CONTINUATION && head.stream == first.stream);
            let payload_begin = frames_bytes + HEAD_BYTES;
            frames_bytes = payload_begin + head.len;
            if !is_next || head.len > PAYLOAD_BYTES_MAX {
                return Err(InvalidHeaderBlock);
            }
            let Some(payload) = bytes.get(payload_begin..frames_bytes) else { return Ok(None) };
            let fragment = if nth == 0 { fragment(first.flags, payload) } else { Some(payload) };
            fragments.push(fragment.ok_or(InvalidHeaderBlock)?);
            if head.flags & END_HEADERS != 0 {
                let (flags, stream, block) = (first.flags, first.stream, fragments.concat());
                return Ok(Some(Self { frames_bytes, flags, stream, block }));
            }
        }
        Err(InvalidHeaderBlock)
    }

    /// Writes the same frames with another block, without padding and priorities, which h2 ignores.
    fn write(&self, mut block: &[u8], frames: &mut BytesMut) {
        let (mut kind, mut flags) = (HEADERS, self.flags & END_STREAM);
        loop {
            let (payload, rest) = block.split_at(block.len().min(PAYLOAD_BYTES_MAX));
            if rest.is_empty() {
                flags |= END_HEADERS;
            }
            frames.put_uint(payload.len() as u64, 3);
            frames.put_u8(kind);
            frames.put_u8(flags);
            frames.put_slice(&self.stream);
            frames.put_slice(payload);
            if rest.is_empty() {
                return;
            }
            (kind, flags, block) = (CONTINUATION, 0, rest);
        }
    }
}

/// The part of the payload of a HEADERS frame that belongs to the block.
fn fragment(flags: u8, mut payload: &[u8]) -> Option<&[u8]> {
    /// The length of the priority fields.
    const PRIORITY_BYTES: usize = 5;

    let padding = if flags & PADDED != 0 { usize::from(*payload.split_off_first()?) } else { 0 };
    if flags & PRIORITY != 0 {
        payload = payload.get(PRIORITY_BYTES..)?;
    }
    payload.get(..payload.len().checked_sub(padding)?)
}
