//! How a request names a lock: in its path, or in the header that guards a write.

use axum::extract::FromRequestParts;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, request::Parts};
use mainstay_service::LockGuard;

use crate::{
    extract::{context::only, query::percent_decode},
    problem::Problem,
};

const IF_LOCK: HeaderName = HeaderName::from_static("mainstay-if-lock");

/// The name of a lock: the bytes of the path after `/locks/`.
pub(crate) struct LockName(pub(crate) Bytes);

impl<S: Sync> FromRequestParts<S> for LockName {
    type Rejection = Problem;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, Problem> {
        let (_routes, name) = head.uri.path().split_once("/locks/").unwrap_or_default();
        let detail = "the name has a % in the path that is not followed by two hex digits";
        let name =
            percent_decode(name).ok_or_else(|| Problem::bad_request("bad_request", detail))?;
        Ok(Self(name.into()))
    }
}

/// The header `Mainstay-If-Lock`. It is taken out of the request before the context is read, which
/// refuses it at every route that would ignore it.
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
    Some(LockGuard { name: percent_decode(name.trim())?.into(), token })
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
            prop_assert_eq!(parse(&value), Some(LockGuard { name: name.into(), token }));
            prop_assert!(parse(&other).is_none() || other.contains("token="));
        }
    }
}
