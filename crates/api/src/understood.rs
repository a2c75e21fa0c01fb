//! Responses that say in words how their request was understood.
//!
//! Plain text is often valid base64, too, and then names other keys than the caller meant.

use serde::Serialize;

/// The result of a request, with a description of what the request was understood to ask for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "{T}"))]
#[non_exhaustive]
pub struct Understood<T> {
    /// The response.
    #[serde(flatten)]
    pub result: T,
    /// What the request was understood to ask for, in words. A transaction names its deletions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub understood: Option<String>,
    /// Present if a key that is changed or granted is not text, which suggests that plain text was
    /// decoded as base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl<T> Understood<T> {
    /// `result` with the `description` of a request that names `keys`.
    pub fn new<'a>(
        result: T,
        description: Option<String>,
        keys: impl IntoIterator<Item = &'a [u8]>,
    ) -> Self {
        let is_binary = keys.into_iter().any(|key| str::from_utf8(key).is_err());
        let warning = "a key in this request is not text after decoding it from base64; if you meant \
            plain text, add _text to the name of its field, as in prefix_text";
        Self { result, understood: description, warning: is_binary.then(|| warning.to_owned()) }
    }
}
