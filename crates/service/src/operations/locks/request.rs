//! What the callers of locks ask for, and what they get.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use mainstay_kv::{KeyRange, KeyValue, Refusal, lock_key};
use serde::{Serialize, Serializer};

use crate::error::ServiceError;

/// The most keys below the name of a lock.
pub(crate) const KEYS_MAX: u64 = 100_000;

/// A request for a lock. A request with the same name, limit and lease as an earlier one is a
/// retry, and keeps the earlier one's position in the queue.
#[derive(Debug, Clone)]
pub struct LockRequest {
    /// The name.
    pub name: LockName,
    /// The most holders that the caller allows, itself included.
    pub limit: u32,
    /// The value that others read while the caller holds the lock. With `None`, a new key is empty
    /// and an existing key keeps its value.
    pub value: Option<Bytes>,
    /// The lease with which the lock ends.
    pub lease: LockLease,
    /// How long the call waits for other holders. `None` means etcd's semantics: the call waits for
    /// ever, even behind a key without a lease, and leaves the queue if its caller disconnects.
    pub wait: Option<Duration>,
}

/// The lease with which a lock ends.
#[derive(Debug, Clone, Copy, Serialize)]
pub enum LockLease {
    /// An existing lease, which the caller renews.
    Given(u64),
    /// A lease that this node grants, and renews until the call returns.
    New {
        /// Its time to live.
        ttl_ms: u64,
    },
}

/// A lock that the caller held at some moment of its call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockGrant {
    /// The caller's key.
    pub key: Bytes,
    /// The revision that created the key.
    pub token: u64,
    /// The lease of the key.
    pub lease: u64,
    /// How long the lease lives without a renewal, from some moment of the call. It is 0 if a call
    /// without a [`LockRequest::wait`] has not read that.
    pub ttl_ms: u64,
    /// Whether an earlier call with the same idempotency key has joined the queue.
    pub is_repeated: bool,
    /// The revision of the call's first write.
    pub joined_revision: u64,
    /// A revision at which the caller held.
    pub revision: u64,
}

/// The release of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockRelease {
    /// The revision that deleted the holder's key.
    pub revision: u64,
    /// Whether an earlier request with the same idempotency key has done that.
    pub is_repeated: bool,
}

/// The acquisition that has to hold for a write to take effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockGuard {
    /// The name of the lock.
    pub name: LockName,
    /// The token of the acquisition.
    pub token: u64,
}

/// What a read of a lock waits for; by default nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct LockWait {
    /// Wait until the queue has changed after this revision; 0 for no such wait.
    pub after: u64,
    /// Wait until this token holds the lock. The read fails if it never can.
    pub token: Option<u64>,
    /// Makes the read fail if `token` waits for holders with another limit than this.
    pub limit: Option<u32>,
    /// The longest wait.
    pub timeout: Duration,
}

/// Who holds a lock, and how many wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockState {
    /// The name.
    pub name: Bytes,
    /// The store's revision.
    pub revision: u64,
    /// The limit of the first holder; 1 without one.
    pub limit: u32,
    /// The keys of the holders, the oldest first.
    pub holders: Vec<KeyValue>,
    /// The users that have granted the leases of the holders, by lease, as far as they are
    /// recorded.
    pub users: BTreeMap<u64, String>,
    /// The number of keys with a lease that do not hold.
    pub waiting: u64,
    /// The oldest key without a lease below the name. It never expires, so no later key gets the
    /// lock.
    pub plain_key: Option<Bytes>,
}

/// Why an operation on a lock failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// An error that any request can have.
    #[error(transparent)]
    Service(#[from] ServiceError),
    /// The caller has joined the queue, and this node cannot go on.
    #[error(
        "the caller may be in the queue of the lock: repeat the request, at any node, or let its \
         lease end. Its last step failed: {0}"
    )]
    /// The caller has joined the queue, but this node cannot continue. A retry finds the position.
    Interrupted(ServiceError),
    /// This node cannot go on, and no repetition can find the caller's place.
    #[error(
        "the request did not get the lock, and its place in the queue {}: ask again, at any node. \
         Its last step failed: {cause}",
        if *has_left { "has ended" } else { "ends by itself" }
    )]
    /// This node cannot continue, and no retry can find the caller's position in the queue.
    Abandoned {
        /// Why the wait has ended.
        cause: ServiceError,
        /// Whether the place is known to be gone.
        has_left: bool,
    },
    /// The wait is over, and a later copy of the request decides about the caller's place.
    #[error(
        "another copy of this request has taken over its place in the queue, and may get the lock: \
         repeat the request, or let its lease end"
    )]
    Superseded,
    /// A retry of an acquisition that is over.
    #[error(
        "this is a retry of an acquisition that is over: the lock was released, or its key or lease \
         is gone. Nothing was done; to ask for the lock again, use a new idempotency key"
    )]
    AcquisitionEnded,
    /// A transaction that is too large or too deep together with its guard.
    #[error("{0}. The guard of the lock counts as one level of nesting; nothing was done")]
    GuardExceeds(Refusal),
    /// Others held for as long as the caller would wait.
    #[error("others hold the lock; this request has no place in its queue")]
    Held(Box<LockState>),
    /// A key without a lease is ahead.
    #[error(
        "the key \"{}\" has no lease, so it would block the lock for ever: delete it, or choose a \
         name below which there are no other keys",
        .key.escape_ascii()
    )]
    Blocked {
        /// That key.
        key: Bytes,
    },
    /// The holders allow another number of holders than the caller.
    #[error(
        "the holders of the lock have the limit {limit}, not {wanted}: use theirs, or wait until \
         the lock is free"
    )]
    LimitDiffers {
        /// That of the caller.
        wanted: u32,
        /// That of the holders.
        limit: u32,
    },
    /// The lease of the caller has ended.
    #[error("the lease {id} has ended or never existed, so it has no place in the lock's queue")]
    LeaseEnded {
        /// The lease.
        id: u64,
    },
    /// The key of the caller is gone.
    #[error(
        "the token {token} is not in the lock's queue: its key was deleted, or its lease ended"
    )]
    Lost {
        /// Its token.
        token: u64,
    },
    /// A release or a guarded write with a token that does not hold.
    #[error("the token {token} does not hold the lock; nothing was done")]
    NotHeld {
        /// The token.
        token: u64,
    },
    /// The name is the prefix of too many keys.
    #[error("there are more than {KEYS_MAX} keys below the name of the lock; choose another name")]
    TooManyKeys,
}

/// The name of a lock: any bytes, as in etcd.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::From)]
pub struct LockName(Bytes);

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
