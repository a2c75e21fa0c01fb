//! Converts the protobuf message of an answer to JSON.
//!
//! The messages were encoded by this crate, so they are converted in one pass: the elements of a
//! list are adjacent, and zero and empty fields are absent. Some clients rely on the latter: the
//! answer for a lease that does not exist has no `TTL`. No answer has a list of numbers.

use std::fmt::Write as _;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use mainstay_etcd_protocol::schema::{Field, Kind, Message};
use prost::encoding::{decode_key, decode_varint};

/// Appends a message to `json`; `None` if it does not match its schema.
pub(super) fn append(message: &Message, mut wire: &[u8], json: &mut String) -> Option<()> {
    let end = |field: &Field| if field.repeated { "]" } else { "" };
    let mut last: Option<&Field> = None;
    json.push('{');
    while !wire.is_empty() {
        let (number, _wire_type) = decode_key(&mut wire).ok()?;
        let field = message.0.iter().find(|field| field.number == number)?;
        match last.replace(field) {
            Some(last) if last.number == number => json.push(','),
            other => {
                json.extend(other.into_iter().flat_map(|last| [end(last), ","]));
                json.extend(["\"", field.name, if field.repeated { "\":[" } else { "\":" }]);
            }
        }
        append_value(field.kind, &mut wire, json)?;
    }
    json.extend([last.map_or("", end), "}"]);
    Some(())
}

pub(super) fn append_value(kind: Kind, wire: &mut &[u8], json: &mut String) -> Option<()> {
    // The value itself, or the length of its bytes.
    let number = decode_varint(wire).ok()?;
    let signed = number.cast_signed();
    let mut bytes = || wire.split_off(..usize::try_from(number).ok()?);
    let written = match kind {
        Kind::Message(message) => return append(message, bytes()?, json),
        Kind::String => {
            json.write_str(&serde_json::to_string(str::from_utf8(bytes()?).ok()?).ok()?)
        }
        Kind::Bytes => {
            json.push('"');
            BASE64_STANDARD.encode_string(bytes()?, json);
            json.write_char('"')
        }
        Kind::Bool => write!(json, "{}", number != 0),
        Kind::Uint32 => write!(json, "{number}"),
        Kind::Uint64 => write!(json, "\"{number}\""),
        Kind::Int64 => write!(json, "\"{signed}\""),
        Kind::Enum(values) => match values.iter().find(|(_name, of)| i64::from(*of) == signed) {
            Some((name, _number)) => write!(json, "\"{name}\""),
            None => write!(json, "{signed}"),
        },
    };
    written.ok()
}
