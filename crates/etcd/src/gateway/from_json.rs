//! Converts the JSON of a request to a protobuf message, by protobuf's JSON mapping.
//!
//! Fields may have the name of the protocol files or its lower camel case form. Unknown fields,
//! unknown names of enum values, and `null` are ignored.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use mainstay_etcd_protocol::schema::{Field, Kind, Message};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::Value;

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Encodes a message. The JSON parser has limited its depth.
///
/// # Errors
/// The field that is wrong and what it must be; never its value, which may be a password.
pub(super) fn encode(message: &Message, json: &Value) -> Result<Vec<u8>, String> {
    let object = json.as_object().ok_or("expected an object")?;
    let (mut wire, mut oneofs) = (Vec::new(), Vec::new());
    for field in message.0 {
        let given = |name| object.get(name).filter(|value| !value.is_null());
        let Some(value) = given(field.name).or_else(|| given(field.json_name)) else { continue };
        if let Some(oneof) = field.oneof {
            if oneofs.contains(&oneof) {
                return Err(format!("multiple fields provided for oneof '{oneof}'"));
            }
            oneofs.push(oneof);
        }
        let encoded = match value {
            _ if !field.repeated => encode_value(field, value, &mut wire),
            Value::Array(all) => all.iter().try_for_each(|one| encode_value(field, one, &mut wire)),
            _ => Err("expected a list".to_owned()),
        };
        encoded.map_err(|why| format!("{}: {why}", field.name))?;
    }
    Ok(wire)
}

fn encode_value(field: &Field, value: &Value, wire: &mut Vec<u8>) -> Result<(), String> {
    let mut delimited = |bytes: &[u8]| {
        encode_key(field.number, WireType::LengthDelimited, wire);
        encode_varint(bytes.len() as u64, wire);
        wire.extend_from_slice(bytes);
        Ok(())
    };
    let text = || value.as_str().ok_or("expected a string");
    let number = match field.kind {
        Kind::Message(message) => return delimited(&encode(message, value)?),
        Kind::String => return delimited(text()?.as_bytes()),
        Kind::Bytes => return delimited(&from_base64(text()?).ok_or("invalid base64")?),
        Kind::Bool => value.as_bool().ok_or("expected true or false")?.into(),
        Kind::Uint32 => integer::<u32>(value)?.into(),
        Kind::Uint64 => integer(value)?,
        Kind::Int64 => integer::<i64>(value)?.cast_unsigned(),
        Kind::Enum(values) => match values.iter().find(|(name, _number)| value == name) {
            Some((_name, number)) => i64::from(*number).cast_unsigned(),
            None if value.is_string() => return Ok(()),
            None => i64::from(integer::<i32>(value)?).cast_unsigned(),
        },
    };
    encode_key(field.number, WireType::Varint, wire);
    encode_varint(number, wire);
    Ok(())
}

/// Reads `7`, `"7"` or `7.0`.
fn integer<N: TryFrom<i128>>(value: &Value) -> Result<N, &'static str> {
    #[expect(clippy::cast_possible_truncation, reason = "it saturates, and is then out of range")]
    let whole = |float: f64| (float.fract() == 0.0).then_some(float as i128);
    let number = match value {
        Value::String(digits) => digits.parse().ok(),
        Value::Number(number) => number.as_i128().or_else(|| whole(number.as_f64()?)),
        _ => None,
    };
    N::try_from(number.ok_or("expected a whole number")?).or(Err("the number is out of range"))
}

/// Decodes both alphabets, with or without padding and line breaks.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok().or_else(|| {
        let text = text.replace(['\r', '\n'], "");
        STANDARD.decode(&text).or_else(|_other_alphabet| URL_SAFE.decode(&text)).ok()
    })
}
