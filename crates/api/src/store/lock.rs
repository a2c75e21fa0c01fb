//! The responses about locks, elections and semaphores.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64, Decimal};

/// A lock that the caller has acquired.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LockGranted {
    /// The fencing token: the revision that created the key. Later acquisitions have higher ones.
    #[serde(with = "As::<Decimal>")]
    pub token: u64,
    /// The caller's key.
    #[serde(with = "As::<Base64>")]
    pub key: Bytes,
    /// The lease with which the lock ends.
    #[serde(with = "As::<Decimal>")]
    pub lease: u64,
    /// For how many milliseconds the lock holds without a renewal. Count them from when the request
    /// was sent. It is 0 in a dry run.
    pub ttl_ms: u64,
    /// A revision at which the caller held the lock.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
}

/// A holder of a lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LockHolder {
    /// Its fencing token.
    #[serde(with = "As::<Decimal>")]
    pub token: u64,
    /// Its key.
    #[serde(with = "As::<Base64>")]
    pub key: Bytes,
    /// The value that it has published.
    #[serde(with = "As::<Base64>")]
    pub value: Bytes,
    /// Its lease.
    #[serde(with = "As::<Decimal>")]
    pub lease: u64,
    /// The user that has granted that lease, if that is recorded.
    #[serde(default)]
    pub user: Option<String>,
}

/// Who holds a lock, and how many wait for it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LockStatus {
    /// The name.
    #[serde(with = "As::<Base64>")]
    pub name: Bytes,
    /// The store's revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The most holders that the first one allows; 1 without a holder.
    pub limit: u32,
    /// The holders, the oldest first.
    pub holders: Vec<LockHolder>,
    /// The number of waiters.
    #[serde(with = "As::<Decimal>")]
    pub waiting: u64,
    /// A key without a lease below the name, which blocks all later requests.
    #[serde(with = "As::<Option<Base64>>")]
    pub blocked_by: Option<Bytes>,
}

/// The locks that have a holder or a waiter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LockList {
    /// The locks, by name.
    pub locks: Vec<LockStatus>,
    /// Whether some may be left out; a longer prefix shows them.
    pub more: bool,
}
