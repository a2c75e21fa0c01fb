//! The results of granting and renewing leases, and of opening sessions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64, Decimal};

/// The result of granting or renewing a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeaseGranted {
    /// The lease.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// Its time to live in milliseconds.
    pub ttl_ms: u64,
}

/// The state of a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lease {
    /// The lease.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
    /// Its full time to live in milliseconds.
    pub ttl_ms: u64,
    /// The remaining time on the replicated clock, in milliseconds.
    pub remaining_ms: u64,
    /// The user that has granted it, if that is recorded.
    #[serde(default)]
    pub user: Option<String>,
    /// The attached keys.
    #[serde(with = "As::<Vec<Base64>>")]
    pub keys: Vec<Bytes>,
}

/// A request to grant a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GrantRequest {
    /// Its time to live in milliseconds; one below the minimum is raised to it.
    pub ttl_ms: u64,
    /// Its id; 0 for a generated one.
    #[serde(default, with = "As::<Decimal>")]
    pub id: u64,
}

/// The ids of all leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Leases {
    /// The store's revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The ids.
    #[serde(with = "As::<Vec<Decimal>>")]
    pub leases: Vec<u64>,
    /// The value of `from` for the next page, if `limit` has left leases out.
    #[serde(default, with = "As::<Option<Decimal>>")]
    pub next: Option<u64>,
}

/// The result of revoking the leases of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LeasesRevoked {
    /// How many were revoked.
    pub revoked: u64,
    /// Whether the time of the request has run out first; repeat it then.
    pub more: bool,
}

/// A response with the store's revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}AtRevision"))]
pub struct AtRevision<T> {
    /// The response.
    #[serde(flatten)]
    pub answer: T,
    /// The store's revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
}

/// A new session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SessionOpened {
    /// The session.
    #[serde(with = "As::<Decimal>")]
    pub session: u64,
    /// The time without a write after which it ends, in milliseconds.
    pub ttl_ms: u64,
}
