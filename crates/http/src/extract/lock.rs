//! How a request names a lock: in its path, or in the header that guards a write.

use axum::extract::FromRequestParts;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, Uri, request::Parts};
use mainstay_service::{LockGuard, LockName};

use crate::{
    extract::{
        context::only,
        query::{Base64Bytes, percent_decode},
    },
    problem::Problem,
};

const IF_LOCK: HeaderName = HeaderName::from_static("mainstay-if-lock");

/// How the paths of single locks begin.
const PREFIX: &str = "/v1/locks/";

/// Whether a request is for one lock, whose name may end with a slash. `/v1/locks/` is the list of
/// locks, unless a parameter gives a name.
pub(crate) fn is_for_one_lock(uri: &Uri) -> bool {
    let has_name = |query: &str| query.split('&').any(|part| part.starts_with("name_base64"));
    let in_path = uri.path().strip_prefix(PREFIX);
    in_path.is_some_and(|name| !name.is_empty() || uri.query().is_some_and(has_name))
}

/// The name of a lock as it stands in the path, after `/locks/`.
pub(crate) struct LockPath(String);

impl LockPath {
    /// The name, from the path or the parameter. Only a slash that is not encoded may be one that
    /// the client expects to be ignored.
    pub(crate) fn or(self, name_base64: Base64Bytes) -> Result<LockName, Problem> {
        let name = name_base64.or_path("name", PREFIX, &self.0)?;
        Ok(if self.0.ends_with('/') { LockName::with_optional_slash(name) } else { name.into() })
    }
}

impl<S: Sync> FromRequestParts<S> for LockPath {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, Problem> {
        let (_routes, name) = head.uri.path().split_once("/locks/").unwrap_or_default();
        Ok(Self(name.to_owned()))
    }
}

/// The header `Mainstay-If-Lock`. It is taken out of the request before the context is read, which
/// does not know it.
pub(crate) struct IfLock(pub(crate) Option<Box<LockGuard>>);

impl IfLock {
    pub(crate) fn take(headers: &mut HeaderMap) -> Result<Self, Problem> {
        let Some(value) = only(headers, &IF_LOCK)? else { return Ok(Self(None)) };
        let why = "is NAME; token=TOKEN, with the name as in a path";
        let guard = str::from_utf8(value.as_bytes()).ok().and_then(parse);
        let guard = guard.ok_or_else(|| Problem::bad_header("Mainstay-If-Lock", why))?;
        headers.remove(IF_LOCK);
        Ok(Self(Some(Box::new(guard))))
    }
}

impl<S: Sync> FromRequestParts<S> for IfLock {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, Problem> {
        Self::take(&mut head.headers)
    }
}

fn parse(value: &str) -> Option<LockGuard> {
    let (name, token) = value.rsplit_once(';')?;
    let token = token.trim().strip_prefix("token=")?.trim_matches('"').parse().ok()?;
    Some(LockGuard { name: Bytes::from(percent_decode(name.trim())?).into(), token })
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_guard_without_a_token_is_refused() {
        for value in ["jobs", "jobs;", "jobs; token=", "jobs; token=x", "jobs; 7", "%; token=7"] {
            assert_eq!(parse(value), None, "{value}");
        }
    }

    proptest! {
        #[test]
        fn any_name_and_token_are_read_back(name: Vec<u8>, token: u64, other: String) {
            let value = format!("{}; token={token}", percent_encode(&name, NON_ALPHANUMERIC));
            prop_assert_eq!(parse(&value), Some(LockGuard { name: Bytes::from(name).into(), token }));
            prop_assert!(parse(&other).is_none() || other.contains("token="));
        }
    }
}
