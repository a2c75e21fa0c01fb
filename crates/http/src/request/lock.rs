//! How a request names a lock: in its path, or in the header that guards a write.

use axum::extract::FromRequestParts;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, Uri, request::Parts};
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_service::{LockGuard, LockName};

use crate::{
    request::{
        context::only,
        query::{Base64Bytes, percent_decode},
    },
    response::problem::ErrorResponse,
};

const IF_LOCK: HeaderName = HeaderName::from_static("mainstay-if-lock");

/// How the paths of single locks begin.
const PREFIX: &str = "/v1/locks/";

/// Whether a request is for one lock, in which case a final slash must not be ignored.
/// `/v1/locks/` is the list of locks, unless a parameter gives a name.
pub(crate) fn is_for_one_lock(uri: &Uri) -> bool {
    let has_name = |query: &str| query.split('&').any(|part| part.starts_with("name_base64"));
    let in_path = uri.path().strip_prefix(PREFIX);
    in_path.is_some_and(|name| !name.is_empty() || uri.query().is_some_and(has_name))
}

/// The name of a lock as it stands in the path, after `/locks/`.
pub(crate) struct LockPath(String);

impl LockPath {
    /// The name, from the path or the parameter.
    pub(crate) fn or(self, name_base64: Base64Bytes) -> Result<LockName, Problem> {
        self.check_final_slash()?;
        Ok(name_base64.or_path("name", PREFIX, &self.0)?.into())
    }

    /// Rejects a final slash that is not encoded. Clients and proxies add, drop and decode such a
    /// slash, so two programs that mean the same lock could each get another one.
    fn check_final_slash(&self) -> Result<(), Problem> {
        let stem = self.0.trim_end_matches('/');
        let slashes = "%2F".repeat(self.0.len() - stem.len());
        if slashes.is_empty() {
            return Ok(());
        }
        let without = if stem.is_empty() { "?name_base64=" } else { stem };
        let detail = format!(
            "the name of the lock ends with a slash that is not encoded, so nothing was done; \
             write {PREFIX}{without} for the lock without the slash, or {PREFIX}{stem}{slashes} \
             for the lock with it; if a proxy decodes the path, use the parameter name_base64"
        );
        Err(Problem::bad_request(ErrorCode::BadRequest, detail))
    }
}

impl<S: Sync> FromRequestParts<S> for LockPath {
    type Rejection = ErrorResponse;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, ErrorResponse> {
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
    type Rejection = ErrorResponse;

    async fn from_request_parts(head: &mut Parts, _state: &S) -> Result<Self, ErrorResponse> {
        Ok(Self::take(&mut head.headers)?)
    }
}

/// Reads the value of the header.
pub(crate) fn parse(value: &str) -> Option<LockGuard> {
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
