//! The limits that keep one client from taking what others need.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The replicated format from which the store has limits for roles, shares its leases, sessions and
/// idempotency keys among users, and bounds the keys that a transaction visits.
pub const LIMITS_FORMAT: u64 = 8;

/// The keys that the compares and reads of a transaction that writes may visit.
pub const TXN_VISITS_MAX: u64 = 50_000;

/// What an operator can limit for a role. The order is part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RoleLimit {
    /// Logical bytes: all versions of the keys that the role may write, and the leases and stored
    /// outcomes of its users.
    Space,
    /// Requests per second on each node.
    Requests,
    /// Bytes per second that are written and read through each node.
    Bytes,
    /// Open watches on each node.
    Watches,
    /// Leases that its users have granted.
    Leases,
}

/// The limits that are set for a role. All of its users share them.
pub type RoleLimits = std::collections::BTreeMap<RoleLimit, u64>;

impl RoleLimit {
    /// All of them.
    pub const ALL: [Self; 5] =
        [Self::Space, Self::Requests, Self::Bytes, Self::Watches, Self::Leases];

    /// The name in commands, errors and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Space => "space",
            Self::Requests => "requests",
            Self::Bytes => "bytes",
            Self::Watches => "watches",
            Self::Leases => "leases",
        }
    }
}

/// A part of the store that all users share. The order is part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedTable {
    /// Leases, by number.
    Leases,
    /// Sessions, by number.
    Sessions,
}

/// A user has reached a limit that the store enforces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitReached {
    /// The user; empty without authentication.
    pub user: String,
    /// The limit.
    pub limit: StoredLimit,
    /// How much is used.
    pub used: u64,
    /// How much may be used.
    pub max: u64,
}

/// A limit that the store enforces. The order is part of the stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredLimit {
    /// [`RoleLimit::Space`] of this role.
    RoleSpace(String),
    /// [`RoleLimit::Leases`] of this role.
    RoleLeases(String),
    /// The user's [share](share_of) of a table.
    Share(SharedTable),
}

impl StoredLimit {
    /// The name by which programs recognise it.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::RoleSpace(_) => "role_space",
            Self::RoleLeases(_) => "role_leases",
            Self::Share(SharedTable::Leases) => "leases",
            Self::Share(SharedTable::Sessions) => "sessions",
        }
    }
}

impl fmt::Display for LimitReached {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, limit, used, max } = self;
        let (reached, remedy) = match limit {
            StoredLimit::RoleSpace(role) => (
                format!(
                    "the role {role:?} uses {used} bytes for keys, their history, leases and \
                     idempotency keys, and its limit space is {max}"
                ),
                "some are deleted, compacted or expired, or the limit is raised",
            ),
            StoredLimit::RoleLeases(role) => (
                format!("the role {role:?} has {used} leases, and its limit leases is {max}"),
                "some have ended, or the limit is raised",
            ),
            StoredLimit::Share(_) => {
                let holder = if user.is_empty() {
                    "clients have".to_owned()
                } else {
                    format!("the user {user:?} has")
                };
                let table = limit.name();
                (
                    format!("{holder} {used} {table}, and the store has room for {max} of theirs"),
                    "some have ended",
                )
            }
        };
        write!(formatter, "{reached}; nothing was done: retry when {remedy}")
    }
}

/// How much of a resource of the size `max` one client may hold while all others hold `others`.
///
/// It is nine tenths of what they leave. So a client that is alone gets nearly everything, and
/// there is always something left for the next one.
#[must_use]
#[inline]
pub const fn share_of(max: u64, others: u64) -> u64 {
    let left = max.saturating_sub(others);
    left - left / 10
}

/// What root may hold of a resource of the size `max`, whatever the others hold.
#[must_use]
#[inline]
pub const fn reserve_of(max: u64) -> u64 {
    max.div_ceil(20)
}
