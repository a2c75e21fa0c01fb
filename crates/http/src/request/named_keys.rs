//! Rejects a request that evidently names other keys than its author meant.
//!
//! - An empty prefix, which is what an unset variable gives, changes all keys only with `force`.
//! - Much plain text is valid base64, too. A field in base64 is taken for such text if it decodes to
//!   bytes that are neither text nor a key, while its own characters name keys that exist.
//!
//! Both rules go by the names of fields and parameters, so they hold for every route. This module
//! never serves the other reading in place of the one that was sent.

mod without_values;

use bytes::Bytes;
use http::Uri;
use mainstay_admin::Problem;
use mainstay_api::{ErrorCode, decode_base64, may_be_plain_text};
use mainstay_kv::{KeyRange, RangeEnd, RangeQuery, Store, text};
use mainstay_service::{Access, RequestContext, Service};
use serde_json::{Map, Value};

use self::without_values::WithoutValues;
use crate::request::query::{self, percent_decode};

/// The end of a range is taken for text if it begins with so many bytes of the range's start.
const SHARED_BYTES_MIN: usize = 3;

/// What is doubtful about the keys of a request.
#[derive(Default)]
pub(crate) struct NamedKeys {
    /// A field that is empty, and so stands for all keys.
    empty: Option<&'static str>,
    ambiguous: Vec<AmbiguousKey>,
}

/// A field in base64 that may hold plain text.
struct AmbiguousKey {
    field: &'static str,
    sent: String,
    decoded: Bytes,
    /// The keys that suggest the one or the other reading. Nothing speaks for a decoded end of a range.
    as_text: KeyRange,
    as_base64: Option<KeyRange>,
    /// The earlier revision that the request reads, or 0.
    revision: u64,
}

/// How a field selects keys.
#[derive(Clone, Copy)]
enum Selection<'a> {
    Key,
    /// A prefix, or the start of a range.
    Prefix,
    Lock,
    /// The end of the range that has this start.
    EndAfter(&'a [u8]),
}

impl NamedKeys {
    /// The keys in the parameters of a query.
    pub(crate) fn in_query(uri: &Uri) -> Self {
        let mut keys = Self::default();
        if !uri.query().is_some_and(|query| query.contains("_base64=")) {
            return keys;
        }
        let get = |name: &str| {
            let (_name, raw) = query::parameters(uri).find(|(found, _raw)| *found == name)?;
            String::from_utf8(percent_decode(raw)?).ok()
        };
        let revision = get("revision").and_then(|it| it.parse().ok()).unwrap_or_default();
        let (start, is_range) = (get("key").unwrap_or_default(), get("range_end_base64").is_some());
        for (field, selection) in [
            ("key_base64", if is_range { Selection::Prefix } else { Selection::Key }),
            ("prefix_base64", Selection::Prefix),
            ("name_base64", Selection::Lock),
            ("range_end_base64", Selection::EndAfter(start.as_bytes())),
        ] {
            keys.add(field, get(field).as_deref(), selection, revision);
        }
        keys
    }

    /// The field "key" of an operation on one key, which reads `revision` or the present.
    pub(crate) fn of_key(sent: &str, revision: u64) -> Self {
        let mut keys = Self::default();
        keys.add("key", Some(sent), Selection::Key, revision);
        keys
    }

    /// Adds the keys in a JSON body. Malformed JSON is left to the route, which reports it.
    pub(crate) fn add_body(&mut self, body: &[u8]) {
        if let Ok(WithoutValues(json)) = serde_json::from_slice(body) {
            self.add_json("", &json);
        }
    }

    /// Adds the keys in `value`, which is the content of the field `name`.
    fn add_json(&mut self, name: &str, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.add_json(name, item)),
            Value::Object(object) => {
                self.add_object(object, name == "range");
                object.iter().for_each(|(name, inner)| self.add_json(name, inner));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    fn add_object(&mut self, object: &Map<String, Value>, only_reads: bool) {
        // A field has one string, or a list of them.
        let strings = |field: &str| {
            let value = object.get(field).unwrap_or(&Value::Null);
            let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            items.iter().filter_map(Value::as_str)
        };
        let revision = object.get("revision");
        let revision = revision.and_then(|it| it.as_u64().or_else(|| it.as_str()?.parse().ok()));
        let is_range = object.get("from_key") == Some(&Value::Bool(true))
            || strings("range_end").chain(strings("range_end_text")).next().is_some();
        let start = strings("key_text").next().unwrap_or_default();
        for (field, selection) in [
            ("key", if is_range { Selection::Prefix } else { Selection::Key }),
            ("prefix", Selection::Prefix),
            ("prefixes", Selection::Prefix),
            ("exclude", Selection::Prefix),
            ("range_end", Selection::EndAfter(start.as_bytes())),
        ] {
            for sent in strings(field) {
                self.add(field, Some(sent), selection, revision.unwrap_or_default());
            }
        }
        let starts = ["key", "key_text"].into_iter().filter(|_field| is_range);
        let is_empty = |field: &&str| {
            let line_ends: &[char] = if field.ends_with("_text") { &[] } else { &['\r', '\n'] };
            strings(field).any(|sent| sent.trim_matches(line_ends).is_empty())
        };
        let mut fields =
            ["prefix", "prefix_text", "prefixes", "prefixes_text"].into_iter().chain(starts);
        self.empty = self.empty.or_else(|| fields.find(is_empty).filter(|_field| !only_reads));
    }

    fn add(&mut self, field: &'static str, sent: Option<&str>, how: Selection<'_>, revision: u64) {
        let Some(sent) = sent.filter(|sent| !sent.contains(['=', '\r', '\n'])) else { return };
        let Some(decoded) = decode_base64(sent.as_bytes()).filter(|it| may_be_plain_text(it))
        else {
            return;
        };
        let (text, decoded) = (Bytes::from(sent.to_owned()), Bytes::from(decoded));
        let both =
            |range: fn(Bytes) -> KeyRange| (range(text.clone()), Some(range(decoded.clone())));
        let (as_text, as_base64) = match how {
            Selection::Key => both(KeyRange::key),
            Selection::Prefix => both(KeyRange::prefix),
            Selection::Lock => both(|name| KeyRange::prefix([&name[..], b"/"].concat().into())),
            Selection::EndAfter(start) => {
                let shared = start.iter().zip(&text).take_while(|(one, other)| one == other);
                if shared.count() < SHARED_BYTES_MIN || text[..] <= *start {
                    return;
                }
                (KeyRange { start: start.to_vec().into(), end: RangeEnd::Before(text) }, None)
            }
        };
        let sent = sent.to_owned();
        self.ambiguous.push(AmbiguousKey { field, sent, decoded, as_text, as_base64, revision });
    }

    /// Rejects an empty prefix; for a change that is not forced.
    pub(crate) fn check_not_empty(&self) -> Result<(), Problem> {
        let Some(field) = self.empty else { return Ok(()) };
        let detail = format!(
            "an empty \"{field}\" stands for all keys, and nothing was done; if you mean that, add \
             ?force=true to the URL"
        );
        Err(Problem::bad_request(ErrorCode::BadRequest, detail))
    }

    /// Whether [`Self::check_is_base64`] has anything to look up.
    pub(crate) const fn is_ambiguous(&self) -> bool {
        !self.ambiguous.is_empty()
    }

    /// Rejects plain text in a field for base64. Only keys that the caller may read are evidence.
    pub(crate) async fn check_is_base64(
        &self,
        service: &Service,
        context: &RequestContext,
        is_write: bool,
    ) -> Result<(), Problem> {
        if !self.is_ambiguous() {
            return Ok(());
        }
        let caller = service.authorize(context, "range", Access::Status).await?;
        // Real base64 nearly always has a capital, so binary keys do not pay for this round trip.
        let is_lower_case = |key: &AmbiguousKey| !key.sent.contains(char::is_uppercase);
        if is_write && self.ambiguous.iter().any(is_lower_case) {
            service.catch_up(context).await?;
        }
        let is_text = |key: &&AmbiguousKey| {
            let has_key = |range| caller.store(|store| has_key(store, range, key.revision));
            let may_read = |range| caller.may(Access::Read(range));
            has_key(&key.as_text)
                && may_read(&key.as_text)
                && !key.as_base64.as_ref().is_some_and(|range| may_read(range) && has_key(range))
        };
        self.ambiguous.iter().find(is_text).map_or(Ok(()), |key| Err(key.problem()))
    }
}

/// Whether `range` has a key in the present, or had one at `revision`.
fn has_key(store: &Store, range: &KeyRange, revision: u64) -> bool {
    let query = RangeQuery { limit: 1, keys_only: true, ..RangeQuery::new(range.clone()) };
    let has_at = |revision| {
        store
            .stored_page(&RangeQuery { revision, ..query.clone() })
            .is_ok_and(|it| !it.pairs.is_empty())
    };
    has_at(0) || (revision != 0 && has_at(revision))
}

impl AmbiguousKey {
    fn problem(&self) -> Problem {
        let Self { field, sent, decoded, .. } = self;
        let (code, as_text, line_end) = match *field {
            "range_end_base64" => (ErrorCode::BadParameter, "it in base64".to_owned(), "%0A"),
            "key_base64" | "name_base64" => {
                (ErrorCode::BadParameter, "it in the path, or without _base64".to_owned(), "%0A")
            }
            "prefix_base64" => (ErrorCode::BadParameter, format!("prefix={sent}"), "%0A"),
            "prefixes" | "exclude" => {
                (ErrorCode::BadRequest, format!("\"{field}_text\": [\"{sent}\"]"), "\\n")
            }
            _ => (ErrorCode::BadRequest, format!("\"{field}_text\": \"{sent}\""), "\\n"),
        };
        let detail = format!(
            "\"{field}\" is in base64, where \"{sent}\" means {}, but as plain text it names keys that \
             exist; nothing was done. For plain text write {as_text}; for those bytes write \
             \"{sent}{line_end}\"",
            text::quoted(decoded)
        );
        Problem::bad_request(code, detail)
    }
}
