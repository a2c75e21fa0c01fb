//! Who uses what: space by prefix, load by client, and the limits of roles.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64};

/// The space of the store and the load of its clients. A user other than root gets only the keys
/// that it may read, its own row and its own roles. Sizes are logical bytes, as the quota counts
/// them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Usage {
    /// The parts of the space: prefixes and keys by size, and then the others.
    pub space: Vec<SpaceUsage>,
    /// Their sum. For root and without a prefix, it is what the quota counts.
    pub total_bytes: u64,
    /// The quota.
    pub quota_bytes: u64,
    /// The busiest clients, summed over the members.
    pub clients: Vec<ClientUsage>,
    /// The roles that have limits.
    pub roles: Vec<RoleUsage>,
    /// The members whose clients are missing, by name, with the reason.
    pub errors: BTreeMap<String, String>,
}

/// What a part of the space is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum SpaceKind {
    /// The keys with one prefix, or one key.
    #[default]
    Prefix,
    /// The prefixes that are not listed.
    OtherKeys,
    /// Leases.
    Leases,
    /// Idempotency keys and sessions, with their stored outcomes.
    Retries,
    /// Users and roles.
    Users,
}

/// One part of the space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SpaceUsage {
    /// What it is.
    pub kind: SpaceKind,
    /// The prefix up to its next slash, or the whole key if it has none; empty for the other kinds.
    #[serde(with = "As::<Base64>")]
    pub prefix: Bytes,
    /// The number of keys, leases, or idempotency keys and sessions, if it is known.
    pub count: Option<u64>,
    /// The bytes of what exists now.
    pub live_bytes: u64,
    /// The bytes of older versions and deletions, which a compaction frees.
    pub history_bytes: u64,
    /// Keys written or deleted per second, over the last ten seconds.
    pub writes_per_second: u64,
    /// The user that has written last, if the node remembers it and root asks.
    pub last_writer: Option<String>,
}

/// The load of one client. Rates cover the last ten seconds, and are rounded up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClientUsage {
    /// The user; empty for a client without one.
    pub user: String,
    /// The addresses from which it has connected last.
    pub addresses: Vec<String>,
    /// The longest prefix that most of its recent requests share; empty if there is none.
    #[serde(with = "As::<Base64>")]
    pub prefix: Bytes,
    /// Writes and renewals of leases.
    pub writes_per_second: u64,
    /// Reads and new watches.
    pub reads_per_second: u64,
    /// Bytes from the client.
    pub received_bytes_per_second: u64,
    /// Bytes to the client.
    pub sent_bytes_per_second: u64,
    /// Requests that a limit or a missing permission has stopped.
    pub refusals_per_second: u64,
    /// Open connections.
    pub connections: u64,
    /// Open watches.
    pub watches: u64,
    /// The memory of responses that it has not received yet.
    pub response_bytes: u64,
    /// The leases that the user has granted.
    pub leases: u64,
    /// The space of the user's idempotency keys and sessions.
    pub retry_bytes: u64,
    /// An estimate of all that in requests per second, by which clients are ranked.
    pub weight: u64,
}

/// The load of the clients of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeUsage {
    /// The busiest ones, without what they hold in the store.
    pub clients: Vec<ClientUsage>,
}

/// One limit of a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RoleUsage {
    /// The role.
    pub role: String,
    /// `space`, `requests`, `bytes`, `watches` or `leases`.
    pub limit: String,
    /// Its value: bytes, requests or bytes per second, or a number.
    pub max: u64,
    /// What is used of `space` or `leases`. The other limits count on each node.
    pub used: Option<u64>,
}
