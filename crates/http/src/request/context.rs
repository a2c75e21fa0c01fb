//! The request context of a request to the native API, created from its connection and headers.
//!
//! The headers are read in one pass, because this is on the path of every request. Unknown headers
//! that start with `Mainstay-` are refused, because ignoring a misspelt one could lose a condition
//! or a session. All other unknown headers are ignored.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, request::Parts};
use mainstay_admin::Problem;
use mainstay_api::{ErrorCode, IDEMPOTENCY_KEY_BYTES_MAX, decode_base64};
use mainstay_kv::{Origin, auth::Secret};
use mainstay_service::{Identity, Priority, Remote, RequestContext};
use mainstay_world::Instant;

/// The timeout of a request that does not specify one.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The longest timeout that a client may request.
pub(crate) const TIMEOUT_MAX_MS: u64 = 60_000;

/// Creates the context of a request that arrived from `client` at `started`.
pub(crate) fn read(
    client: impl Into<Remote>,
    started: Instant,
    priority: Priority,
    head: &Parts,
) -> Result<RequestContext, Problem> {
    let Parts { method, headers, extensions, .. } = head;
    let mut timeout_ms = None;
    let mut traceparent = None;
    let mut stale_if_error = None;
    let mut idempotency = Idempotency::default();
    let mut credentials = None;
    for (name, value) in headers {
        let name = name.as_str();
        match name {
            "mainstay-timeout-ms" => once(&mut timeout_ms, name, number(name, value)?)?,
            "mainstay-session" => once(&mut idempotency.session, name, number(name, value)?)?,
            "mainstay-session-number" => {
                once(&mut idempotency.session_number, name, number(name, value)?)?;
            }
            "mainstay-session-lowest-awaited" => {
                once(&mut idempotency.session_lowest_awaited, name, number(name, value)?)?;
            }
            "idempotency-key" => once(&mut idempotency.key, name, value)?,
            "authorization" => once(&mut credentials, name, credentials_in(value)?)?,
            "traceparent" => traceparent = Some(value),
            "cache-control" => stale_if_error = stale_if_error_in(value)?.or(stale_if_error),
            other if other.starts_with("mainstay-") => {
                return Err(Problem::bad_header(other, "is not known"));
            }
            _ => {}
        }
    }
    if !timeout_ms.is_none_or(|ms| (1..=TIMEOUT_MAX_MS).contains(&ms)) {
        return Err(Problem::bad_header("Mainstay-Timeout-Ms", "is 1 to 60000 milliseconds"));
    }
    let identity = credentials.unwrap_or_else(|| Identity::of(None, extensions.get()));
    let deadline = started + timeout_ms.map_or(TIMEOUT_DEFAULT, Duration::from_millis);
    let mut context = RequestContext::new(identity, client, deadline, priority);
    if let Some(traceparent) = traceparent {
        context.join_trace(traceparent.as_bytes());
    }
    // Reads are idempotent, and only they can fall back.
    if method.is_safe() {
        context.stale_if_error = stale_if_error;
    } else {
        context.origin = idempotency.origin()?;
    }
    Ok(context)
}

/// The directive `stale-if-error` of RFC 5861 in the header `Cache-Control`.
fn stale_if_error_in(value: &HeaderValue) -> Result<Option<Duration>, Problem> {
    let directives = value.to_str().unwrap_or_default().split(',').map(str::trim);
    let mut directives = directives.map(|one| one.split_once('=').unwrap_or((one, "")));
    let found = directives.find(|(name, _seconds)| name.eq_ignore_ascii_case("stale-if-error"));
    let seconds = found.map(|(_name, seconds)| seconds.trim_matches('"').parse()).transpose();
    let why = "gives stale-if-error a whole number of seconds";
    Ok(seconds.map_err(|_| Problem::bad_header("Cache-Control", why))?.map(Duration::from_secs))
}

/// The credentials in the header `Authorization`: a token, or a name and a password.
fn credentials_in(value: &HeaderValue) -> Result<Identity, Problem> {
    let malformed = || Problem::bad_header("Authorization", "is Bearer TOKEN or Basic CREDENTIALS");
    let (scheme, rest) = value
        .as_bytes()
        .iter()
        .position(|byte| *byte == b' ')
        .map(|at| value.as_bytes().split_at(at))
        .ok_or_else(malformed)?;
    let rest = rest.trim_ascii();
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Ok(Identity::Token(Bytes::copy_from_slice(rest)));
    }
    let decoded = scheme.eq_ignore_ascii_case(b"basic").then(|| decode_base64(rest)).flatten();
    let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(malformed)?;
    let (user, password) = decoded.split_once(':').ok_or_else(malformed)?;
    let password = Secret::new(Bytes::copy_from_slice(password.as_bytes()));
    Ok(Identity::Password { user: user.into(), password })
}

/// The headers by which a repeated write is recognised.
#[derive(Default)]
struct Idempotency<'a> {
    key: Option<&'a HeaderValue>,
    session: Option<u64>,
    session_number: Option<u64>,
    session_lowest_awaited: Option<u64>,
}

impl Idempotency<'_> {
    fn origin(&self) -> Result<Origin, Problem> {
        match (self.session, self.session_number, self.key) {
            (None, None, None) if self.session_lowest_awaited.is_none() => Ok(Origin::Unnumbered),
            (Some(session), Some(number), None) => {
                numbered(session, number, self.session_lowest_awaited.unwrap_or(number))
            }
            (None, None, Some(key)) => {
                if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
                    return Err(Problem::bad_header("Idempotency-Key", "has 1 to 64 bytes"));
                }
                Ok(Origin::Key(Bytes::copy_from_slice(key.as_bytes())))
            }
            (_, _, Some(_)) => Err(Problem::bad_header(
                "Idempotency-Key",
                "and the session headers exclude each other",
            )),
            _ => Err(Problem::bad_header(
                "Mainstay-Session",
                "and Mainstay-Session-Number come together",
            )),
        }
    }
}

/// The origin of a write in a session.
pub(crate) fn numbered(session: u64, number: u64, lowest_awaited: u64) -> Result<Origin, Problem> {
    if number == 0 || lowest_awaited > number {
        return Err(Problem::bad_request(
            ErrorCode::SessionNumber,
            "writes of a session are numbered from 1, and the lowest awaited number cannot be \
             above that of the write",
        ));
    }
    Ok(Origin::Session { session, number, lowest_awaited })
}

/// Stores the value of a header. A duplicate is refused, because one of the two values would be
/// ignored silently.
fn once<T>(slot: &mut Option<T>, name: &str, value: T) -> Result<(), Problem> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_first) => Err(Problem::bad_header(name, "is given twice")),
    }
}

/// The value of a header that may occur once.
pub(crate) fn only<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a HeaderValue>, Problem> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (_, Some(_second)) => Err(Problem::bad_header(name.as_str(), "is given twice")),
        (value, None) => Ok(value),
    }
}

/// Parses a whole number.
pub(crate) fn number(name: &str, value: &HeaderValue) -> Result<u64, Problem> {
    let parsed = value.to_str().ok().and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| Problem::bad_header(name, "is not a whole number"))
}

#[cfg(test)]
mod tests {
    use http::{Method, Request};

    use std::net::SocketAddr;

    use super::*;

    fn head(method: &Method, pairs: &[(&'static str, &'static str)]) -> Parts {
        let mut request = Request::builder().method(method);
        for (name, value) in pairs {
            request = request.header(*name, *value);
        }
        request.body(()).expect("is a request").into_parts().0
    }

    fn read_as(
        method: &Method,
        pairs: &[(&'static str, &'static str)],
    ) -> Result<RequestContext, Problem> {
        let client = SocketAddr::from(([127, 0, 0, 1], 40_000));
        read(client, Instant::now(), Priority::Write, &head(method, pairs))
    }

    fn origin(pairs: &[(&'static str, &'static str)]) -> Result<Origin, Problem> {
        Ok(read_as(&Method::POST, pairs)?.origin)
    }

    #[test]
    fn a_write_is_made_repeatable_by_a_key_or_by_a_session() {
        assert_eq!(origin(&[]), Ok(Origin::Unnumbered));
        let key = Origin::Key(Bytes::from_static(b"k"));
        assert_eq!(origin(&[("idempotency-key", "k")]), Ok(key));
        let session = [("mainstay-session", "3"), ("mainstay-session-number", "9")];
        assert_eq!(
            origin(&session),
            Ok(Origin::Session { session: 3, number: 9, lowest_awaited: 9 })
        );
        let lowest = [session[0], session[1], ("mainstay-session-lowest-awaited", "4")];
        assert_eq!(
            origin(&lowest),
            Ok(Origin::Session { session: 3, number: 9, lowest_awaited: 4 })
        );
    }

    #[test]
    fn credentials_are_a_token_or_a_name_and_a_password() {
        let identity = |value| {
            read_as(&Method::GET, &[("authorization", value)]).map(|context| context.identity)
        };
        assert_eq!(identity("Bearer abc"), Ok(Identity::Token(Bytes::from_static(b"abc"))));
        let password = Secret::new(Bytes::from_static(b"a:b"));
        let expected = Identity::Password { user: "ann".into(), password };
        assert_eq!(identity("Basic YW5uOmE6Yg=="), Ok(expected));
        assert_eq!(read_as(&Method::GET, &[]).expect("reads").identity, Identity::Anonymous);
        for malformed in ["", "abc", "Basic", "Basic !", "Basic YW5u", "Digest abc"] {
            assert!(identity(malformed).is_err(), "{malformed}");
        }
    }

    #[test]
    fn headers_that_contradict_themselves_are_refused() {
        let long: &'static str =
            "0123456789012345678901234567890123456789012345678901234567890123x";
        for (pairs, code) in [
            (vec![("mainstay-session", "3")], ErrorCode::BadHeader),
            (vec![("mainstay-session-number", "3")], ErrorCode::BadHeader),
            (vec![("mainstay-session-lowest-awaited", "3")], ErrorCode::BadHeader),
            (vec![("idempotency-key", "")], ErrorCode::BadHeader),
            (vec![("idempotency-key", long)], ErrorCode::BadHeader),
            (vec![("idempotency-key", "k"), ("mainstay-session", "3")], ErrorCode::BadHeader),
            (
                vec![("mainstay-session", "3"), ("mainstay-session-number", "0")],
                ErrorCode::SessionNumber,
            ),
            (vec![("mainstay-sesion", "3")], ErrorCode::BadHeader),
            (vec![("mainstay-timeout-ms", "0")], ErrorCode::BadHeader),
            (vec![("mainstay-timeout-ms", "60001")], ErrorCode::BadHeader),
            (vec![("mainstay-timeout-ms", "soon")], ErrorCode::BadHeader),
        ] {
            let problem = origin(&pairs).expect_err("is refused");
            assert_eq!(problem.code(), code, "{pairs:?}");
        }
    }

    #[test]
    fn a_read_may_allow_a_stale_response_among_other_directives() {
        let allowed = |value| {
            read_as(&Method::GET, &[("cache-control", value)]).map(|read| read.stale_if_error)
        };
        assert_eq!(allowed("no-cache, Stale-If-Error=30"), Ok(Some(Duration::from_secs(30))));
        assert_eq!(allowed("max-age=0"), Ok(None));
        for malformed in ["stale-if-error", "stale-if-error=-1", "stale-if-error=1s"] {
            assert!(allowed(malformed).is_err(), "{malformed}");
        }
    }

    #[test]
    fn idempotency_headers_of_a_read_are_ignored() {
        for pairs in [[("idempotency-key", "k")], [("mainstay-session", "3")]] {
            let context = read_as(&Method::GET, &pairs).expect("a read is not refused for them");
            assert_eq!(context.origin, Origin::Unnumbered, "{pairs:?}");
        }
    }

    #[test]
    fn the_deadline_counts_from_the_arrival_of_the_request() {
        let (client, started) = (SocketAddr::from(([127, 0, 0, 1], 40_000)), Instant::now());
        for (pairs, wanted_ms) in [(&[][..], 5_000), (&[("mainstay-timeout-ms", "70")], 70)] {
            let context = read(client, started, Priority::Read, &head(&Method::GET, pairs));
            let deadline = context.expect("reads").deadline;
            assert_eq!(deadline, started + Duration::from_millis(wanted_ms));
        }
    }
}
