//! Importing the keys and leases of another cluster into an empty one.

use bytes::Bytes;
use mainstay_kv_types::{Import, ImportedLease, KeyValue};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::{
    encoding::{As, Base64, Decimal, Encoding, encoding_of_remote},
    store::text_fields::{MalformedTxn, base64_or_text},
};

/// A request to run one step of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(inline))]
#[serde(transparent)]
pub struct ImportRequest(#[serde(with = "As::<ImportStep>")] pub Import);

/// One step of an import: an object with one of these members.
// The encoding of `Import`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Import"))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum ImportStep {
    Begin {
        #[serde(with = "As::<Decimal>")]
        source: u64,
    },
    Forget {
        #[serde(default, with = "As::<Option<Vec<Base64>>>")]
        keys: Option<Vec<Bytes>>,
        /// The keys as plain text.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        keys_text: Option<Vec<String>>,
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
#[serde(deny_unknown_fields)]
struct PairToImport {
    #[serde(default, with = "As::<Option<Base64>>")]
    key: Option<Bytes>,
    /// The key as plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_text: Option<String>,
    /// Null is read as empty.
    #[serde(default, with = "As::<Option<Base64>>")]
    value: Option<Bytes>,
    /// The value as plain text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_text: Option<String>,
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

impl Encoding<Import> for ImportStep {
    fn encode<S: Serializer>(step: &Import, to: S) -> Result<S::Ok, S::Error> {
        let form = match step.clone() {
            Import::Begin { source } => Self::Begin { source },
            Import::Forget { keys } => Self::Forget { keys: Some(keys), keys_text: None },
            Import::Leases { ended, granted } => Self::Leases { ended, granted },
            Import::Pairs { after_revision, pairs } => Self::Pairs { after_revision, pairs },
            Import::End { after_revision, revision } => Self::End { after_revision, revision },
        };
        form.serialize(to)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Import, D::Error> {
        Ok(match Self::deserialize(from)? {
            Self::Begin { source } => Import::Begin { source },
            Self::Forget { keys: Some(keys), keys_text: None } => Import::Forget { keys },
            Self::Forget { keys: None, keys_text: Some(keys) } => {
                Import::Forget { keys: keys.into_iter().map(Bytes::from).collect() }
            }
            Self::Forget { .. } => {
                let why = r#"give either "keys" in base64 or "keys_text" as plain text"#;
                return Err(D::Error::custom(why));
            }
            Self::Leases { ended, granted } => Import::Leases { ended, granted },
            Self::Pairs { after_revision, pairs } => Import::Pairs { after_revision, pairs },
            Self::End { after_revision, revision } => Import::End { after_revision, revision },
        })
    }
}

impl Encoding<KeyValue> for PairToImport {
    fn encode<S: Serializer>(pair: &KeyValue, to: S) -> Result<S::Ok, S::Error> {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = pair.clone();
        let (key, key_text, value, value_text) = (Some(key), None, Some(value), None);
        Self { key, key_text, value, value_text, create_revision, mod_revision, version, lease }
            .serialize(to)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<KeyValue, D::Error> {
        let form = Self::deserialize(from)?;
        let malformed = |MalformedTxn(why)| D::Error::custom(why);
        let key = base64_or_text!("key", form.key, form.key_text).map_err(malformed)?;
        let value = base64_or_text!("value", form.value, form.value_text).map_err(malformed)?;
        Ok(KeyValue {
            key: key.ok_or_else(|| D::Error::missing_field("key"))?,
            value: value.unwrap_or_default(),
            create_revision: form.create_revision,
            mod_revision: form.mod_revision,
            version: form.version,
            lease: form.lease,
        })
    }
}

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
