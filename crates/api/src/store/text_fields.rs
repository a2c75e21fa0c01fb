//! The fields of requests that take a key or a value as plain text, in place of base64.
//!
//! Each field `NAME` in base64 has a counterpart `NAME_text`. A request uses one of the two.

use bytes::Bytes;
use mainstay_kv_types::{KeyRange, RangeEnd};

/// Why a transaction that is correct JSON is not a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the transaction is not well formed: {0}")]
pub struct MalformedTxn(pub(crate) &'static str);

/// The bytes that `$base64` or `$text` has, for the field `$name`; an error if both have some.
macro_rules! base64_or_text {
    ($name:literal, $base64:expr, $text:expr) => {
        match ($base64, $text) {
            (Some(_base64), Some(_text)) => Err($crate::store::text_fields::MalformedTxn(concat!(
                "give either \"",
                $name,
                "\" in base64 or \"",
                $name,
                "_text\" as plain text, not both"
            ))),
            (base64, text) => Ok(base64.or(text.map(bytes::Bytes::from))),
        }
    };
}
pub(crate) use base64_or_text;

/// Declares a JSON object that has the fields of a range before its own. They are written in the
/// `KeyEncoding` that is in scope.
///
/// `#[serde(flatten)]` would be simpler, but cannot be combined with `deny_unknown_fields`.
macro_rules! object_with_range {
    (
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident { $($(#[$field_meta:meta])* $field:ident: $type:ty,)* }
    ) => {
        $(#[$meta])*
        #[serde(deny_unknown_fields)]
        $visibility struct $name {
            #[serde(default, with = "As::<Option<KeyEncoding>>", skip_serializing_if = "Option::is_none")]
            key: Option<Bytes>,
            /// The key as plain text.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            key_text: Option<String>,
            #[serde(default, with = "As::<Option<KeyEncoding>>", skip_serializing_if = "Option::is_none")]
            range_end: Option<Bytes>,
            /// The exclusive end of the range as plain text.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            range_end_text: Option<String>,
            #[serde(default, with = "As::<Option<KeyEncoding>>", skip_serializing_if = "Option::is_none")]
            prefix: Option<Bytes>,
            /// The prefix as plain text.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            prefix_text: Option<String>,
            #[serde(default, skip_serializing_if = "std::ops::Not::not")]
            from_key: bool,
            $($(#[$field_meta])* $field: $type,)*
        }

        impl $name {
            fn with_range(range: &mainstay_kv_types::KeyRange, $($field: $type),*) -> Self {
                use mainstay_kv_types::RangeEnd;
                let range_end = match &range.end {
                    RangeEnd::Before(end) => Some(end.clone()),
                    RangeEnd::Single | RangeEnd::Unbounded => None,
                };
                Self {
                    key: Some(range.start.clone()),
                    key_text: None,
                    range_end,
                    range_end_text: None,
                    prefix: None,
                    prefix_text: None,
                    from_key: range.end == RangeEnd::Unbounded,
                    $($field),*
                }
            }

            fn take_range(&mut self) -> Result<mainstay_kv_types::KeyRange, MalformedTxn> {
                use $crate::store::text_fields::{base64_or_text, range};
                range(
                    base64_or_text!("key", self.key.take(), self.key_text.take())?,
                    base64_or_text!("range_end", self.range_end.take(), self.range_end_text.take())?,
                    base64_or_text!("prefix", self.prefix.take(), self.prefix_text.take())?,
                    self.from_key,
                )
            }
        }
    };
}
pub(crate) use object_with_range;

/// A range: a single key, a start and an end, a start alone, or a prefix.
pub(crate) fn range(
    key: Option<Bytes>,
    range_end: Option<Bytes>,
    prefix: Option<Bytes>,
    from_key: bool,
) -> Result<KeyRange, MalformedTxn> {
    let start_to = |key: Option<Bytes>, end| {
        key.map(|start| KeyRange { start, end }).ok_or(MalformedTxn("a range has no key"))
    };
    match (prefix, range_end, from_key) {
        (Some(prefix), None, false) if key.is_none() => Ok(KeyRange::prefix(prefix)),
        (None, None, true) => start_to(key, RangeEnd::Unbounded),
        (None, Some(end), false) if end.is_empty() => {
            Err(MalformedTxn("the end of a range is empty; for no end, write \"from_key\": true"))
        }
        (None, Some(end), false) => start_to(key, RangeEnd::Before(end)),
        (None, None, false) => start_to(key, RangeEnd::Single),
        _ => Err(MalformedTxn(
            "a range is key alone, key and range_end, key and from_key, or prefix alone",
        )),
    }
}
