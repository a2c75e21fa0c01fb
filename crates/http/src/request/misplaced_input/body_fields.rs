//! Finds the names and values in a body, whether it is a JSON object or a form.

use std::{fmt, ops::Range};

use bytes::Bytes;
use serde::{
    Deserializer as _,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::{request::query::percent_decode, request_body::reader::SMALL_BODY_BYTES_MAX};

/// The most fields of an object; a body with more counts as other text.
const FIELDS_MAX: usize = 1_024;

/// The fields of a body.
pub(super) struct BodyFields {
    pub(super) syntax: Syntax,
    pub(super) all: Vec<BodyField>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Json,
    /// `NAME=VALUE&NAME`, as `curl -d` is often used.
    Form,
    /// It has no fields.
    Unknown,
}

pub(super) struct BodyField {
    pub(super) name: String,
    /// Without quotes and escapes; `None` for null. A name alone in a form is `true`.
    pub(super) value: Option<String>,
    /// The position of name and value in the body.
    span: Range<usize>,
}

impl BodyFields {
    pub(super) fn of(body: &[u8]) -> Self {
        let text = str::from_utf8(body).unwrap_or_default().trim_ascii();
        // The offset in the body of a part of it.
        let span_of = |part: &str| {
            let start = part.as_ptr().addr() - body.as_ptr().addr();
            start..start + part.len()
        };
        if let Some(all) = json_fields(text, span_of) {
            Self { syntax: Syntax::Json, all }
        } else if let Some(all) = form_fields(text, span_of) {
            Self { syntax: Syntax::Form, all }
        } else {
            Self { syntax: Syntax::Unknown, all: Vec::new() }
        }
    }

    /// `body` with spaces in place of the fields `removed`.
    pub(super) fn without(&self, removed: &[&BodyField], body: Bytes) -> Bytes {
        if removed.is_empty() {
            return body;
        }
        if self.syntax == Syntax::Form && removed.len() == self.all.len() {
            return Bytes::new();
        }
        let mut body = Vec::from(body);
        for BodyField { span, .. } in removed {
            body[span.clone()].fill(b' ');
            let is_visible = |byte: &u8| !byte.is_ascii_whitespace();
            let next = body[span.end..].iter().position(is_visible).map(|at| span.end + at);
            let previous = body[..span.start].iter().rposition(is_visible);
            if let Some(comma) = [next, previous].into_iter().flatten().find(|at| body[*at] == b',')
            {
                body[comma] = b' ';
            }
        }
        body.into()
    }
}

fn json_fields(text: &str, span_of: impl Fn(&str) -> Range<usize>) -> Option<Vec<BodyField>> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let members = deserializer.deserialize_map(RawMembers).ok()?;
    deserializer.end().ok()?;
    let field = |(name, value): (&RawValue, &RawValue)| {
        let span = span_of(name.get()).start..span_of(value.get()).end;
        let value = match value.get() {
            "null" => None,
            other => {
                Some(serde_json::from_str(other).unwrap_or_else(|_no_string| other.to_owned()))
            }
        };
        Some(BodyField { name: serde_json::from_str(name.get()).ok()?, value, span })
    };
    members.into_iter().map(field).collect()
}

fn form_fields(text: &str, span_of: impl Fn(&str) -> Range<usize>) -> Option<Vec<BodyField>> {
    let field = |part: &str| {
        let (name, value) = part.split_once('=').unwrap_or((part, "true"));
        let is_name = !name.is_empty() && name.bytes().all(is_of_name);
        let value = String::from_utf8(percent_decode(value).filter(|_value| is_name)?).ok();
        Some(BodyField { name: name.to_owned(), value: Some(value?), span: span_of(part) })
    };
    (text.len() <= SMALL_BODY_BYTES_MAX).then(|| text.split('&').map(field).collect())?
}

const fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-')
}

/// Reads the members of an object as they are written.
struct RawMembers;

impl<'de> Visitor<'de> for RawMembers {
    type Value = Vec<(&'de RawValue, &'de RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = object.next_entry()? {
            if members.len() == FIELDS_MAX {
                return Err(A::Error::custom("too many fields"));
            }
            members.push(member);
        }
        Ok(members)
    }
}
