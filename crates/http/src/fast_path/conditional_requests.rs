//! Conditional requests for one key: `If-Match` and `If-None-Match` (RFC 9110, section 13).

use http::{
    HeaderMap,
    header::{IF_MATCH, IF_NONE_MATCH},
};
use mainstay_admin::Problem;

use crate::{key_writes::WritePrecondition, request::context::only};

impl WritePrecondition {
    /// The condition of a write, if it has one.
    pub(crate) fn of_write(headers: &HeaderMap) -> Result<Option<Self>, Problem> {
        match (only(headers, &IF_MATCH)?, only(headers, &IF_NONE_MATCH)?) {
            (None, None) => Ok(None),
            (Some(value), None) if value == "*" => Ok(Some(Self::Exists)),
            (Some(value), None) => match value.to_str().ok().and_then(mod_revision) {
                Some(revision) => Ok(Some(Self::ModRevision(revision))),
                None => Err(Problem::bad_header("If-Match", "is * or one mod revision in quotes")),
            },
            (None, Some(value)) if value == "*" => Ok(Some(Self::Absent)),
            (None, Some(_)) => Err(Problem::bad_header("If-None-Match", "is * for a write")),
            (Some(_), Some(_)) => {
                Err(Problem::bad_header("If-Match", "and If-None-Match exclude each other"))
            }
        }
    }
}

/// The mod revisions of a key whose value the reader has already, as `If-None-Match` says: `*`, or
/// a list of tags, weak ones included (RFC 9110, 13.1.2), which may be spread over several lines
/// (5.3). A cache may hold tags that are not ours; they match nothing.
#[derive(Debug)]
pub(crate) enum IfNoneMatchRevisions {
    All,
    Listed(Vec<u64>),
}

impl IfNoneMatchRevisions {
    /// Reads the conditions of a read, and refuses that of a write.
    pub(crate) fn of_read(headers: &HeaderMap) -> Result<Self, Problem> {
        if headers.contains_key(IF_MATCH) {
            return Err(Problem::bad_header("If-Match", "works with writes only"));
        }
        let lines = headers.get_all(IF_NONE_MATCH).iter().filter_map(|line| line.to_str().ok());
        let mut listed = Vec::new();
        for tag in lines.flat_map(|line| line.split(',')).map(str::trim) {
            if tag == "*" {
                return Ok(Self::All);
            }
            listed.extend(mod_revision(tag.strip_prefix("W/").unwrap_or(tag)));
        }
        Ok(Self::Listed(listed))
    }

    pub(crate) fn contains(&self, revision: u64) -> bool {
        match self {
            Self::All => true,
            Self::Listed(listed) => listed.contains(&revision),
        }
    }
}

/// The number in an entity tag of ours: `"7"`.
fn mod_revision(tag: &str) -> Option<u64> {
    tag.strip_circumfix('"', '"')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn conditions_are_an_entity_tag_or_a_star() {
        let condition =
            |pairs: &[(&'static str, &'static str)]| WritePrecondition::of_write(&headers(pairs));
        assert_eq!(condition(&[]), Ok(None));
        assert_eq!(
            condition(&[("if-match", "\"7\"")]),
            Ok(Some(WritePrecondition::ModRevision(7)))
        );
        assert_eq!(condition(&[("if-match", "*")]), Ok(Some(WritePrecondition::Exists)));
        assert_eq!(condition(&[("if-none-match", "*")]), Ok(Some(WritePrecondition::Absent)));
        for pairs in [
            vec![("if-match", "7")],
            vec![("if-match", "W/\"7\"")],
            vec![("if-match", "\"7\", \"8\"")],
            vec![("if-none-match", "\"7\"")],
            vec![("if-match", "\"7\""), ("if-none-match", "*")],
            vec![("if-none-match", "*"), ("if-none-match", "*")],
        ] {
            assert!(condition(&pairs).is_err(), "{pairs:?}");
        }
    }

    #[test]
    fn if_none_match_matches_any_tag_of_its_list() {
        let knows = |lines: &[&'static str]| {
            let pairs: Vec<_> = lines.iter().map(|line| ("if-none-match", *line)).collect();
            IfNoneMatchRevisions::of_read(&headers(&pairs)).expect("is allowed").contains(7)
        };
        for lines in [
            &["\"7\""][..],
            &["W/\"7\""],
            &["*"],
            &["\"6\", \"7\""],
            &["\"of another\",W/\"7\""],
            &["\"6\"", "\"7\""],
        ] {
            assert!(knows(lines), "{lines:?}");
        }
        for lines in [&[][..], &["\"6\""], &["7"], &["\"77\""], &["\"a,7\""], &["w/\"7\""], &[""]] {
            assert!(!knows(lines), "{lines:?}");
        }
    }
}
