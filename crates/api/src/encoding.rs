//! How fields are written in JSON: 64-bit numbers as decimal strings, because many JSON parsers
//! round large ones, and bytes as base64.
//!
//! A field of a plain type names its encoding: `#[serde(with = "As::<Option<Decimal>>")]`.
//!
//! A point in time is small enough to be a JSON number. Those that stored drills and nodes of 0.1.4
//! have as strings are read with [`Decimal`], which takes both.

pub(crate) mod lenient_base64;

use std::{fmt, marker::PhantomData};

use base64::display::Base64Display;
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Unexpected, Visitor},
};

/// A way to write values of type `T`.
pub trait Encoding<T> {
    /// Writes a value.
    ///
    /// # Errors
    /// Those of the serializer.
    fn encode<S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error>;

    /// Reads a value.
    ///
    /// # Errors
    /// Those of the deserializer, and text that does not represent a value.
    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<T, D::Error>;
}

/// Applies the encoding `E` to a field with `#[serde(with = "As::<E>")]`.
#[derive(Debug)]
pub struct As<E>(PhantomData<E>);

impl<E> As<E> {
    /// Writes a value as `E` does.
    ///
    /// # Errors
    /// As [`Encoding::encode`].
    pub fn serialize<T, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error>
    where
        E: Encoding<T>,
    {
        E::encode(value, to)
    }

    /// Reads a value as `E` does.
    ///
    /// # Errors
    /// As [`Encoding::decode`].
    pub fn deserialize<'de, T, D: Deserializer<'de>>(from: D) -> Result<T, D::Error>
    where
        E: Encoding<T>,
    {
        E::decode(from)
    }
}

/// An unsigned number as a decimal string; JSON numbers are read as well.
#[derive(Debug)]
pub struct Decimal;

impl Encoding<u64> for Decimal {
    fn encode<S: Serializer>(number: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(number.format_into(&mut core::fmt::NumBuffer::new()))
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        struct TextOrNumber;
        impl Visitor<'_> for TextOrNumber {
            type Value = u64;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a whole number that is not negative, with or without quotes")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
                text.parse().map_err(|_error| E::invalid_value(Unexpected::Str(text), &self))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
                Ok(number)
            }
        }
        from.deserialize_any(TextOrNumber)
    }
}

/// Whether a number can be left out of a request.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
pub(crate) const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Bytes as standard base64 with padding; other common variants are read as well.
#[derive(Debug)]
pub struct Base64;

impl Encoding<Bytes> for Base64 {
    fn encode<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&Base64Display::new(bytes, &*lenient_base64::ANY_STANDARD))
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        from.deserialize_str(Base64Text(|_text: &str, bytes| bytes))
    }
}

/// Reads a string of base64, and makes a value from it and its bytes.
struct Base64Text<F>(F);

impl<T, F: FnOnce(&str, Bytes) -> T> Visitor<'_> for Base64Text<F> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string of base64; for plain text, add _text to the field's name")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        match lenient_base64::decode(text.as_bytes()) {
            Some(bytes) => Ok(self.0(text, bytes.into())),
            None => Err(E::invalid_value(Unexpected::Other("other text"), &self)),
        }
    }
}

/// A key of a request as [`Base64`], in a spelling that is never taken for plain text.
#[derive(Debug)]
pub(crate) struct KeyBase64;

impl Encoding<Bytes> for KeyBase64 {
    fn encode<S: Serializer>(key: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&lenient_base64::encode_key(key))
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        Base64::decode(from)
    }
}

/// A key of a request in base64, with its spelling if that may have been meant as plain text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentKey {
    /// The key.
    pub bytes: Bytes,
    /// What was sent, if it decodes to bytes that are not text.
    pub doubtful_text: Option<Box<str>>,
}

impl From<Bytes> for SentKey {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, doubtful_text: None }
    }
}

impl Encoding<SentKey> for KeyBase64 {
    fn encode<S: Serializer>(key: &SentKey, to: S) -> Result<S::Ok, S::Error> {
        Self::encode(&key.bytes, to)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<SentKey, D::Error> {
        from.deserialize_str(Base64Text(|text: &str, bytes: Bytes| SentKey {
            doubtful_text: lenient_base64::may_be_plain_text(&bytes).then(|| text.into()),
            bytes,
        }))
    }
}

/// Bytes that may be null, which stands for none.
impl Encoding<Bytes> for Option<Base64> {
    fn encode<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        Base64::encode(bytes, to)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        let bytes: Option<Bytes> = As::<Self>::deserialize(from)?;
        Ok(bytes.unwrap_or_default())
    }
}

/// A value that is written with an encoding.
struct Encoded<'a, T, E>(&'a T, PhantomData<E>);

impl<T, E: Encoding<T>> Serialize for Encoded<'_, T, E> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        E::encode(self.0, to)
    }
}

/// A value that was read with an encoding.
struct Decoded<T, E>(T, PhantomData<E>);

impl<'de, T, E: Encoding<T>> Deserialize<'de> for Decoded<T, E> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        E::decode(from).map(|value| Self(value, PhantomData))
    }
}

impl<T, E: Encoding<T>> Encoding<Option<T>> for Option<E> {
    fn encode<S: Serializer>(value: &Option<T>, to: S) -> Result<S::Ok, S::Error> {
        value.as_ref().map(|value| Encoded::<T, E>(value, PhantomData)).serialize(to)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
        Ok(Option::<Decoded<T, E>>::deserialize(from)?.map(|decoded| decoded.0))
    }
}

impl<T, E: Encoding<T>> Encoding<Vec<T>> for Vec<E> {
    fn encode<S: Serializer>(values: &Vec<T>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(values.iter().map(|value| Encoded::<T, E>(value, PhantomData)))
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<T>, D::Error> {
        let decoded = Vec::<Decoded<T, E>>::deserialize(from)?;
        Ok(decoded.into_iter().map(|decoded| decoded.0).collect())
    }
}

impl<T, E: Encoding<T>> Encoding<Box<T>> for Box<E> {
    fn encode<S: Serializer>(value: &Box<T>, to: S) -> Result<S::Ok, S::Error> {
        E::encode(value, to)
    }

    fn decode<'de, D: Deserializer<'de>>(from: D) -> Result<Box<T>, D::Error> {
        E::decode(from).map(Box::new)
    }
}

/// The schemas of the encodings.
#[cfg(feature = "schema")]
mod schema {
    use std::borrow::Cow;

    use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

    use super::{As, Base64, Decimal, KeyBase64};

    impl<E: JsonSchema> JsonSchema for As<E> {
        fn inline_schema() -> bool {
            E::inline_schema()
        }

        fn schema_name() -> Cow<'static, str> {
            E::schema_name()
        }

        fn schema_id() -> Cow<'static, str> {
            E::schema_id()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            E::json_schema(generator)
        }
    }

    impl JsonSchema for Decimal {
        fn schema_name() -> Cow<'static, str> {
            "Decimal".into()
        }

        fn json_schema(_generator: &mut SchemaGenerator) -> Schema {
            json_schema!({
                "description": "A 64-bit number as a decimal string; requests may use a number.",
                "type": "string",
                "pattern": "^[0-9]+$",
            })
        }
    }

    impl JsonSchema for KeyBase64 {
        fn schema_name() -> Cow<'static, str> {
            Base64::schema_name()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            Base64::json_schema(generator)
        }
    }

    impl JsonSchema for Base64 {
        fn schema_name() -> Cow<'static, str> {
            "Base64".into()
        }

        fn json_schema(_generator: &mut SchemaGenerator) -> Schema {
            json_schema!({
                "description": "Bytes in standard base64 with padding.",
                "type": "string",
                "contentEncoding": "base64",
            })
        }
    }
}

/// Makes a form that serde derived for a foreign type (`#[serde(remote = "...")]`) an encoding.
macro_rules! encoding_of_remote {
    ($form:ident for $type:ty) => {
        impl $crate::encoding::Encoding<$type> for $form {
            fn encode<S: serde::Serializer>(value: &$type, to: S) -> Result<S::Ok, S::Error> {
                Self::serialize(value, to)
            }

            fn decode<'de, D: serde::Deserializer<'de>>(from: D) -> Result<$type, D::Error> {
                Self::deserialize(from)
            }
        }
    };
}
pub(crate) use encoding_of_remote;

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Fields {
        #[serde(with = "As::<Decimal>")]
        id: u64,
        #[serde(with = "As::<Option<Decimal>>")]
        leader: Option<u64>,
        #[serde(default, with = "As::<Vec<Base64>>")]
        keys: Vec<Bytes>,
    }

    #[test]
    fn numbers_and_bytes_are_written_as_strings_and_read_again() {
        for (fields, text) in [
            (
                Fields { id: u64::MAX, leader: None, keys: vec!["a".into()] },
                r#"{"id":"18446744073709551615","leader":null,"keys":["YQ=="]}"#,
            ),
            (
                Fields { id: 0, leader: Some(7), keys: vec![] },
                r#"{"id":"0","leader":"7","keys":[]}"#,
            ),
        ] {
            assert_eq!(serde_json::to_string(&fields).expect("writes"), text);
            assert_eq!(serde_json::from_str::<Fields>(text).expect("reads"), fields);
        }
    }

    #[test]
    fn json_numbers_and_base64_with_line_breaks_are_read_as_well() {
        let fields: Fields =
            serde_json::from_str(r#"{"id":7,"leader":8,"keys":["QUJD\nREVG\r\nRw==\n"]}"#)
                .expect("reads");
        assert_eq!(fields, Fields { id: 7, leader: Some(8), keys: vec!["ABCDEFG".into()] });
    }

    #[test]
    fn a_point_in_time_is_written_as_a_number_and_read_from_a_stored_string() {
        let drill = crate::Drill { started_ms: 1_799_155_801_513, ..crate::Drill::default() };
        let mut document = serde_json::to_value(&drill).expect("writes");
        assert_eq!(document["started_ms"], 1_799_155_801_513_u64);
        document["started_ms"] = "1799155801513".into();
        assert_eq!(serde_json::from_value::<crate::Drill>(document).expect("reads"), drill);
    }

    #[test]
    fn text_that_is_no_number_or_no_base64_is_refused() {
        for (text, expected) in [
            (r#"{"id":"-1","leader":null}"#, "expected a whole number that is not negative"),
            (r#"{"id":-1,"leader":null}"#, "expected a whole number that is not negative"),
            (r#"{"id":"18446744073709551616","leader":null}"#, "expected a whole number"),
            (r#"{"id":true,"leader":null}"#, "expected a whole number"),
            (r#"{"id":1,"leader":null,"keys":["a"]}"#, "expected a string of base64"),
        ] {
            let error = serde_json::from_str::<Fields>(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
