//! JSON of the API for request bodies, and for programs that read or print it.

use mainstay_api::{Pair, TxnForm, TxnResult};
use mainstay_kv_types::{command::Txn, outcome::TxnOutcome, query::KeyValue};
use mainstay_world::decode_text;
use serde::{Serialize, de::Error};
use serde_json::value::Serializer;

const INFALLIBLE: &str = "the types of the API have string keys and cannot fail";

/// Parses a transaction from the content of a file, see [`decode_text`].
///
/// # Errors
/// The syntax or schema error, with line and column.
pub fn txn_from_json(text: &[u8]) -> Result<Txn, serde_json::Error> {
    let text = decode_text(text).map_err(serde_json::Error::custom)?;
    let form: TxnForm = serde_json::from_str(&text)?;
    Txn::try_from(form).map_err(serde_json::Error::custom)
}

/// The outcome of a transaction in the JSON format of the API.
#[must_use]
pub fn txn_outcome_json(outcome: &TxnOutcome) -> serde_json::Value {
    TxnResult::serialize(outcome, Serializer).expect(INFALLIBLE)
}

/// A pair in the JSON format of the API.
#[must_use]
pub fn pair_json(pair: &KeyValue) -> serde_json::Value {
    Pair::serialize(pair, Serializer).expect(INFALLIBLE)
}

/// The JSON bytes of a request body.
pub(crate) fn to_bytes(body: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(body).expect(INFALLIBLE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_read_as_editors_and_people_write_it() {
        let text = r#"{
          "compares": [{"key": "YQ==", "target": "version", "relation": "equal", "operand": 7}],
          "success": [{"put": {"key": "YQ==", "value": "Mg=="}}]
        }"#;
        let expected = txn_from_json(text.as_bytes()).expect("reads");
        for text in [format!("\u{feff}{text}"), text.replace('\n', "\r\n")] {
            assert_eq!(txn_from_json(text.as_bytes()).expect("reads"), expected);
        }
    }

    #[test]
    fn a_syntax_error_is_reported_with_its_place() {
        let error = txn_from_json(b"{\n  \"success\": [,]}").expect_err("a comma too many");
        assert!(error.to_string().contains("line 2 column"), "{error}");
    }
}
