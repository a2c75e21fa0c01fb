//! Writing, deleting, listing and compacting keys.

use bytes::Bytes;
use mainstay_kv_types::KeyValue;
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64, Decimal, encoding_of_remote};

/// The required consistency of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(extend("type" = "string", "enum" = ["linearizable", "stale"]), transform = without_variants))]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The result includes every write that was acknowledged before the request.
    #[default]
    Linearizable,
    /// The result comes from the responding node's store; the response states how old it may be.
    Stale,
}

/// Generators of clients need a plain list of words, not a schema for each.
#[cfg(feature = "schema")]
fn without_variants(schema: &mut schemars::Schema) {
    schema.remove("oneOf");
}

/// The result of a put.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Put"))]
pub struct Written {
    /// The revision of the write.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// Whether the key did not exist before.
    pub created: bool,
}

/// The result of a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Deleted {
    /// How many keys were deleted.
    #[serde(with = "As::<Decimal>")]
    pub deleted: u64,
    /// The store's revision after the delete.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
}

/// A page of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Page {
    /// The revision of all pages.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The number of keys with the prefix at that revision.
    #[serde(with = "As::<Decimal>")]
    pub count: u64,
    /// The pairs of this page, in key order.
    #[serde(default, with = "As::<Vec<Pair>>")]
    pub pairs: Vec<KeyValue>,
    /// The cursor for the next page; `None` after the last.
    pub cursor: Option<String>,
}

/// The result of a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Compacted {
    /// The store's revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The lowest readable revision.
    #[serde(with = "As::<Decimal>")]
    pub compact_revision: u64,
}

/// A request to compact the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CompactRequest {
    /// Revisions below this one become unreadable.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
}

/// The result of putting keys back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KeysRestored {
    /// Keys that were missing or had another value.
    #[serde(with = "As::<Decimal>")]
    pub to_write: u64,
    /// Keys that did not exist then.
    #[serde(with = "As::<Decimal>")]
    pub to_delete: u64,
    /// Keys that were as then.
    #[serde(with = "As::<Decimal>")]
    pub unchanged: u64,
    /// Keys that were left alone, because they had or have a lease.
    #[serde(with = "As::<Decimal>")]
    pub leased: u64,
    /// Keys that were written or deleted.
    #[serde(with = "As::<Decimal>")]
    pub done: u64,
    /// Keys that were left alone, because others wrote them meanwhile.
    #[serde(with = "As::<Vec<Base64>>")]
    pub skipped: Vec<Bytes>,
}

/// A key with its value and metadata.
// The encoding of `KeyValue`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Pair"))]
#[serde(remote = "KeyValue")]
pub struct Pair {
    #[serde(with = "As::<Base64>")]
    key: Bytes,
    /// Empty if only keys were requested.
    #[serde(default, with = "As::<Base64>")]
    value: Bytes,
    #[serde(with = "As::<Decimal>")]
    create_revision: u64,
    #[serde(with = "As::<Decimal>")]
    mod_revision: u64,
    #[serde(with = "As::<Decimal>")]
    version: u64,
    #[serde(default, with = "As::<Decimal>")]
    lease: u64,
}

encoding_of_remote!(Pair for KeyValue);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_written_as_documented() {
        let text = r#"{"key":"YQ==","value":"MQ==","create_revision":"2","mod_revision":"7","version":"3","lease":"18446744073709551615"}"#;
        let mut reader = serde_json::Deserializer::from_str(text);
        let pair = Pair::deserialize(&mut reader).expect("reads");
        assert_eq!((&pair.key[..], &pair.value[..], pair.lease), (&b"a"[..], &b"1"[..], u64::MAX));
        let written = Pair::serialize(&pair, serde_json::value::Serializer).expect("writes");
        assert_eq!(written, serde_json::from_str::<serde_json::Value>(text).expect("is JSON"));
    }
}
