//! Who wrote and who watches a key, as far as one node knows.

use bytes::Bytes;
use mainstay_kv_types::KeyRange;
use serde::{Deserialize, Serialize};

use crate::{
    auth::Keys,
    encoding::{As, Base64, Decimal},
};

/// Who wrote and who watches a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyUse {
    /// The latest changes that are not compacted, newest first.
    pub authors: Vec<KeyAuthor>,
    /// The oldest watches on the node that include the key.
    pub watchers: Vec<KeyWatcher>,
    /// The number of all such watches.
    pub watcher_count: u64,
}

/// A revision that has changed the key, or keys with the prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyAuthor {
    /// The revision that wrote it.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The user; empty without authentication, and `mainstay:system` if a lease has ended.
    pub user: String,
    /// The second in which it was written, in milliseconds since 1970. It is 0, and the user is
    /// empty, if the node does not remember them.
    pub at_ms: u64,
    /// The first of the keys that it has changed.
    #[serde(default, with = "As::<Base64>")]
    pub key: Bytes,
    /// How many of them it has written.
    #[serde(default)]
    pub written: u64,
    /// How many of them it has deleted.
    #[serde(default)]
    pub deleted: u64,
}

/// The client of an open watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyWatcher {
    /// The user; empty without authentication.
    pub user: String,
    /// The address of the client.
    pub client: String,
    /// The watched keys.
    #[serde(with = "As::<Keys>")]
    pub keys: KeyRange,
}
