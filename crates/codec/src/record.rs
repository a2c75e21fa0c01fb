//! Encoding of serde values.
//!
//! The encoding is bincode 2 with the settings below: little endian, variable-length integers, no
//! field names. Fields are identified by position, so a stored type may change only together with
//! the format number that precedes it.
//!
//! Decoding has a size limit, so a forged or corrupt length cannot cause a large allocation. Bytes
//! left over after a value are an error.

use bincode::{
    config::{Configuration, Limit, LittleEndian, Varint},
    enc::write::SizeWriter,
};
use serde::{Serialize, de::DeserializeOwned};

/// The upper bound of all limits passed to [`decode`]: 256 MiB.
const DECODE_LIMIT_MAX: usize = 256 * 1024 * 1024;

const CONFIG: Configuration<LittleEndian, Varint, Limit<DECODE_LIMIT_MAX>> =
    bincode::config::standard().with_limit::<DECODE_LIMIT_MAX>();

/// A value that cannot be encoded, such as a sequence of unknown length.
///
/// This is a bug in the type's definition; no type of this workspace causes it.
#[derive(Debug, thiserror::Error)]
#[error("cannot encode a {type_name}")]
pub struct EncodeError {
    type_name: &'static str,
    #[source]
    source: bincode::error::EncodeError,
}

/// Bytes that cannot be decoded as the requested type.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// More bytes than the caller's limit.
    #[error("{len} bytes where at most {limit} are allowed for a {type_name}")]
    TooLong {
        /// The length of the input.
        len: usize,
        /// The limit.
        limit: usize,
        /// The requested Rust type.
        type_name: &'static str,
    },
    /// The input ends early or does not match the type.
    #[error("cannot decode a {type_name}")]
    Malformed {
        /// The requested Rust type.
        type_name: &'static str,
        /// The error of bincode.
        #[source]
        source: bincode::error::DecodeError,
    },
    /// There are bytes after the value.
    #[error("{surplus} bytes after a {type_name}")]
    Surplus {
        /// The number of these bytes.
        surplus: usize,
        /// The requested Rust type.
        type_name: &'static str,
    },
}

/// Encodes `value` into a new buffer.
///
/// # Errors
/// [`EncodeError`] for types with sequences of unknown length, which the workspace does not have.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::with_capacity(64);
    encode_into(value, &mut bytes)?;
    Ok(bytes)
}

/// Appends the encoded `value` to `buffer`.
///
/// # Errors
/// As [`encode`]; `buffer` may then end with a partial value.
pub fn encode_into<T: Serialize + ?Sized>(
    value: &T,
    buffer: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    bincode::serde::encode_into_std_write(value, buffer, CONFIG)
        .map(|_written| ())
        .map_err(|source| EncodeError { type_name: std::any::type_name::<T>(), source })
}

/// The length of the encoded `value` in bytes.
///
/// # Errors
/// As [`encode`].
pub fn encoded_len<T: Serialize + ?Sized>(value: &T) -> Result<usize, EncodeError> {
    let mut size = SizeWriter::default();
    bincode::serde::encode_into_writer(value, &mut size, CONFIG)
        .map(|()| size.bytes_written)
        .map_err(|source| EncodeError { type_name: std::any::type_name::<T>(), source })
}

/// Decodes a value that fills `bytes` exactly.
///
/// `limit` is the largest length, in bytes, that the caller accepts for this type.
///
/// # Errors
/// [`DecodeError`]; it never panics, whatever the input.
pub fn decode<T: DeserializeOwned>(bytes: &[u8], limit: usize) -> Result<T, DecodeError> {
    let type_name = std::any::type_name::<T>();
    if bytes.len() > limit.min(DECODE_LIMIT_MAX) {
        return Err(DecodeError::TooLong { len: bytes.len(), limit, type_name });
    }
    let (value, used) = bincode::serde::decode_from_slice(bytes, CONFIG)
        .map_err(|source| DecodeError::Malformed { type_name, source })?;
    if used != bytes.len() {
        return Err(DecodeError::Surplus { surplus: bytes.len() - used, type_name });
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use bytes::Bytes;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Empty,
        Pair { small: u8, large: u64 },
        Blob(Bytes),
    }

    #[test]
    fn golden_bytes_of_every_kind_of_field() {
        let cases: [(Shape, &[u8]); 4] = [
            (Shape::Empty, &[0]),
            (Shape::Pair { small: 7, large: 250 }, &[1, 7, 250]),
            (Shape::Pair { small: 7, large: 65_536 }, &[1, 7, 252, 0, 0, 1, 0]),
            (Shape::Blob(Bytes::from_static(b"abc")), &[2, 3, b'a', b'b', b'c']),
        ];
        for (value, golden) in cases {
            assert_eq!(encode(&value).expect("encodes"), golden, "{value:?}");
            assert_eq!(decode::<Shape>(golden, 64).expect("decodes"), value);
            assert_eq!(encoded_len(&value).expect("counts"), golden.len());
        }
    }

    #[test]
    fn a_length_larger_than_the_input_is_refused_without_an_allocation() {
        let bytes = [2, 253, 0, 0, 0, 0, 0, 0, 0, 16];
        assert_matches!(decode::<Shape>(&bytes, 64), Err(DecodeError::Malformed { .. }));
    }

    #[test]
    fn every_prefix_of_a_value_is_refused() {
        let whole = encode(&Shape::Blob(Bytes::from_static(b"abcdef"))).expect("encodes");
        for end in 0..whole.len() {
            assert!(decode::<Shape>(&whole[..end], 64).is_err(), "prefix of {end} bytes");
        }
    }

    #[test]
    fn surplus_bytes_and_oversized_input_are_refused() {
        assert_matches!(decode::<Shape>(&[0, 0], 64), Err(DecodeError::Surplus { surplus: 1, .. }));
        assert_matches!(decode::<Shape>(&[0; 65], 64), Err(DecodeError::TooLong { .. }));
    }
}
