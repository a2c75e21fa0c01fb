//! The keys that a request to restore keys names.

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use mainstay_api::{ErrorCode, KeyRestoreRequest};
use mainstay_kv::{KeyRange, QueryError, RangeQuery, text};
use mainstay_service::{Consistency, PageBounds, RequestContext, Service, ServiceError};

use crate::problem::Problem;

/// The keys below some prefixes, except for those below others.
#[derive(Debug, Clone)]
pub(crate) struct KeySelection {
    /// Both lists are sorted, and no entry covers another one.
    prefixes: Vec<Bytes>,
    exclude: Vec<Bytes>,
}

impl KeySelection {
    /// The keys that `request` names. It is rejected if a field in base64 evidently holds plain text.
    pub(crate) async fn of(
        service: &Service,
        context: &RequestContext,
        request: &KeyRestoreRequest,
    ) -> Result<Self, Problem> {
        let prefixes = one_form("prefixes", &request.prefixes, &request.prefixes_text)?;
        let exclude = one_form("exclude", &request.exclude, &request.exclude_text)?;
        if prefixes.is_empty() {
            let detail =
                r#"give at least one prefix, as in "prefixes_text": ["app/"]; nothing was done"#;
            return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
        }
        let store = KeyLookup { service, context, revision: request.revision };
        for (field, decoded) in [("prefixes", &request.prefixes), ("exclude", &request.exclude)] {
            for prefix in decoded {
                store.check_is_base64(field, prefix).await?;
            }
        }
        Ok(Self::new(prefixes, exclude))
    }

    pub(super) fn new(prefixes: Vec<Bytes>, exclude: Vec<Bytes>) -> Self {
        Self { prefixes: outermost(prefixes), exclude: outermost(exclude) }
    }

    /// The prefixes to read, in order.
    pub(crate) fn prefixes(&self) -> &[Bytes] {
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

/// Looks for keys in the present state, and in that at a `revision`.
struct KeyLookup<'a> {
    service: &'a Service,
    context: &'a RequestContext,
    revision: Option<u64>,
}

impl KeyLookup<'_> {
    /// Rejects a prefix that matches no key, while the text that it was decoded from matches some.
    async fn check_is_base64(&self, field: &str, decoded: &Bytes) -> Result<(), Problem> {
        let mut spellings = vec![STANDARD_NO_PAD.encode(decoded), URL_SAFE_NO_PAD.encode(decoded)];
        spellings.dedup();
        for spelling in spellings {
            if self.has_key(spelling.clone().into()).await?
                && !self.has_key(decoded.clone()).await?
            {
                let detail = format!(
                    "\"{field}\" is in base64, where \"{spelling}\" means {} and matches no key; \
                     for plain text write \"{field}_text\": [\"{spelling}\"]; nothing was done",
                    text::quoted(decoded)
                );
                return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
            }
        }
        Ok(())
    }

    async fn has_key(&self, prefix: Bytes) -> Result<bool, ServiceError> {
        const ONE_KEY: PageBounds = PageBounds { bytes_max: 1, counted: false };
        let query = RangeQuery::new(KeyRange::prefix(prefix));
        for revision in [0].into_iter().chain(self.revision) {
            let query = RangeQuery { revision, limit: 1, keys_only: true, ..query.clone() };
            match self.service.page(self.context, Consistency::Linearizable, &query, ONE_KEY).await
            {
                Ok(read) if !read.value.pairs.is_empty() => return Ok(true),
                Ok(_) | Err(ServiceError::Query(QueryError::Compacted { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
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
