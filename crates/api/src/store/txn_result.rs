//! The results of transactions.

use mainstay_kv_types::{
    DeleteOutcome, KeyValue, OperationOutcome, PutOutcome, RangeOutcome, TxnOutcome,
};
use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal, encoding_of_remote},
    store::keys::Pair,
};

/// Which list of operations ran, and their results.
// The encoding of `TxnOutcome`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TxnResult"))]
#[serde(remote = "TxnOutcome")]
pub struct TxnResult {
    /// Whether all compares held, so that the list `success` ran.
    succeeded: bool,
    #[serde(default, with = "As::<Vec<OperationResult>>")]
    operations: Vec<OperationOutcome>,
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "TxnDone"))]
pub struct TxnResponse {
    /// The store's revision after the transaction.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// Which branch ran, and the results of its operations.
    #[serde(flatten, with = "TxnResult")]
    pub outcome: TxnOutcome,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OperationDone"))]
#[serde(remote = "OperationOutcome", rename_all = "snake_case")]
enum OperationResult {
    Range(#[serde(with = "RangeResult")] RangeOutcome),
    Put(#[serde(with = "PutResult")] PutOutcome),
    #[serde(rename = "delete")]
    Deleted(#[serde(with = "DeleteResult")] DeleteOutcome),
    Txn(#[serde(with = "TxnResult")] TxnOutcome),
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "PutResult"))]
#[serde(remote = "PutOutcome")]
struct PutResult {
    created: bool,
    #[serde(default, with = "As::<Option<Box<Pair>>>")]
    previous: Option<Box<KeyValue>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "DeleteResult"))]
#[serde(remote = "DeleteOutcome")]
struct DeleteResult {
    #[serde(with = "As::<Decimal>")]
    deleted: u64,
    #[serde(default, with = "As::<Vec<Pair>>")]
    previous: Vec<KeyValue>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RangeResult"))]
#[serde(remote = "RangeOutcome")]
struct RangeResult {
    #[serde(default, with = "As::<Vec<Pair>>")]
    pairs: Vec<KeyValue>,
    /// Whether the limit left out pairs.
    more: bool,
    /// The number of keys in the range, regardless of the limit.
    #[serde(with = "As::<Decimal>")]
    count: u64,
}

encoding_of_remote!(TxnResult for TxnOutcome);
encoding_of_remote!(OperationResult for OperationOutcome);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_result_is_read_and_written_as_documented() {
        let text = r#"{"succeeded":true,"operations":[{"put":{"created":false,"previous":null}},{"put":{"created":false,"previous":{"key":"YQ==","value":"MQ==","create_revision":"2","mod_revision":"3","version":"2","lease":"0"}}},{"delete":{"deleted":"1","previous":[]}},{"range":{"pairs":[],"more":false,"count":"0"}},{"txn":{"succeeded":true,"operations":[]}}]}"#;
        let mut reader = serde_json::Deserializer::from_str(text);
        let outcome = TxnResult::deserialize(&mut reader).expect("reads");
        assert!(outcome.succeeded);
        assert_eq!(outcome.operations.len(), 5);
        let mut written = Vec::new();
        TxnResult::serialize(&outcome, &mut serde_json::Serializer::new(&mut written))
            .expect("writes");
        assert_eq!(String::from_utf8(written).expect("is text"), text);
    }
}
