//! Converts between JSON and protobuf messages, by protobuf's JSON mapping.
//!
//! In a request, fields may have the name of the protocol files or its lower camel case form.
//! `null` is ignored. So are unknown fields and unknown names of enum values, except in a transaction,
//! where that would drop or invert a condition, and in a request that asks for a dry run. In a response,
//! zero and empty fields are absent, on which some clients rely: a lease that does not exist has no `TTL`.

use bytes::Buf;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions,
};
use serde_path_to_error::{Path, Segment};

const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// The spellings of line breaks in a string of JSON.
const LINE_BREAKS: [&[u8]; 4] = [br"\n", br"\r", br"\u000a", br"\u000d"];

/// Reads a request. The caller limits its size and its lists, the parser its depth.
///
/// # Errors
/// The field that is wrong and what it must be; never its value, which may be a password.
pub(crate) fn read(kind: &MessageDescriptor, document: &[u8]) -> Result<DynamicMessage, String> {
    match read_strictly(kind, document) {
        Err(_) if document.contains(&b'\\') => {
            read_strictly(kind, &without_line_breaks(kind, document))
        }
        read => read,
    }
}

fn read_strictly(kind: &MessageDescriptor, document: &[u8]) -> Result<DynamicMessage, String> {
    let mut json = serde_json::Deserializer::from_slice(document);
    let mut track = serde_path_to_error::Track::new();
    let json = serde_path_to_error::Deserializer::new(&mut json, &mut track);
    // The native API takes `dry_run` in a body. Here the request would take effect.
    let has_dry_run = document.windows(4).any(|text| text == br#""dry"#);
    let options =
        DeserializeOptions::new().deny_unknown_fields(kind.name() == "TxnRequest" || has_dry_run);
    DynamicMessage::deserialize_with_options(kind.clone(), json, &options).map_err(|error| {
        let text = error.to_string();
        if !error.is_data() {
            return text;
        }
        let text = text.rsplit_once(" at line ").map_or(&text[..], |(text, _position)| text);
        let path = track.path();
        if text.starts_with("unrecognized ") {
            return format!(
                "{path}: {text:.100}; write one of {}",
                names_at(kind, &path).join(", ")
            );
        }
        // A value is quoted before ", expected", or after the colon.
        let why = match text.rfind(", expected ") {
            Some(at) => &text[at + 2..],
            None => text.split(':').next().unwrap_or(text),
        };
        format!("{path}: {why}")
    })
}

/// The names of the fields or values that are known at `path` in a message of `kind`.
fn names_at(kind: &MessageDescriptor, path: &Path) -> Vec<String> {
    let innermost = path.iter().fold(Kind::Message(kind.clone()), |kind, segment| {
        let (Kind::Message(message), Segment::Map { key }) = (&kind, segment) else { return kind };
        let field = message.get_field_by_name(key).or_else(|| message.get_field_by_json_name(key));
        field.map_or(kind, |field| field.kind())
    });
    match innermost {
        Kind::Message(message) => message.fields().map(|it| it.name().to_owned()).collect(),
        Kind::Enum(values) => values.values().map(|it| it.name().to_owned()).collect(),
        _ => Vec::new(),
    }
}

/// Removes the line breaks from base64, which some clients wrap and etcd accepts. They stay in the
/// text fields of `kind`; no nested message of a request has one.
fn without_line_breaks(kind: &MessageDescriptor, document: &[u8]) -> Vec<u8> {
    let is_text = |name: &[u8]| {
        let is_named = |known: &str| known.as_bytes() == name;
        let mut texts = kind.fields().filter(|field| field.kind() == Kind::String);
        texts.any(|field| is_named(field.name()) || is_named(field.json_name()))
    };
    let mut kept = Vec::with_capacity(document.len());
    // Where the open string begins in `kept`, and the range of the last complete one.
    let (mut open, mut last) = (None, 0..0);
    let (mut rest, mut is_in_text) = (document, false);
    while let Some(&byte) = rest.first() {
        match (byte, open) {
            (b'"', None) => open = Some(kept.len() + 1),
            (b'"', Some(start)) => (open, last) = (None, start..kept.len()),
            (b':', None) => is_in_text = is_text(&kept[last.clone()]),
            _ => {}
        }
        let begins =
            |it: &&[u8]| rest.get(..it.len()).is_some_and(|at| at.eq_ignore_ascii_case(it));
        match LINE_BREAKS.into_iter().find(begins).filter(|_| !is_in_text) {
            Some(line_break) => rest = &rest[line_break.len()..],
            None => {
                // An escaped quote or backslash is skipped with its backslash.
                let (token, after) = rest.split_at(rest.len().min(1 + usize::from(byte == b'\\')));
                kept.extend_from_slice(token);
                rest = after;
            }
        }
    }
    kept
}

/// Appends an encoded response to `json`; `None` if it is no message of this `kind`.
pub(super) fn write(kind: &MessageDescriptor, message: impl Buf, json: &mut Vec<u8>) -> Option<()> {
    let message = DynamicMessage::decode(kind.clone(), message).ok()?;
    message.serialize_with_options(&mut serde_json::Serializer::new(json), &WRITING).ok()
}
