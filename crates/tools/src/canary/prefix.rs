//! The keys of the canary: the prefix, the id of a round in 16 hexadecimal digits, and a name.
//!
//! A history has the names alone.

use std::str::FromStr;

use bytes::Bytes;
use mainstay_client::{KeyValue, lock_key};

/// The beginning of every name.
pub(crate) const NAME_START: &str = "/";
/// The keys for which the clients of all nodes compete.
pub(crate) const SHARED_KEYS: [&str; 2] = ["/a", "/b"];
/// The key of the lease that is left to expire.
pub(crate) const EXPIRING_KEY: &str = "/expiring";
/// The last write of a round, which every watch has to reach.
pub(crate) const END_KEY: &str = "/end";

/// The lock and the semaphore with their limits, and the key that they guard. They do not begin
/// with [`NAME_START`], so the watches leave them out.
pub(crate) const LOCKS: [(&str, u32); 2] = [("-lock", 1), ("-semaphore", 2)];
pub(crate) const GUARDED_KEY: &str = "-guarded";

const ROUND_ID_DIGITS: usize = 16;
const PREFIX_BYTES_MAX: usize = 1_024;

/// The prefix of all keys of the canary; never empty.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub struct Prefix(String);

impl Prefix {
    pub(crate) fn bytes(&self) -> Bytes {
        Bytes::from(self.0.clone())
    }

    /// What precedes the names in this round.
    pub(crate) fn of_round(&self, id: u64) -> String {
        format!("{self}{id:0ROUND_ID_DIGITS$x}")
    }
}

impl FromStr for Prefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Err("the canary needs a prefix of its own, such as mainstay-canary/".to_owned());
        }
        if text.len() > PREFIX_BYTES_MAX {
            return Err(format!("it has at most {PREFIX_BYTES_MAX} bytes"));
        }
        Ok(Self(text.to_owned()))
    }
}

/// Whether a canary wrote the pair: this one, or another with the same or a longer prefix.
pub(crate) fn is_of_a_canary(pair: &KeyValue) -> bool {
    let mut names = SHARED_KEYS.into_iter().chain([EXPIRING_KEY, END_KEY, GUARDED_KEY]);
    let (lock, _limit) = lock_key::parse(&pair.key);
    let round = names.find_map(|name| pair.key.strip_suffix(name.as_bytes()));
    let round = round.or_else(|| LOCKS.iter().find_map(|it| lock.strip_suffix(it.0.as_bytes())));
    let id = round.and_then(<[u8]>::last_chunk::<ROUND_ID_DIGITS>);
    pair.lease != 0 && id.is_some_and(|id| id.iter().all(u8::is_ascii_hexdigit))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_own(key: String, lease: u64) -> bool {
        let (key, value) = (Bytes::from(key), Bytes::new());
        let pair = KeyValue { key, value, lease, create_revision: 2, mod_revision: 2, version: 1 };
        is_of_a_canary(&pair)
    }

    #[test]
    fn only_leased_keys_of_a_round_are_those_of_a_canary() {
        let prefix: Prefix = "c/".parse().expect("a prefix");
        assert!(is_own(prefix.of_round(7) + END_KEY, 1));
        assert!(is_own(format!("c/other/{:016x}/a", u64::MAX), 1));
        assert!(!is_own(prefix.of_round(7) + END_KEY, 0));
        assert!(!is_own(prefix.of_round(7) + "/lock", 1));
        assert!(!is_own("c/a".to_owned(), 1));
        assert!(!is_own("c/registry/services/a".to_owned(), 1));
    }

    #[test]
    fn an_empty_or_huge_prefix_is_refused() {
        for text in ["", " ", &"p".repeat(PREFIX_BYTES_MAX + 1)] {
            assert!(text.parse::<Prefix>().is_err(), "{text:?}");
        }
    }
}
