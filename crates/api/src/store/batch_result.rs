//! The results of the operations of a batch.

use mainstay_kv_types::{KeyValue, TxnOutcome};
use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    problem::Problem,
    store::{keys::Pair, lease::LeaseGranted, txn_result::TxnResult},
};

/// The results of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "BatchDone"))]
pub struct BatchResponse {
    /// The number of results that are errors.
    pub failed: usize,
    /// One for each operation, in the order of the request.
    pub results: Vec<BatchResult>,
}

/// The result of one operation: an error, or a revision and the field that is named like the operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchResult {
    /// The position of the operation in the request, from 0.
    pub index: usize,
    /// The store's revision at the time of the operation.
    #[serde(default, with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The result of a get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub get: Option<BatchFound>,
    /// The result of a put.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub put: Option<BatchWritten>,
    /// The result of a deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete: Option<BatchDeleted>,
    /// The result of a transaction.
    #[serde(default, with = "As::<Option<TxnResult>>", skip_serializing_if = "Option::is_none")]
    pub txn: Option<TxnOutcome>,
    /// The result of a renewal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_alive: Option<LeaseGranted>,
    /// Why the operation failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Box<Problem>>,
    /// Whether this is the stored result of an earlier attempt.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeated: bool,
    /// Whether this is the result of a stale read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// How old the data of a stale read may be, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staleness_ms: Option<u64>,
}

/// The result of a get in a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchFound {
    /// Null if the key does not exist.
    #[serde(with = "As::<Option<Pair>>")]
    pub pair: Option<KeyValue>,
    /// Whether the value was left empty, because it is longer than value_bytes_max.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub value_omitted: bool,
}

/// The result of a put in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchWritten {
    /// Whether the key did not exist before.
    pub created: bool,
}

/// The result of a deletion in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BatchDeleted {
    /// How many keys were deleted.
    #[serde(with = "As::<Decimal>")]
    pub deleted: u64,
}
