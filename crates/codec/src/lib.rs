//! Encoding and decoding of everything that Mainstay stores or sends.
//!
//! The crate has four parts: [`encode`] and [`decode`], the only users of bincode; [`checksum`],
//! the only CRC; [`compress`] and [`decompress`]; and [`FileHeader`], the header of every file. To
//! replace the codec, change this crate and the golden bytes in its tests.
//!
//! It knows no files, sockets, clocks or record types: the type of a record, its size limit and its
//! golden bytes are defined in the crate that uses it.
//!
//! Start reading at [`encode`].

mod compression;
mod file_header;
mod record;

pub use compression::{DecompressError, compress, decompress};
pub use file_header::{
    CIPHER_AES_256_GCM, CIPHER_CLEAR, FILE_HEADER_LEN, FileHeader, FileHeaderError, FileKind,
};
pub use record::{DecodeError, EncodeError, decode, encode, encode_into, encoded_len};

/// CRC32C (Castagnoli, RFC 3720 appendix B.4) of `bytes`, continuing from `previous`.
///
/// A new checksum starts from 0.
#[must_use]
pub fn checksum(previous: u32, bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(previous, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_matches_the_published_check_value() {
        assert_eq!(checksum(0, b"123456789"), 0xe306_9283);
    }

    #[test]
    fn checksum_of_two_parts_is_the_checksum_of_the_whole() {
        assert_eq!(checksum(checksum(0, b"1234"), b"56789"), checksum(0, b"123456789"));
    }
}
