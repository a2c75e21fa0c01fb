//! Validation of the key ranges of reads, watches and deletes.
//!
//! `kv` validates writes ([`mainstay_kv::Command::check`]), but not ranges, since a range of keys
//! that cannot exist is harmless. It is probably a mistake, though, so the client gets an error.

use mainstay_kv::{KeyRange, RangeEnd, Refusal, Settings};

/// Validates a range. A single key must be valid for a write; the bounds of a wider range are only
/// limited in size, because a range may start at the empty key.
pub(crate) fn check_range(range: &KeyRange, settings: &Settings) -> Result<(), Refusal> {
    let end = match &range.end {
        RangeEnd::Single if range.start.is_empty() => return Err(Refusal::KeyEmpty),
        RangeEnd::Before(end) => end.len(),
        RangeEnd::Single | RangeEnd::Unbounded => 0,
    };
    let (len, limit) = (range.start.len().max(end) as u64, settings.key_bytes_max);
    if len > limit { Err(Refusal::KeyTooLarge { len, limit }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn single_keys_are_not_empty_and_no_bound_is_too_large() {
        let settings = Settings { key_bytes_max: 3, ..Settings::default() };
        let check = |range: KeyRange| check_range(&range, &settings);
        let too_large = Err(Refusal::KeyTooLarge { len: 4, limit: 3 });
        let start = Bytes::from_static(b"abc");
        assert_eq!(check(KeyRange::key(Bytes::new())), Err(Refusal::KeyEmpty));
        assert_eq!(check(KeyRange::key(start.clone())), Ok(()));
        assert_eq!(check(KeyRange::key(Bytes::from_static(b"abcd"))), too_large);
        assert_eq!(check(KeyRange::all()), Ok(()));
        let end = RangeEnd::Before(Bytes::from_static(b"abcd"));
        assert_eq!(check(KeyRange { start, end }), too_large);
    }
}
