//! The name of a lock, and the keys that belong to its queue.
//!
//! The path `/v1/locks/jobs/` names the lock `jobs` in release 0.1.2, and the lock `jobs/` in 0.1.3.
//! To exclude the holders of both, such a request writes its key below `jobs//`, and waits for all
//! earlier keys with a lease below `jobs/`.

use bytes::Bytes;
use mainstay_kv::{KeyRange, lock_key};
use serde::Serialize;

/// The name of a lock.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LockName {
    bytes: Bytes,
    /// Whether it ends with a slash that its client may or may not mean as a part of the name.
    has_optional_slash: bool,
}

impl From<Bytes> for LockName {
    /// The name that consists of exactly these bytes, as in etcd.
    fn from(bytes: Bytes) -> Self {
        Self { bytes, has_optional_slash: false }
    }
}

impl LockName {
    /// A name from a URL path. If `bytes` is a longer name that ends with a slash, its queue also
    /// includes the keys of the name without that slash, because releases differ in which is meant.
    #[must_use]
    pub fn with_optional_slash(bytes: Bytes) -> Self {
        Self { has_optional_slash: matches!(bytes[..], [.., _, b'/']), bytes }
    }

    pub(crate) const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// A copy that does not keep the buffer of a request alive.
    pub(crate) fn detached(&self) -> Self {
        Self { bytes: Bytes::copy_from_slice(&self.bytes), ..*self }
    }

    /// The range of all keys that can be in this lock's queue.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange::prefix(lock_key::prefix(self.stem()))
    }

    /// Whether `key`, a key in [`Self::range`] that has no lease, blocks this lock. Only keys below
    /// the full name do, not those that are merely below the name without its optional slash.
    pub(crate) fn is_blocked_by(&self, key: &[u8]) -> bool {
        key.strip_prefix(&self.bytes[..]).is_some_and(|rest| rest.starts_with(b"/"))
    }

    /// The most holders that the owner of `key` allows, which a semaphore encodes in the key. The
    /// key of a nested lock (`a/b` within `a`) allows only one holder, whatever it encodes.
    pub(crate) fn limit_of(&self, key: &[u8]) -> u32 {
        let (name, limit) = lock_key::parse(key);
        let is_of_this_lock = matches!(name.strip_prefix(self.stem()), Some(b"" | b"/"));
        if is_of_this_lock { limit } else { 1 }
    }

    /// The name without its optional slash.
    fn stem(&self) -> &[u8] {
        &self.bytes[..self.bytes.len() - usize::from(self.has_optional_slash)]
    }
}
