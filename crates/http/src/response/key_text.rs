//! `?text=true`: keys and values in a response as plain text, in place of base64.
//!
//! A field `NAME` whose bytes are UTF-8 becomes `NAME_text`, as in requests. Other bytes stay in
//! base64 under their usual name, so a reader can always tell which form it has.

use bytes::Bytes;
use serde_json::Value;

use crate::response::json_writer;

/// The names of the fields of a response that have bytes in base64.
pub(crate) type ByteFields = &'static [&'static str];

/// Those of pairs and events.
pub(crate) const OF_PAIRS: ByteFields = &["key", "value"];
/// Those of locks.
pub(crate) const OF_LOCKS: ByteFields = &["key", "value", "name", "blocked_by"];
/// Those of ranges, and of lists of keys.
pub(crate) const OF_KEYS: ByteFields = &["key", "range_end", "prefix", "keys", "skipped"];

/// The JSON document `json` with `fields` as text, on one line without a line break. Anything but JSON
/// is returned as it is.
pub(crate) fn convert(json: Bytes, fields: ByteFields) -> Bytes {
    let Ok(mut document) = serde_json::from_slice(&json) else { return json };
    convert_value(&mut document, fields);
    json_writer::compact(&document).into()
}

fn convert_value(value: &mut Value, fields: ByteFields) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| convert_value(item, fields)),
        Value::Object(object) => {
            for name in fields {
                if let Some(text) = object.get(*name).and_then(as_text) {
                    object.remove(*name);
                    object.insert(format!("{name}_text"), text);
                }
            }
            object.values_mut().for_each(|member| convert_value(member, fields));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The text of a string in base64, or of all strings in a list.
fn as_text(value: &Value) -> Option<Value> {
    match value {
        Value::String(base64) => {
            String::from_utf8(mainstay_api::decode_base64(base64.as_bytes())?).ok().map(Value::from)
        }
        Value::Array(items) => items.iter().map(as_text).collect(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_gets_a_field_of_its_own_and_other_bytes_stay_in_base64() {
        let json =
            r#"{"pairs":[{"key":"YQ==","value":"/w==","name":"root"}],"keys":["YQ==","Gw=="]}"#;
        let converted = convert(json.into(), &["key", "value", "keys"]);
        let wanted = r#"{"keys_text":["a","\u001b"],"pairs":[{"key_text":"a","name":"root","value":"/w=="}]}"#;
        assert_eq!(converted, wanted);
    }
}
