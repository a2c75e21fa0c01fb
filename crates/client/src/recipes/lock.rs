//! Locks and semaphores: holders in the order of their requests, each with a fencing token.
//!
//! A lock is held while its lease is alive, and a program cannot be sure of that by itself, because
//! it may have been paused. There are three levels of protection, from weak to strong: stop working
//! when [`Lock::lost`] returns; write to this cluster with [`Lock::put`] or a transaction with
//! [`Lock::is_kept`], which succeed only while the lock is held; and let an external store refuse
//! every [`Lock::fencing_token`] below the highest it has seen.

use std::time::Duration;

use bytes::Bytes;
use mainstay_kv_types::command::Compare;

use crate::{
    client::Client,
    error::CallError,
    kv::keys::PutRequest,
    recipes::wait_queue::{DEFAULT_TTL, QueueError, QueueRequest, WaitQueueEntry},
};

/// The parameters for acquiring a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockRequest {
    /// The name of the lock; its keys have the prefix `name/`.
    pub name: Bytes,
    /// How long the lock remains taken after its holder has died. A holder keeps the lock through an
    /// outage of half as long; choose 40 seconds to outlast a failover of sites.
    pub ttl: Duration,
    /// How long to wait for the lock; `None` for no limit.
    pub patience: Option<Duration>,
}

/// A lock that this program holds. Dropping it releases it in the background.
#[derive(Debug)]
pub struct Lock {
    entry: WaitQueueEntry,
}

impl LockRequest {
    /// A lock that expires 10 seconds after its holder has died, waited for without a limit.
    #[must_use]
    pub fn new(name: impl Into<Bytes>) -> Self {
        Self { name: name.into(), ttl: DEFAULT_TTL, patience: None }
    }
}

impl Client {
    /// Waits for the lock and acquires it; requests are served in order.
    ///
    /// # Errors
    /// [`QueueError::Taken`] after the time limit, [`QueueError::Lost`] if the lease was revoked
    /// while waiting or an outage outlasted
    /// [`watch_patience`](crate::ClientOptions::watch_patience), or the error of a request: the
    /// code `lock_blocked` for a key without a lease below the name, and `limit_differs` for a
    /// semaphore. After an error, the program neither holds the lock nor waits for it.
    pub async fn lock(&self, request: LockRequest) -> Result<Lock, QueueError> {
        self.semaphore(request, 1).await
    }

    /// As [`Client::lock`], for a lock that up to `limit` programs hold at a time; at most 1,000.
    ///
    /// # Errors
    /// As [`Client::lock`]; the code is `limit_differs` if the holders have another limit.
    pub async fn semaphore(&self, request: LockRequest, limit: u32) -> Result<Lock, QueueError> {
        self.semaphore_with_value(request, limit, Bytes::new()).await
    }

    /// As [`Client::semaphore`], with a `value` that tells operators who holds the lock or waits for
    /// it, such as the name of the host.
    ///
    /// # Errors
    /// As [`Client::semaphore`].
    pub async fn semaphore_with_value(
        &self,
        request: LockRequest,
        limit: u32,
        value: Bytes,
    ) -> Result<Lock, QueueError> {
        let LockRequest { name, ttl, patience } = request;
        let request = QueueRequest { name, limit, value, ttl, patience };
        Ok(Lock { entry: WaitQueueEntry::acquire(self, &request).await? })
    }
}

impl Lock {
    /// The fencing token, which increases with every holder: the revision that created the lock's
    /// key.
    #[must_use]
    pub const fn fencing_token(&self) -> u64 {
        self.entry.token()
    }

    /// The key of this holder.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        self.entry.key()
    }

    /// The lease of the lock; keys attached to it are deleted when the lock ends.
    #[must_use]
    pub fn lease(&self) -> u64 {
        self.entry.lease().id()
    }

    /// Whether the lock is certainly still held.
    #[must_use]
    pub fn is_sure(&self) -> bool {
        self.entry.is_sure()
    }

    /// Returns when another program may hold the lock, because its key was deleted or its lease
    /// may have ended; stop working then.
    pub async fn lost(&self) {
        self.entry.lost().await;
    }

    /// A compare for transactions that holds only while the lock is held.
    #[must_use]
    pub fn is_kept(&self) -> Compare {
        self.entry.is_kept()
    }

    /// Writes a key if the lock is still held; returns the revision of the write.
    ///
    /// # Errors
    /// [`QueueError::Lost`] if the lock has ended; nothing was written then. Otherwise as
    /// [`Client::put`].
    pub async fn put(&self, request: PutRequest) -> Result<u64, QueueError> {
        self.entry.put(request).await
    }

    /// Releases the lock, so that the next waiting program gets it.
    ///
    /// # Errors
    /// [`CallError`]; the lock then ends with its lease.
    pub async fn release(self) -> Result<(), CallError> {
        self.entry.leave().await
    }
}
