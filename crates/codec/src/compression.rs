//! Compression of values and of chunks of snapshots.
//!
//! Compressed bytes are one Zstandard frame that states its content's length, and then zeros up to
//! an eighth of that length. So every limit on stored or sent bytes also bounds the memory that they
//! take when they are decompressed.
//!
//! Values are compressed one by one, and not as whole proposals. Otherwise each node would have to
//! compress them again for its value files. LZ4 has no entropy coding, and leaves Kubernetes' pods much
//! larger.

use std::cell::RefCell;

use zstd_safe::{CCtx, DCtx};

/// The most by which compressed bytes are shorter than their content.
const RATIO_MAX: usize = 8;

/// Compression must save this part of the bytes, or it does not pay for decompression.
const SAVED_PART_MIN: usize = 8;

/// The fastest level that codes literals, too; higher ones gain little on single values.
const LEVEL: i32 = 1;

/// The bytes that are sampled to recognise content that is encrypted or compressed already.
const SAMPLE_LEN: usize = 256;

/// Random bytes have 162 different values in a sample, give or take 5; text has fewer than 100.
const DIFFERENT_BYTES_MAX: usize = 136;

thread_local! {
    // Scratch memory, on which no result depends. Creating it costs a tenth of the work on a value.
    static COMPRESSOR: RefCell<CCtx<'static>> = RefCell::new(CCtx::create());
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Bytes that [`compress`] has not made, or that were changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// They state a longer content than they can have, or than the caller accepts.
    #[error("compressed bytes claim to hold {len} bytes, where at most {limit} are allowed")]
    TooLong {
        /// The stated length.
        len: u64,
        /// The limit.
        limit: usize,
    },
    /// They are not a frame of the stated length.
    #[error("compressed bytes are damaged")]
    Malformed,
}

/// Compresses `content`; `None` if that saves too little.
#[must_use]
pub fn compress(content: &[u8]) -> Option<Vec<u8>> {
    if looks_random(content) {
        return None;
    }
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(content.len()));
    COMPRESSOR.with_borrow_mut(|it| it.compress(&mut frame, content, LEVEL)).ok()?;
    frame.resize(frame.len().max(content.len().div_ceil(RATIO_MAX)), 0);
    (frame.len() < content.len() - content.len() / SAVED_PART_MIN).then_some(frame)
}

/// The length of the content that `compressed` states, which may be at most `limit`.
fn decompressed_len(compressed: &[u8], limit: usize) -> Result<usize, DecompressError> {
    let stated = zstd_safe::get_frame_content_size(compressed).ok().flatten();
    let len = stated.ok_or(DecompressError::Malformed)?;
    let limit = limit.min(compressed.len().saturating_mul(RATIO_MAX));
    let allowed = usize::try_from(len).ok().filter(|len| *len <= limit);
    allowed.ok_or(DecompressError::TooLong { len, limit })
}

/// The content, which may have at most `limit` bytes. The frame has no checksum: the caller verifies
/// what it has read, or the content.
///
/// # Errors
/// [`DecompressError`]; it never panics, whatever the input.
pub fn decompress(compressed: &[u8], limit: usize) -> Result<Vec<u8>, DecompressError> {
    let len = decompressed_len(compressed, limit)?;
    let frame_len = zstd_safe::find_frame_compressed_size(compressed).ok();
    let parts = frame_len.and_then(|frame_len| compressed.split_at_checked(frame_len));
    let (frame, padding) = parts.ok_or(DecompressError::Malformed)?;
    let mut content = Vec::with_capacity(len);
    let is_whole = DECOMPRESSOR.with_borrow_mut(|it| it.decompress(&mut content, frame)) == Ok(len);
    if is_whole && padding.iter().all(|byte| *byte == 0) {
        Ok(content)
    } else {
        Err(DecompressError::Malformed)
    }
}

fn looks_random(content: &[u8]) -> bool {
    // An odd step does not meet the same byte of every record in an array.
    let step = (content.len() / SAMPLE_LEN).saturating_sub(1) | 1;
    let mut is_seen = [false; 256];
    for byte in content.iter().step_by(step).take(SAMPLE_LEN) {
        is_seen[usize::from(*byte)] = true;
    }
    is_seen.iter().filter(|is_seen| **is_seen).count() > DIFFERENT_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(seed: u32, len: usize) -> Vec<u8> {
        let mut state = u64::from(seed) + 1;
        let next = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        };
        (0..len).map(next).collect()
    }

    fn text(seed: u32, words: usize) -> Vec<u8> {
        let word = |byte: &u8| format!("\"name-{}\": true, ", byte % 32).into_bytes();
        random(seed, words).iter().flat_map(word).collect()
    }

    #[test]
    fn golden_bytes_are_a_frame_and_zeros_up_to_an_eighth_of_the_content() {
        // Magic number; one segment of 160 bytes; a last block that repeats a byte 160 times.
        let mut golden = vec![0x28, 0xb5, 0x2f, 0xfd, 0x20, 160, 0x03, 0x05, 0x00, b'x'];
        assert_eq!(decompress(&golden, 160), Err(DecompressError::TooLong { len: 160, limit: 80 }));
        golden.resize(20, 0);
        assert_eq!(decompress(&golden, 160), Ok(vec![b'x'; 160]));
        assert_eq!(compress(&vec![b'x'; 80_000]).map(|it| it.len()), Some(10_000));
    }

    #[test]
    fn text_shrinks_and_round_trips() {
        for seed in 1..100 {
            let content = text(seed, 20 * seed as usize);
            let compressed = compress(&content).expect("it is text");
            assert!(compressed.len() < content.len() / 2, "seed {seed}");
            assert_eq!(decompress(&compressed, content.len()).as_ref(), Ok(&content));
            assert!(decompress(&compressed, content.len() - 1).is_err());
        }
    }

    #[test]
    fn random_bytes_are_recognised_by_a_sample_and_short_content_is_left() {
        for seed in 0..1_000 {
            assert!(looks_random(&random(seed, 1_024 + 7 * seed as usize)), "seed {seed}");
        }
        assert_eq!([b"".as_slice(), b"aaaa"].map(compress), [None, None]);
    }

    #[test]
    fn damage_gives_an_error_or_content_within_the_limit() {
        let content = text(7, 100);
        let compressed = compress(&content).expect("it is text");
        for end in 0..compressed.len() {
            assert!(decompress(&compressed[..end], usize::MAX).is_err(), "{end} bytes");
        }
        for bit in 0..compressed.len() * 8 {
            let mut damaged = compressed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let len = decompress(&damaged, usize::MAX).map_or(0, |content| content.capacity());
            assert!(len <= RATIO_MAX * compressed.len(), "bit {bit}");
        }
    }

    #[test]
    fn content_beyond_the_stated_length_is_damage() {
        let mut frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0x20, 16, 0x03, 0x05, 0x00, b'x'];
        frame.resize(20, 0);
        assert_eq!(decompress(&frame, usize::MAX), Err(DecompressError::Malformed));
    }
}
