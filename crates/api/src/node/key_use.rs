//! Who wrote and who watches a key, as far as one node knows.

use mainstay_kv_types::KeyRange;
use serde::{Deserialize, Serialize};

use crate::{
    auth::Keys,
    encoding::{As, Decimal},
};

/// Who wrote and who watches a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyUse {
    /// The authors of the key's versions that the node remembers, newest first.
    pub authors: Vec<KeyAuthor>,
    /// The oldest watches on the node that include the key.
    pub watchers: Vec<KeyWatcher>,
    /// The number of all such watches.
    pub watcher_count: u64,
}

/// The origin of a version of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeyAuthor {
    /// The revision that wrote it.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The user; empty without authentication.
    pub user: String,
    /// The second in which it was written, in milliseconds since 1970.
    pub at_ms: u64,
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
