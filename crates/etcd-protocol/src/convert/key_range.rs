//! etcd's notation of ranges: a key and the end of the range.

use bytes::Bytes;
use mainstay_kv::{KeyRange, RangeEnd};

/// The range from `key` to `range_end`. An empty end stands for the single key, a zero byte for all
/// keys from `key` on.
pub fn key_range(key: Bytes, range_end: Bytes) -> KeyRange {
    let end = match &range_end[..] {
        [] => RangeEnd::Single,
        [0] => RangeEnd::Unbounded,
        _ => RangeEnd::Before(range_end),
    };
    KeyRange { start: key, end }
}

/// The range of all keys with a prefix.
pub fn prefix(prefix: &[u8]) -> KeyRange {
    KeyRange::prefix(Bytes::copy_from_slice(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_range_determines_its_kind() {
        let range =
            |end: &'static [u8]| key_range(Bytes::from_static(b"k"), Bytes::from_static(end)).end;
        assert_eq!(range(b""), RangeEnd::Single);
        assert_eq!(range(b"\0"), RangeEnd::Unbounded);
        assert_eq!(range(b"\0\0"), RangeEnd::Before(Bytes::from_static(b"\0\0")));
        // Some clients keep trailing bytes of 255, which ends the range at the same key.
        assert_eq!(range(b"l\xff"), RangeEnd::Before(Bytes::from_static(b"l\xff")));
    }
}
