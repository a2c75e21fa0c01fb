//! The headers that change what a request means: a route honours them, or they are refused here.
//!
//! A route that declares nothing honours none, so a new one cannot ignore any. A write is also refused
//! for a near miss of such a header.

use http::{HeaderMap, HeaderValue, Method};
use mainstay_admin::Problem;

const LEAVE_OUT: &str = "a retry of this request cannot be recognised, so leave the header out";
const IN_OPERATION: &str = "each operation of a batch has its own, in the fields idempotency_key, \
    session, if_lock, if_mod_revision and if_absent";
const NO_FALLBACK: &str = "a batch has no fallback to stale reads, so leave stale-if-error out";
const GUARD_ELSEWHERE: &str = "a lock guards only PUT and DELETE of /v1/kv/KEY, and POST /v1/txn";
const COMPARE_INSTEAD: &str =
    "write /v1/kv/KEY with If-Match or If-None-Match, or compare in a transaction";
const SEND_WHOLE: &str = "a request is for a whole value, so send all of it without this header";
const SEND_PLAIN: &str = "a body is not decompressed, so send it as it is, without this header";
const SEND_METHOD: &str = "send the request with that method, and without this header";

/// The headers that a write must not lose by a slip of the pen, with their correct spelling.
const GUARDS: [(&str, &str); 8] = [
    ("if-match", "If-Match"),
    ("if-none-match", "If-None-Match"),
    ("idempotency-key", "Idempotency-Key"),
    ("mainstay-if-lock", "Mainstay-If-Lock"),
    ("mainstay-session", "Mainstay-Session"),
    ("mainstay-session-number", "Mainstay-Session-Number"),
    ("mainstay-session-lowest-awaited", "Mainstay-Session-Lowest-Awaited"),
    ("dry-run", "?dry_run=true in the URL"),
];

/// The conditions that a route honours, each with those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Honours {
    /// None in headers, because each operation of the body has its own.
    InOperations,
    Nothing,
    /// An idempotency key, or the number of a session: the node that ran the command
    /// [remembers its response](crate::request::recent_commands).
    RetryAtNode,
    /// The same, at any node: the store recognises a retry, or it does no harm.
    Repetition,
    /// `Mainstay-If-Lock`.
    Guard,
    /// `If-Match` and `If-None-Match`.
    EntityTags,
}

impl Honours {
    /// Refuses the conditions in `headers` that are not honoured.
    pub(crate) fn check(self, method: &Method, headers: &HeaderMap) -> Result<(), Problem> {
        // A read can be repeated, and without an entity tag or a date it responds in full.
        let is_write = !method.is_safe();
        for (name, value) in headers {
            let (name, why) = match name.as_str() {
                // The usual headers, which need no further look.
                "host"
                | "content-length"
                | "content-type"
                | "accept"
                | "accept-encoding"
                | "user-agent"
                | "authorization"
                | "te"
                | "token"
                | "grpc-timeout"
                | "mainstay-timeout-ms" => continue,
                own if self == Self::InOperations
                    && (own.starts_with("mainstay-session")
                        || matches!(
                            own,
                            "idempotency-key" | "mainstay-if-lock" | "if-match" | "if-none-match"
                        )) =>
                {
                    (own, IN_OPERATION)
                }
                "cache-control"
                    if self == Self::InOperations
                        && value.to_str().is_ok_and(|it| it.contains("stale-if-error")) =>
                {
                    ("Cache-Control", NO_FALLBACK)
                }
                "idempotency-key" if is_write && self == Self::Nothing => {
                    ("Idempotency-Key", LEAVE_OUT)
                }
                session
                    if session.starts_with("mainstay-session")
                        && is_write
                        && self == Self::Nothing =>
                {
                    (session, LEAVE_OUT)
                }
                "mainstay-if-lock" if self < Self::Guard || !is_write => {
                    ("Mainstay-If-Lock", GUARD_ELSEWHERE)
                }
                "if-match" if self < Self::EntityTags => ("If-Match", COMPARE_INSTEAD),
                "if-none-match" if is_write && self < Self::EntityTags => {
                    ("If-None-Match", COMPARE_INSTEAD)
                }
                _ if !is_write => continue,
                "if-match"
                | "if-none-match"
                | "idempotency-key"
                | "mainstay-if-lock"
                | "mainstay-session"
                | "mainstay-session-number"
                | "mainstay-session-lowest-awaited" => continue,
                "if-unmodified-since" => ("If-Unmodified-Since", COMPARE_INSTEAD),
                "content-range" => ("Content-Range", SEND_WHOLE),
                "range" => ("Range", SEND_WHOLE),
                // Some programs name the character set here.
                "content-encoding" if !is_one_of(value, &["", "identity", "utf-8"]) => {
                    ("Content-Encoding", SEND_PLAIN)
                }
                "transfer-encoding" if !is_one_of(value, &["chunked"]) => {
                    ("Transfer-Encoding", SEND_PLAIN)
                }
                other @ ("x-http-method-override" | "x-http-method" | "x-method-override")
                    if !is_one_of(value, &[method.as_str()]) =>
                {
                    (other, SEND_METHOD)
                }
                other => match GUARDS.iter().find(|(guard, _right)| is_near(other, guard)) {
                    Some((_guard, right)) => {
                        let why = format!("is not known, and nothing was done; write {right}");
                        return Err(Problem::bad_header(other, &why));
                    }
                    None if other == "if" || other.starts_with("if-") => (other, COMPARE_INSTEAD),
                    None => continue,
                },
            };
            let why = format!("cannot be honoured here, and nothing was done: {why}");
            return Err(Problem::bad_header(name, &why));
        }
        Ok(())
    }
}

fn is_one_of(value: &HeaderValue, words: &[&str]) -> bool {
    words.iter().any(|word| value.as_bytes().eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether the names differ only in two adjacent characters, apart from `_` for `-` and a leading `x-`.
fn is_near(sent: &str, known: &str) -> bool {
    let sent = sent.strip_prefix("x-").unwrap_or(sent);
    let is_same = |&(sent, known): &(u8, u8)| sent == known || (sent, known) == (b'_', b'-');
    let start = sent.bytes().zip(known.bytes()).take_while(is_same).count();
    let end = sent.bytes().rev().zip(known.bytes().rev()).take_while(is_same).count();
    let shared = (start + end).min(sent.len()).min(known.len());
    shared + 2 >= sent.len().max(known.len())
}
