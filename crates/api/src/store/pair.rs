//! Key-value pairs with their metadata.

use bytes::Bytes;
use mainstay_kv_types::KeyValue;
use serde::{Deserialize, Serialize};

use crate::encoding::{As, Base64, Decimal, encoding_of_remote};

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
