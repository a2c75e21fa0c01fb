//! Converts the JSON of a request to a protobuf message, by protobuf's JSON mapping.
//!
//! Fields may have the name of the protocol files or its lower camel case form. Unknown fields,
//! unknown names of enum values, and `null` are ignored.
//!
//! Values are encoded as they are parsed. A tree of the document would take up to a hundred times
//! its size, also for the fields that are ignored.

use std::{fmt, mem};

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use mainstay_etcd_protocol::schema::{Field, Kind, Message};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::{
    Deserializer,
    de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor},
};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
static STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
static URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

/// Encodes a message. The JSON parser limits its depth.
///
/// # Errors
/// The field that is wrong and what it must be; never its value, which may be a password.
pub(crate) fn encode<'de>(
    message: &'static Message,
    json: impl Deserializer<'de>,
) -> Result<Vec<u8>, String> {
    let encoded = Expected::Document(message).deserialize(json).map_err(|error| error.to_string());
    encoded?.unwrap_or_else(|| Err(Expected::Document(message).mismatch()))
}

/// The bytes on the wire or why the value is wrong; `None` for null. A wrong value is not an error
/// of the parser, because a later value for the same field replaces it.
type Encoded = Option<Result<Vec<u8>, String>>;

/// What the next value of JSON stands for.
#[derive(Clone, Copy)]
enum Expected {
    Document(&'static Message),
    /// All values of a repeated field.
    List(&'static Field),
    /// One value of a field.
    Item(&'static Field),
}

/// A value of JSON without parts.
#[derive(Clone, Copy)]
enum Scalar<'a> {
    Bool(bool),
    /// `None` if it has a fraction.
    Number(Option<i128>),
    Text(&'a str),
}

impl Expected {
    /// The error for a value of another type.
    fn mismatch(self) -> String {
        let expected = match self {
            Self::Document(_) => "an object",
            Self::List(_) => "a list",
            Self::Item(field) => match field.kind {
                Kind::Message(_) => "an object",
                Kind::String | Kind::Bytes => "a string",
                Kind::Bool => "true or false",
                Kind::Uint32 | Kind::Uint64 | Kind::Int64 | Kind::Enum(_) => "a whole number",
            },
        };
        format!("expected {expected}")
    }

    fn scalar(self, value: Scalar<'_>) -> Result<Vec<u8>, String> {
        let Self::Item(field) = self else { return Err(self.mismatch()) };
        let number = match (field.kind, value) {
            (Kind::String, Scalar::Text(text)) => return Ok(delimited(field, text.into())),
            (Kind::Bytes, Scalar::Text(text)) => {
                return Ok(delimited(field, from_base64(text).ok_or("invalid base64")?));
            }
            (Kind::Bool, Scalar::Bool(flag)) => flag.into(),
            (Kind::Uint32, _) => integer::<u32>(value)?.into(),
            (Kind::Uint64, _) => integer(value)?,
            (Kind::Int64, _) => integer::<i64>(value)?.cast_unsigned(),
            (Kind::Enum(values), Scalar::Text(text)) => {
                match values.iter().find(|(name, _number)| *name == text) {
                    Some((_name, number)) => i64::from(*number).cast_unsigned(),
                    None => return Ok(Vec::new()),
                }
            }
            (Kind::Enum(_), _) => i64::from(integer::<i32>(value)?).cast_unsigned(),
            _ => return Err(self.mismatch()),
        };
        let mut wire = Vec::new();
        encode_key(field.number, WireType::Varint, &mut wire);
        encode_varint(number, &mut wire);
        Ok(wire)
    }
}

impl<'de> DeserializeSeed<'de> for Expected {
    type Value = Encoded;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Encoded, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Expected {
    type Value = Encoded;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Encoded, E> {
        Ok(None)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Encoded, E> {
        Ok(Some(self.scalar(Scalar::Bool(flag))))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Encoded, E> {
        Ok(Some(self.scalar(Scalar::Number(Some(number.into())))))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Encoded, E> {
        Ok(Some(self.scalar(Scalar::Number(Some(number.into())))))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Encoded, E> {
        #[expect(clippy::cast_possible_truncation, reason = "it saturates, and is out of range")]
        let whole = (number.fract() == 0.0).then_some(number as i128);
        Ok(Some(self.scalar(Scalar::Number(whole))))
    }

    fn visit_str<E>(self, text: &str) -> Result<Encoded, E> {
        Ok(Some(self.scalar(Scalar::Text(text))))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Encoded, A::Error> {
        let Self::List(field) = self else {
            return IgnoredAny.visit_seq(list).map(|_skipped| Some(Err(self.mismatch())));
        };
        let (item, mut wire) = (Self::Item(field), Vec::new());
        while let Some(encoded) = list.next_element_seed(item)? {
            match encoded.unwrap_or_else(|| Err(item.mismatch())) {
                Ok(encoded) => append(&mut wire, encoded),
                Err(why) => return IgnoredAny.visit_seq(list).map(|_skipped| Some(Err(why))),
            }
        }
        Ok(Some(Ok(wire)))
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Encoded, A::Error> {
        Ok(Some(match self {
            Self::Document(message) => encode_fields(message, object)?,
            Self::Item(field @ Field { kind: Kind::Message(message), .. }) => {
                encode_fields(message, object)?.map(|content| delimited(field, content))
            }
            Self::List(_) | Self::Item(_) => {
                IgnoredAny.visit_map(object)?;
                Err(self.mismatch())
            }
        }))
    }
}

/// Finds a field of a message by its name: its position, and 1 if the name is in camel case.
struct FieldName(&'static Message);

impl<'de> DeserializeSeed<'de> for FieldName {
    type Value = Option<(usize, usize)>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName {
    type Value = Option<(usize, usize)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the name of a field")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        Ok(self.0.0.iter().enumerate().find_map(|(at, field)| {
            Some((at, [field.name, field.json_name].iter().position(|known| *known == name)?))
        }))
    }
}

fn encode_fields<'de, A: MapAccess<'de>>(
    message: &'static Message,
    mut object: A,
) -> Result<Result<Vec<u8>, String>, A::Error> {
    let mut given: Vec<[Encoded; 2]> = vec![[None, None]; message.0.len()];
    while let Some(known) = object.next_key_seed(FieldName(message))? {
        let Some((at, spelling)) = known else {
            object.next_value::<IgnoredAny>()?;
            continue;
        };
        let field = &message.0[at];
        let expected = if field.repeated { Expected::List(field) } else { Expected::Item(field) };
        given[at][spelling] = object.next_value_seed(expected)?;
    }
    let (mut wire, mut oneofs) = (Vec::new(), Vec::new());
    for (field, [plain, camel_case]) in message.0.iter().zip(given) {
        let Some(encoded) = plain.or(camel_case) else { continue };
        if let Some(oneof) = field.oneof {
            if oneofs.contains(&oneof) {
                return Ok(Err(format!("multiple fields provided for oneof '{oneof}'")));
            }
            oneofs.push(oneof);
        }
        match encoded {
            Ok(encoded) => append(&mut wire, encoded),
            Err(why) => return Ok(Err(format!("{}: {why}", field.name))),
        }
    }
    Ok(Ok(wire))
}

/// Appends in the buffer of the longer part, so that a large value is not held twice.
fn append(wire: &mut Vec<u8>, mut encoded: Vec<u8>) {
    if encoded.len() > wire.len() {
        mem::swap(wire, &mut encoded);
        wire.reserve_exact(encoded.len());
        wire.splice(..0, encoded);
    } else {
        wire.append(&mut encoded);
    }
}

fn delimited(field: &Field, content: Vec<u8>) -> Vec<u8> {
    let mut wire = Vec::new();
    encode_key(field.number, WireType::LengthDelimited, &mut wire);
    encode_varint(content.len() as u64, &mut wire);
    append(&mut wire, content);
    wire
}

/// Reads `7`, `"7"` or `7.0`.
fn integer<N: TryFrom<i128>>(value: Scalar<'_>) -> Result<N, &'static str> {
    let number = match value {
        Scalar::Text(digits) => digits.parse().ok(),
        Scalar::Number(number) => number,
        Scalar::Bool(_) => None,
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
