//! The name of a lock, and the keys that belong to its queue.

use bytes::Bytes;
use mainstay_kv::{KeyRange, lock_key};
use serde::{Serialize, Serializer};

/// The name of a lock: any bytes, as in etcd.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockName(Bytes);

impl From<Bytes> for LockName {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

/// The name followed by a zero byte. The idempotency keys in the store are derived from this form,
/// so with any other, a node would not recognise the retry of a request that 0.1.4 has served.
impl Serialize for LockName {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (&self.0, 0_u8).serialize(to)
    }
}

impl LockName {
    pub(crate) const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// A copy that does not keep the buffer of a request alive.
    pub(crate) fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    /// The range of the keys in this lock's queue.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(lock_key::prefix(&self.0))
    }

    /// The most holders that the owner of `key` allows, which a semaphore encodes in the key. The
    /// key of a nested lock (`a/b` within `a`) allows only one holder, whatever it encodes.
    pub(crate) fn limit_of(&self, key: &[u8]) -> u32 {
        let (name, limit) = lock_key::parse(key);
        if self.0 == name { limit } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_from_which_idempotency_keys_are_derived_do_not_change() {
        let bytes = mainstay_codec::encode(&LockName::from(Bytes::from("jobs"))).expect("encodes");
        assert_eq!(bytes[..], *b"\x04jobs\x00");
    }
}
