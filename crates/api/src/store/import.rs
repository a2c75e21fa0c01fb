//! Importing the keys and leases of another cluster into an empty one.

use bytes::Bytes;
use mainstay_kv::{Import, ImportedLease, KeyValue};
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64, Decimal, encoding_of_remote};

/// A request to run one step of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(inline))]
#[serde(transparent)]
pub struct ImportRequest(#[serde(with = "ImportStep")] pub Import);

/// One step of an import: an object with one of these members.
// The encoding of `Import`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Import"))]
#[serde(remote = "Import", rename_all = "snake_case", deny_unknown_fields)]
enum ImportStep {
    Begin {
        #[serde(with = "As::<Decimal>")]
        source: u64,
    },
    Forget {
        #[serde(with = "As::<Vec<Base64>>")]
        keys: Vec<Bytes>,
    },
    Leases {
        #[serde(default, with = "As::<Vec<Decimal>>")]
        ended: Vec<u64>,
        #[serde(default, with = "As::<Vec<LeaseToImport>>")]
        granted: Vec<ImportedLease>,
    },
    Pairs {
        #[serde(with = "As::<Decimal>")]
        after_revision: u64,
        #[serde(with = "As::<Vec<PairToImport>>")]
        pairs: Vec<KeyValue>,
    },
    End {
        #[serde(with = "As::<Decimal>")]
        after_revision: u64,
        #[serde(with = "As::<Decimal>")]
        revision: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(remote = "ImportedLease", deny_unknown_fields)]
struct LeaseToImport {
    #[serde(with = "As::<Decimal>")]
    id: u64,
    ttl_ms: u64,
}

/// A key with its value and metadata.
// Unlike `Pair`, it refuses unknown fields, because it is part of a request.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ImportedPair"))]
#[serde(remote = "KeyValue", deny_unknown_fields)]
struct PairToImport {
    #[serde(with = "As::<Base64>")]
    key: Bytes,
    /// Null is read as empty.
    #[serde(default, with = "As::<Option<Base64>>")]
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

encoding_of_remote!(LeaseToImport for ImportedLease);
encoding_of_remote!(PairToImport for KeyValue);

/// The running import, if there is one, and the content of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImportState {
    /// The cluster id of the source.
    #[serde(with = "As::<Option<Decimal>>")]
    pub source: Option<u64>,
    /// The store's revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// Keys in the store.
    #[serde(with = "As::<Decimal>")]
    pub keys: u64,
    /// Leases in the store.
    #[serde(with = "As::<Decimal>")]
    pub leases: u64,
}

/// The content of the store after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImportProgress {
    /// The store's revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// Keys in the store.
    #[serde(with = "As::<Decimal>")]
    pub keys: u64,
    /// Leases in the store.
    #[serde(with = "As::<Decimal>")]
    pub leases: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_is_read_and_written_as_documented() {
        for text in [
            r#"{"begin":{"source":"7"}}"#,
            r#"{"forget":{"keys":["YQ=="]}}"#,
            r#"{"leases":{"ended":["5"],"granted":[{"id":"6","ttl_ms":10000}]}}"#,
            r#"{"pairs":{"after_revision":"9","pairs":[{"key":"YQ==","value":"MQ==","create_revision":"2","mod_revision":"10","version":"3","lease":"0"}]}}"#,
            r#"{"end":{"after_revision":"8","revision":"9"}}"#,
        ] {
            let request: ImportRequest = serde_json::from_str(text).expect("reads");
            assert_eq!(serde_json::to_string(&request).expect("writes"), text);
        }
    }
}
