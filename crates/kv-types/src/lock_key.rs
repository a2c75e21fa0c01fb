//! The names of the keys in the queue of a lock, an election or a semaphore.
//!
//! A key is `NAME/LEASE`, with the lease in hexadecimal, as in etcd's recipes. That of a semaphore
//! is `NAME/limit=N/LEASE`, so its limit comes and goes with it.

use bytes::Bytes;

/// The most holders of a semaphore.
pub const LIMIT_MAX: u32 = 1_000;

/// What all keys in the queue `name` begin with.
#[must_use]
pub fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The key of `lease` in the queue `name`, for a caller that allows `limit` holders.
#[must_use]
pub fn of(name: &[u8], limit: u32, lease: u64) -> Bytes {
    let rest = if limit > 1 { format!("/limit={limit}/{lease:x}") } else { format!("/{lease:x}") };
    [name, rest.as_bytes()].concat().into()
}

/// The name and the limit in the key of a lock.
#[must_use]
pub fn parse(key: &[u8]) -> (&[u8], u32) {
    let (queue, _lease) = split_last(key);
    let (name, last) = split_last(queue);
    let limit = last.strip_prefix(b"limit=").and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    limit.filter(|limit| (2..=LIMIT_MAX).contains(limit)).map_or((queue, 1), |limit| (name, limit))
}

/// What precedes and what follows the last slash; both are empty without one.
fn split_last(key: &[u8]) -> (&[u8], &[u8]) {
    let slash = key.iter().rposition(|byte| *byte == b'/');
    slash.map_or((&[], &[]), |slash| (&key[..slash], &key[slash + 1..]))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_key_of_a_lock_is_that_of_etcd() {
        assert_eq!(of(b"jobs", 1, 171), "jobs/ab");
        assert_eq!(of(b"jobs", 3, 171), "jobs/limit=3/ab");
        assert_eq!(parse(b"jobs/limit=0/ab"), (&b"jobs/limit=0"[..], 1));
    }

    proptest! {
        #[test]
        fn a_key_gives_back_its_name_and_limit(name in "[a/=]{0,8}", limit in 1..=LIMIT_MAX, lease: u64) {
            let key = of(name.as_bytes(), limit, lease);
            prop_assert!(key.starts_with(&prefix(name.as_bytes())));
            prop_assert_eq!(parse(&key), (name.as_bytes(), limit));
        }

        #[test]
        fn any_key_begins_with_its_name(key: Vec<u8>) {
            prop_assert!(key.starts_with(parse(&key).0));
        }
    }
}
