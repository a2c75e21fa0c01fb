//! Compression of the content of objects.
//!
//! ```text
//! 0   1 if compressed as an LZ4 block, 0 if not     u8
//! 1   length of the content                         u32, little endian
//! 5   the content
//! ```
//!
//! LZ4 costs the leader a few milliseconds for a segment of 4 MiB; a better compression would cost
//! it several percent of its throughput.

use crate::archive::object_frame::InvalidObject;

const HEADER_LEN: usize = 5;
const PLAIN: u8 = 0;
const LZ4: u8 = 1;

/// Compresses `content`, unless that makes it larger.
///
/// # Panics
/// If it is larger than 4 GiB.
pub(crate) fn pack(content: &[u8]) -> Vec<u8> {
    let len = u32::try_from(content.len()).expect("contents are bounded by their writers");
    let mut packed = vec![0; HEADER_LEN + lz4_flex::block::get_maximum_output_size(content.len())];
    packed[1..HEADER_LEN].copy_from_slice(&len.to_le_bytes());
    match lz4_flex::block::compress_into(content, &mut packed[HEADER_LEN..]) {
        Ok(compressed) if compressed < content.len() => {
            packed[0] = LZ4;
            packed.truncate(HEADER_LEN + compressed);
        }
        _larger => {
            packed[0] = PLAIN;
            packed.truncate(HEADER_LEN);
            packed.extend_from_slice(content);
        }
    }
    packed
}

/// The content, which may have at most `bytes_max` bytes.
pub(crate) fn unpack(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, InvalidObject> {
    let (header, body) =
        packed.split_first_chunk::<HEADER_LEN>().ok_or(InvalidObject::Content("is cut short"))?;
    let len = u32::from_le_bytes([header[1], header[2], header[3], header[4]]) as usize;
    if len > bytes_max {
        return Err(InvalidObject::Content("is larger than it may be"));
    }
    let content = match header[0] {
        PLAIN => body.to_vec(),
        LZ4 => {
            let mut content = vec![0; len];
            let written = lz4_flex::block::decompress_into(body, &mut content)
                .map_err(|_malformed| InvalidObject::Content("cannot be decompressed"))?;
            content.truncate(written);
            content
        }
        _ => return Err(InvalidObject::Content("is compressed in an unknown way")),
    };
    if content.len() == len {
        Ok(content)
    } else {
        Err(InvalidObject::Content("has another length than it says"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_round_trips_compressed_or_not() {
        for content in [&b""[..], b"abc", &[7; 10_000]] {
            let packed = pack(content);
            assert!(packed.len() <= content.len() + HEADER_LEN);
            assert_eq!(unpack(&packed, content.len()).expect("it is sound"), content);
        }
        assert_eq!(pack(b"abc"), [0, 3, 0, 0, 0, b'a', b'b', b'c']);
        assert!(pack(&[7; 10_000]).len() < 100);
    }

    #[test]
    fn a_forged_length_causes_no_allocation() {
        let mut packed = pack(&[7; 10_000]);
        packed[1..5].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(unpack(&packed, 20_000).is_err());
        packed[1..5].copy_from_slice(&9_999_u32.to_le_bytes());
        assert!(unpack(&packed, 20_000).is_err());
    }
}
