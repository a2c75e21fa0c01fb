//! Restoring keys to an earlier state.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64, Decimal};

/// A request to put keys back as they were at a revision or a time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "RestoreKeysRequest"))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyRestoreRequest {
    /// What the keys start with, in base64; an empty prefix stands for all keys, and needs `force`.
    #[serde(with = "As::<Vec<Base64>>")]
    pub prefixes: Vec<Bytes>,
    /// The same as plain text.
    pub prefixes_text: Vec<String>,
    /// Keys that start with one of these stay as they are; in base64.
    #[serde(with = "As::<Vec<Base64>>")]
    pub exclude: Vec<Bytes>,
    /// The same as plain text.
    pub exclude_text: Vec<String>,
    /// The revision to go back to.
    #[serde(with = "As::<Option<Decimal>>")]
    pub revision: Option<u64>,
    /// In place of a revision: a time with its zone, such as `2026-12-19T17:30:00Z`, or a duration
    /// such as `10m ago`. Only `/v1/backup/restore-keys` takes it.
    pub time: Option<String>,
    /// The `compared_revision` of a dry run. Keys that were changed after it are left alone, so no
    /// change is made that the dry run did not show.
    #[serde(with = "As::<Option<Decimal>>")]
    pub compared_revision: Option<u64>,
}

/// What a job that restores keys has found and done so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct KeyRestoreResult {
    /// The revision that the keys go back to.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// The revision of the cluster when the comparison began.
    #[serde(with = "As::<Decimal>")]
    pub compared_revision: u64,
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
    #[serde(with = "As::<Decimal>")]
    pub overtaken: u64,
    /// The first 1,000 of those.
    #[serde(with = "As::<Vec<Base64>>")]
    pub skipped: Vec<Bytes>,
    /// The first 20 keys to write or delete.
    pub changes: Vec<KeyChange>,
}

/// A key that a restore changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct KeyChange {
    /// The key.
    #[serde(with = "As::<Base64>")]
    pub key: Bytes,
    /// Whether it is deleted; otherwise it is written.
    pub deletes: bool,
}
