//! What clients were told about locks. Times are in microseconds.

use bytes::Bytes;

/// A period in which a client counted on holding a lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LockHold {
    /// The name of the lock.
    pub name: Bytes,
    /// The most holders that the client allowed.
    pub limit: u32,
    /// The client.
    pub client: u32,
    /// Its key.
    pub key: Bytes,
    /// Its fencing token, if it has learnt it.
    pub token: Option<u64>,
    /// When it first asked for the lock.
    pub asked_us: u64,
    /// When it was told that it has the lock.
    pub from_us: u64,
    /// When it began to release the lock, was told that it has lost it, or its lease may have ended.
    pub until_us: u64,
    /// The revisions of its acknowledged writes that the lock guarded, also after `until_us`.
    pub guarded_writes: Vec<u64>,
    /// When a guarded write was refused because the client did not hold the lock.
    pub denied_us: Option<u64>,
}

/// A definite response about an acquisition with an idempotency key, whether its client read it or
/// not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyedLockResponse {
    /// The name of the lock.
    pub name: Bytes,
    /// The idempotency key.
    pub idempotency_key: String,
    /// When the first request with this key was made.
    pub asked_us: u64,
    /// When this request was sent.
    pub sent_us: u64,
    /// When the response arrived.
    pub received_us: u64,
    /// What it said.
    pub outcome: KeyedLockOutcome,
}

/// What a [`KeyedLockResponse`] said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyedLockOutcome {
    /// The lock is held with this token.
    Granted(u64),
    /// The acquisition has left the queue without the lock.
    Refused,
    /// It is over, for example by its release.
    Ended,
}

/// A lock that went to a request after its client had gone, which has no way to learn its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AbandonedLock {
    /// The name of the lock.
    pub name: Bytes,
    /// The client.
    pub client: u32,
    /// When the request was made.
    pub asked_us: u64,
    /// When its node knew that the client had gone, and the request did not hold yet.
    pub abandoned_us: u64,
    /// When it was seen to hold.
    pub seen_us: u64,
    /// The time that its lease had left then.
    pub remaining_ms: u64,
}

/// An attempt to delete the key of a holder or a waiter, or to revoke its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockRemoval {
    /// The key.
    pub key: Bytes,
    /// When it began. It may take effect at any later time, also on a later key of that name.
    pub began_us: u64,
    /// When the key was certainly gone, and the token that it had; `None` if that is not known.
    pub done: Option<(u64, u64)>,
}
