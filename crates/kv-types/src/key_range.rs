//! Ranges of keys, as commands, queries and permissions name them.
//!
//! The order of variants and fields is part of the log's format.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A key, or a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first key.
    pub start: Bytes,
    /// Where the range ends.
    pub end: RangeEnd,
}

impl KeyRange {
    /// A range of one key.
    #[must_use]
    #[inline]
    pub const fn key(key: Bytes) -> Self {
        Self { start: key, end: RangeEnd::Single }
    }

    /// All keys of the store.
    #[must_use]
    pub const fn all() -> Self {
        Self { start: Bytes::new(), end: RangeEnd::Unbounded }
    }

    /// All keys that start with `prefix`; all keys if it is empty.
    #[must_use]
    pub fn prefix(prefix: Bytes) -> Self {
        // The upper bound is the prefix up to its last byte below 0xff, with that byte incremented.
        let end = prefix.iter().rposition(|byte| *byte != 0xff).map_or(RangeEnd::Unbounded, |at| {
            let mut end = prefix[..=at].to_vec();
            end[at] += 1;
            RangeEnd::Before(Bytes::from(end))
        });
        Self { start: prefix, end }
    }

    /// Moves the start of the range after `key`, to continue a partial read.
    pub fn start_after(&mut self, key: &[u8]) {
        // The smallest key after a key is that key followed by a zero byte.
        self.start = [key, b"\0"].concat().into();
    }

    /// Whether `key` lies in the range.
    #[must_use]
    #[inline]
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            RangeEnd::Single => key == self.start,
            RangeEnd::Before(end) => key >= &self.start[..] && key < &end[..],
            RangeEnd::Unbounded => key >= &self.start[..],
        }
    }
}

/// Where a range of keys ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeEnd {
    /// The range is the single key `start`.
    Single,
    /// Exclusive upper bound.
    Before(Bytes),
    /// No upper bound.
    Unbounded,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_holds_its_own_keys_and_no_others() {
        let range = KeyRange::prefix(Bytes::from_static(b"a\xff"));
        assert_eq!(range.end, RangeEnd::Before(Bytes::from_static(b"b")));
        assert!(range.contains(b"a\xff") && range.contains(b"a\xff\xff"));
        assert!(!range.contains(b"a") && !range.contains(b"b"));
        assert_eq!(KeyRange::prefix(Bytes::from_static(b"\xff")).end, RangeEnd::Unbounded);
        assert!(KeyRange::prefix(Bytes::new()).contains(b"anything"));
    }
}
