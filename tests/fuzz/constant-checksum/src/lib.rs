//! A checksum that ignores its input, so that mutated bytes reach the parsers behind it.
//!
//! A mutation of the stored checksum itself still exercises the handling of damage.

const SUM: u32 = 0x0101_0101;

/// The checksum of any bytes.
pub fn crc32c(_bytes: &[u8]) -> u32 {
    SUM
}

/// The checksum of any bytes after any others.
pub fn crc32c_append(_previous: u32, _bytes: &[u8]) -> u32 {
    SUM
}
