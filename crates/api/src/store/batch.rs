//! A batch: many independent operations in one request.

use std::fmt;

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{IgnoredAny, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{
    encoding::{As, Base64, Decimal, KeyBase64, SentKey, is_zero},
    store::keys::Consistency,
};

/// The most operations in a batch.
pub const BATCH_OPERATIONS_MAX: usize = 1_000;

/// The longest idempotency key, in a header or in a batch.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;

/// Operations that run concurrently, each as if it were a request of its own.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Batch"))]
#[serde(deny_unknown_fields)]
pub struct BatchRequest {
    /// The operations.
    #[serde(deserialize_with = "until_too_many")]
    #[cfg_attr(feature = "schema", schemars(length(max = BATCH_OPERATIONS_MAX)))]
    pub operations: Vec<BatchOperation>,
}

/// Exactly one of get, put, delete, txn and keep_alive, with what its own request has in headers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BatchOperation {
    /// Reads a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub get: Option<Box<BatchGet>>,
    /// Writes a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put: Option<Box<BatchPut>>,
    /// Deletes a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete: Option<Box<BatchDelete>>,
    /// Runs a transaction.
    // It stays text until its lists are counted, so that a large one fails alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<crate::TxnForm>"))]
    pub txn: Option<Box<RawValue>>,
    /// Renews a lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_alive: Option<BatchKeepAlive>,
    /// The required consistency of a get, or of a transaction that only reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// The lock that must be held for a write, as in the header Mainstay-If-Lock.
    #[serde(deserialize_with = "text_not_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub if_lock: Option<String>,
    /// A retried write with the same key takes effect once; 1 to 64 bytes.
    #[serde(deserialize_with = "text_not_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub idempotency_key: Option<String>,
    /// The session of a numbered write.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// The number of the write in its session.
    #[serde(deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub session_number: Option<u64>,
    /// The lowest number whose outcome is still awaited; by default the lowest of this session in the
    /// batch.
    #[serde(deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub session_lowest_awaited: Option<u64>,
    /// How long the node works on it, if that is less than for the whole batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// A read of one key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BatchGet {
    /// The key in base64.
    #[serde(with = "As::<Option<KeyBase64>>", skip_serializing_if = "Option::is_none")]
    pub key: Option<SentKey>,
    /// The key as plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// The revision to read; 0 for the present one.
    #[serde(with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// A longer value is left out of the result, so that it does not delay the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_bytes_max: Option<usize>,
}

/// A write of one key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BatchPut {
    /// The key in base64.
    #[serde(with = "As::<Option<KeyBase64>>", skip_serializing_if = "Option::is_none")]
    pub key: Option<SentKey>,
    /// The key as plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// The value in base64.
    #[serde(with = "As::<Option<Base64>>", skip_serializing_if = "Option::is_none")]
    pub value: Option<Bytes>,
    /// The value as plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_text: Option<String>,
    /// The lease to attach; 0 for none.
    #[serde(with = "As::<Decimal>", skip_serializing_if = "is_zero")]
    pub lease: u64,
    /// Writes only if the key has this mod revision; 0 stands for a key that does not exist.
    #[serde(deserialize_with = "not_null", serialize_with = "As::<Option<Decimal>>::serialize")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Decimal"))]
    pub if_mod_revision: Option<u64>,
    /// Writes only if the key does not exist.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub if_absent: bool,
}

/// A deletion of one key.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BatchDelete {
    /// The key in base64.
    #[serde(with = "As::<Option<KeyBase64>>", skip_serializing_if = "Option::is_none")]
    pub key: Option<SentKey>,
    /// The key as plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_text: Option<String>,
    /// Deletes only if the key has this mod revision.
    #[serde(deserialize_with = "not_null", serialize_with = "As::<Option<Decimal>>::serialize")]
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Decimal"))]
    pub if_mod_revision: Option<u64>,
}

/// A renewal of a lease.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchKeepAlive {
    /// The lease.
    #[serde(with = "As::<Decimal>")]
    pub id: u64,
}

/// Reads a field that guards a write. An unset variable gives null, which must not remove the guard.
fn not_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    As::<Decimal>::deserialize(from).map(Some)
}

/// The same for text.
fn text_not_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    String::deserialize(from).map(Some)
}

/// Keeps one operation more than a batch may have, and skips the rest: an operation takes far more
/// memory than its text.
fn until_too_many<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<BatchOperation>, D::Error> {
    struct Operations;
    impl<'de> Visitor<'de> for Operations {
        type Value = Vec<BatchOperation>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a list of operations")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut operations = Vec::new();
            while let Some(operation) = list.next_element()? {
                operations.push(operation);
                if operations.len() > BATCH_OPERATIONS_MAX {
                    IgnoredAny.visit_seq(list)?;
                    break;
                }
            }
            Ok(operations)
        }
    }
    from.deserialize_seq(Operations)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_list_that_is_far_too_long_is_not_kept() {
        let text = format!(r#"{{"operations":[{}]}}"#, vec!["{}"; 100_000].join(","));
        let batch: BatchRequest = serde_json::from_str(&text).expect("is JSON");
        assert_eq!(batch.operations.len(), BATCH_OPERATIONS_MAX + 1);
    }

    #[test]
    fn a_condition_that_is_null_is_rejected() {
        assert!(serde_json::from_str::<BatchPut>(r#"{"if_mod_revision":null}"#).is_err());
        assert!(serde_json::from_str::<BatchOperation>(r#"{"if_lock":null}"#).is_err());
        assert!(serde_json::from_str::<BatchDelete>(r#"{"if_mod_revision":null}"#).is_err());
    }

    proptest! {
        #[test]
        fn a_put_is_read_back_and_damage_causes_no_panic(
            key: Vec<u8>, value: Vec<u8>, lease: u64, if_mod_revision: Option<u64>,
            damage: (prop::sample::Index, u8),
        ) {
            let (key, value) = (Bytes::from(key), Some(Bytes::from(value)));
            let put = BatchPut { key: Some(key.clone().into()), value: value.clone(), lease, if_mod_revision, ..BatchPut::default() };
            let operations = vec![BatchOperation { put: Some(put.into()), ..BatchOperation::default() }];
            let mut text = serde_json::to_vec(&BatchRequest { operations }).expect("is written");
            let mut read: BatchRequest = serde_json::from_slice(&text).expect("is read");
            let put = *read.operations.remove(0).put.expect("is a put");
            prop_assert_eq!((put.key.map(|key| key.bytes), put.value), (Some(key), value));
            prop_assert_eq!((put.lease, put.if_mod_revision), (lease, if_mod_revision));
            *damage.0.get_mut(&mut text) = damage.1;
            let _either = serde_json::from_slice::<BatchRequest>(&text);
        }
    }
}
