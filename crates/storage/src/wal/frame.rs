//! A frame: one batch of records, as it is stored in a segment of the log.
//!
//! A frame is made durable by one write and one sync. It fills whole sectors, so a write never
//! touches a sector with data that was already synced. Its header states its position: segment,
//! sequence, offset, and the checksum of the previous frame. A frame found at another position, or
//! after another frame, is invalid. Layout, little endian:
//!
//! ```text
//! 0   magic "MFRM"                    4 bytes
//! 4   payload length in bytes         u32
//! 8   segment id                      u64
//! 16  sequence                        u64, one more than that of the frame before
//! 24  offset of this frame            u64, in its file
//! 32  checksum of the frame before    u32, 0 for the first frame of a log
//! 36  checksum of this frame          u32, CRC32C of bytes 0..36 and 40..end, padding included,
//!                                     continuing from the segment header's checksum
//! 40  payload, then zeros up to a multiple of 512
//! ```
//!
//! The checksum continues from that of the segment header, which contains a random salt. So a value
//! that a client stores cannot be mistaken for a frame.

use bytes::{Buf, Bytes};
use mainstay_codec::checksum;

use crate::{disk::SECTOR_LEN, error::corruption::FrameError};

/// The size of a page in the operating system's page cache. Padding a write with zeros to the end
/// of its last page avoids that the kernel first reads this page from disk.
const PAGE_LEN: usize = 4096;
/// The length of a frame's header.
pub(crate) const FRAME_HEADER_LEN: usize = 40;

const MAGIC: [u8; 4] = *b"MFRM";
const CHECKSUM_AT: usize = 36;

/// A complete frame, ready to be written.
#[derive(Debug)]
pub(crate) struct SealedFrame {
    /// The frame, followed by zeros up to the end of the page, which the file already contains
    /// there.
    pub(crate) bytes: Bytes,
    /// The length of the frame without these zeros.
    pub(crate) len: usize,
    pub(crate) checksum: u32,
}

/// The position of a frame, and the frame before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FramePosition {
    pub(crate) segment: u64,
    pub(crate) sequence: u64,
    pub(crate) offset: u64,
    /// The checksum of the previous frame.
    pub(crate) previous: u32,
}

/// The header of a frame whose payload was not verified yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) position: FramePosition,
    pub(crate) payload_len: usize,
    pub(crate) checksum: u32,
}

/// Builds a frame; the records are written directly into its payload.
pub(crate) struct FrameBuilder {
    bytes: Vec<u8>,
}

impl FrameBuilder {
    pub(crate) fn with_capacity(payload_len: usize) -> Self {
        let mut bytes = Vec::with_capacity(frame_len(payload_len) + PAGE_LEN);
        bytes.resize(FRAME_HEADER_LEN, 0);
        Self { bytes }
    }

    /// A frame with records that are already encoded.
    pub(crate) fn holding(records: &[u8]) -> Self {
        let mut builder = Self::with_capacity(records.len());
        builder.bytes.extend_from_slice(records);
        builder
    }

    /// The records written so far.
    pub(crate) fn records(&self) -> &[u8] {
        &self.bytes[FRAME_HEADER_LEN..]
    }

    /// The buffer to append records to.
    pub(crate) const fn payload(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// The length of the frame in the file.
    pub(crate) fn frame_len(&self) -> usize {
        frame_len(self.bytes.len() - FRAME_HEADER_LEN)
    }

    /// The finished frame. `seed` is the checksum of the segment's header, `file_len` the length of
    /// its file.
    pub(crate) fn seal(mut self, position: FramePosition, seed: u32, file_len: u64) -> SealedFrame {
        let payload_len = self.bytes.len() - FRAME_HEADER_LEN;
        let payload_len = u32::try_from(payload_len).expect("batches are far below 4 GiB");
        self.bytes.resize(self.frame_len(), 0);
        let head = &mut self.bytes[..FRAME_HEADER_LEN];
        head[0..4].copy_from_slice(&MAGIC);
        head[4..8].copy_from_slice(&payload_len.to_le_bytes());
        head[8..16].copy_from_slice(&position.segment.to_le_bytes());
        head[16..24].copy_from_slice(&position.sequence.to_le_bytes());
        head[24..32].copy_from_slice(&position.offset.to_le_bytes());
        head[32..36].copy_from_slice(&position.previous.to_le_bytes());
        let sum = frame_checksum(&self.bytes, seed);
        self.bytes[CHECKSUM_AT..FRAME_HEADER_LEN].copy_from_slice(&sum.to_le_bytes());
        let len = self.bytes.len();
        let end = position.offset + len as u64;
        let padding = end.next_multiple_of(PAGE_LEN as u64).min(file_len).saturating_sub(end);
        let padding = usize::try_from(padding).expect("less than a page");
        self.bytes.resize(len + padding, 0);
        SealedFrame { bytes: self.bytes.into(), len, checksum: sum }
    }
}

impl FrameHeader {
    /// Decodes the frame header at the start of `bytes`.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, FrameError> {
        if bytes.len() < FRAME_HEADER_LEN || bytes[0..4] != MAGIC {
            return Err(FrameError::Magic);
        }
        let mut fields = &bytes[MAGIC.len()..];
        let payload_len = fields.get_u32_le() as usize;
        let position = FramePosition {
            segment: fields.get_u64_le(),
            sequence: fields.get_u64_le(),
            offset: fields.get_u64_le(),
            previous: fields.get_u32_le(),
        };
        let checksum = fields.get_u32_le();
        Ok(Self { position, payload_len, checksum })
    }

    /// The length of the whole frame in the file.
    pub(crate) const fn frame_len(&self) -> usize {
        frame_len(self.payload_len)
    }

    /// Verifies the whole frame, passed in `frame`, and returns its payload.
    pub(crate) fn payload(&self, frame: &Bytes, seed: u32) -> Result<Bytes, FrameError> {
        if frame.len() != self.frame_len() {
            return Err(FrameError::Length);
        }
        let computed = frame_checksum(frame, seed);
        if computed != self.checksum {
            return Err(FrameError::Checksum { found: self.checksum, computed });
        }
        Ok(frame.slice(FRAME_HEADER_LEN..FRAME_HEADER_LEN + self.payload_len))
    }
}

/// The length in the file of a frame with this payload.
pub(crate) const fn frame_len(payload_len: usize) -> usize {
    (FRAME_HEADER_LEN + payload_len).next_multiple_of(SECTOR_LEN)
}

fn frame_checksum(frame: &[u8], seed: u32) -> u32 {
    checksum(checksum(seed, &frame[..CHECKSUM_AT]), &frame[FRAME_HEADER_LEN..])
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const POSITION: FramePosition =
        FramePosition { segment: 2, sequence: 9, offset: 1024, previous: 5 };

    fn sealed(payload: &[u8], file_len: u64) -> SealedFrame {
        let mut builder = FrameBuilder::with_capacity(payload.len());
        builder.payload().extend_from_slice(payload);
        builder.seal(POSITION, 77, file_len)
    }

    fn frame(payload: &[u8]) -> Bytes {
        let sealed = sealed(payload, 0);
        assert_eq!(sealed.bytes.len(), sealed.len, "nothing is written behind the file's end");
        sealed.bytes
    }

    fn read(bytes: &Bytes) -> Result<(FramePosition, Bytes), FrameError> {
        let head = FrameHeader::read(bytes)?;
        Ok((head.position, head.payload(bytes, 77)?))
    }

    #[test]
    fn golden_bytes_of_a_frame() {
        let frame = frame(b"abc");
        assert_eq!(frame.len(), SECTOR_LEN);
        assert_eq!(&frame[..8], b"MFRM\x03\0\0\0");
        assert_eq!(
            &frame[8..32],
            [2, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0]
        );
        assert_eq!(&frame[32..40], [5, 0, 0, 0, 84, 42, 120, 195]);
        assert_eq!(&frame[40..44], b"abc\0");
        assert_eq!(read(&frame), Ok((POSITION, Bytes::from_static(b"abc"))));
    }

    #[test]
    fn a_frame_fills_whole_sectors() {
        for (payload, len) in [(0, 512), (472, 512), (473, 1024), (984, 1024), (985, 1536)] {
            assert_eq!(frame(&vec![1; payload]).len(), len, "payload of {payload} bytes");
        }
    }

    #[test]
    fn zeros_fill_the_page_after_a_frame_but_never_go_past_the_file() {
        for (file_len, written) in [(1 << 20, 4096 - 1024), (2048, 1024), (1536, 512)] {
            let sealed = sealed(b"abc", file_len);
            assert_eq!((sealed.bytes.len(), sealed.len), (written, 512));
            assert_eq!(sealed.bytes[..512], frame(b"abc"));
            assert!(sealed.bytes[512..].iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn every_flipped_bit_of_a_frame_is_noticed_padding_included() {
        let whole = frame(b"abc");
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(read(&damaged.into()).is_err(), "bit {bit} was not noticed");
        }
    }

    #[test]
    fn a_frame_is_not_valid_in_a_segment_with_another_salt() {
        let whole = frame(b"abc");
        let head = FrameHeader::read(&whole).expect("the head is sound");
        assert_matches!(head.payload(&whole, 78), Err(FrameError::Checksum { .. }));
    }
}
