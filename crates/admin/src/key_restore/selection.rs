//! The keys that a request to restore keys names.

use bytes::Bytes;
use mainstay_api::{ErrorCode, KeyRestoreRequest};
use mainstay_kv::{KeyRange, text};

use crate::problem::Problem;

/// The keys below some prefixes, except for those below others.
#[derive(Debug, Clone)]
pub struct KeySelection {
    /// Both lists are sorted, and no entry covers another one.
    prefixes: Vec<Bytes>,
    exclude: Vec<Bytes>,
}

impl KeySelection {
    /// The keys that `request` names.
    pub(crate) fn of(request: &KeyRestoreRequest) -> Result<Self, Problem> {
        let prefixes = one_form("prefixes", &request.prefixes, &request.prefixes_text)?;
        let exclude = one_form("exclude", &request.exclude, &request.exclude_text)?;
        if prefixes.is_empty() {
            let detail =
                r#"give at least one prefix, as in "prefixes_text": ["app/"]; nothing was done"#;
            return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
        }
        if exclude.iter().any(Bytes::is_empty) {
            let detail = "an empty prefix to exclude would exclude all keys; nothing was done";
            return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
        }
        Ok(Self::new(prefixes, exclude))
    }

    /// The keys below `prefixes`, except for those below `exclude`.
    #[must_use]
    pub fn new(prefixes: Vec<Bytes>, exclude: Vec<Bytes>) -> Self {
        Self { prefixes: outermost(prefixes), exclude: outermost(exclude) }
    }

    /// The prefixes to read, in order.
    #[must_use]
    pub fn prefixes(&self) -> &[Bytes] {
        &self.prefixes
    }

    /// The prefixes to read, and those to exclude.
    pub(crate) fn named_prefixes(&self) -> impl Iterator<Item = &[u8]> {
        self.prefixes.iter().chain(&self.exclude).map(|prefix| &prefix[..])
    }

    pub(super) fn excludes(&self, key: &Bytes) -> bool {
        let not_after = &self.exclude[..self.exclude.partition_point(|prefix| prefix <= key)];
        not_after.last().is_some_and(|prefix| key.starts_with(prefix))
    }

    /// What restoring these keys to `point` does, in words.
    pub(crate) fn describe(&self, point: &str) -> String {
        let named = |prefixes: &[Bytes]| {
            text::list(prefixes.iter().map(|prefix| text::keys(&KeyRange::prefix(prefix.clone()))))
        };
        let but = if self.exclude.is_empty() { "" } else { ", but not " };
        format!("restore {} to {point}{but}{}", named(&self.prefixes), named(&self.exclude))
    }
}

/// The prefixes of the field `name`, or of its counterpart in plain text.
fn one_form(name: &str, base64: &[Bytes], text: &[String]) -> Result<Vec<Bytes>, Problem> {
    if !base64.is_empty() && !text.is_empty() {
        let detail = format!(
            "give either \"{name}\" in base64 or \"{name}_text\" as plain text, not both; nothing was done"
        );
        return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
    }
    Ok(base64.iter().cloned().chain(text.iter().cloned().map(Bytes::from)).collect())
}

/// Sorts the prefixes and drops those that another one covers, so that no key is read twice.
fn outermost(mut prefixes: Vec<Bytes>) -> Vec<Bytes> {
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, kept| later.starts_with(kept));
    prefixes
}
