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
