//! The headers that make a request conditional: a route honours them, or they are refused here.
//!
//! A route that declares nothing honours none, so a new one cannot ignore any.

use http::{HeaderMap, Method};

use crate::problem::Problem;

const LEAVE_OUT: &str = "a retry of this request cannot be recognised, so leave the header out";
const GUARD_ELSEWHERE: &str = "a lock guards only PUT and DELETE of /v1/kv/KEY, and POST /v1/txn";
const COMPARE_INSTEAD: &str =
    "write /v1/kv/KEY with If-Match or If-None-Match, or compare in a transaction";

/// The conditions that a route honours, each with those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Honours {
    Nothing,
    /// An idempotency key, or the number of a session: the node that ran the command
    /// [remembers its response](crate::recent_commands).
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
        for name in headers.keys() {
            let (name, why) = match name.as_str() {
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
                "if-unmodified-since" if is_write => ("If-Unmodified-Since", COMPARE_INSTEAD),
                _ => continue,
            };
            let why = format!("cannot be honoured here, and nothing was done: {why}");
            return Err(Problem::bad_header(name, &why));
        }
        Ok(())
    }
}
