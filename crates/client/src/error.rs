//! The errors of calls, and whether a failed call took effect.
//!
//! After a failed write, the caller needs to know not only the cause but also whether the write
//! took effect. [`CallError`] tells both for all attempts together: if the response to the first
//! attempt was lost and the second one was refused because there is no leader, the outcome is
//! unknown.

use std::{io, sync::Arc, time::Duration};

use http::StatusCode;
use mainstay_api::{ErrorCode, Problem, TookEffect};
use mainstay_world::with_causes;

use crate::endpoint::Endpoint;

/// The error of a call.
#[derive(Debug, thiserror::Error)]
#[error("the request failed {}", clause(*.took_effect))]
pub struct CallError {
    /// Whether the request took effect, as far as known; reads never do.
    pub took_effect: TookEffect,
    /// The number of attempts.
    pub attempts: u32,
    /// The failure of the last attempt.
    #[source]
    pub failure: Failure,
}

impl CallError {
    /// The machine-readable error code, if a node refused the request.
    #[must_use]
    pub fn code(&self) -> Option<&str> {
        self.problem().map(|problem| problem.code.as_str())
    }

    /// The error code as an enum, if a node refused the request.
    #[must_use]
    pub fn error_code(&self) -> Option<ErrorCode> {
        self.problem().map(Problem::code)
    }

    /// Whether a node refused the request with this error code.
    #[must_use]
    pub fn has_code(&self, code: ErrorCode) -> bool {
        self.error_code() == Some(code)
    }

    /// The problem document, if a node refused the request.
    #[must_use]
    pub const fn problem(&self) -> Option<&Problem> {
        match &self.failure {
            Failure::Refused(problem) => Some(problem),
            _ => None,
        }
    }
}

const fn clause(took_effect: TookEffect) -> &'static str {
    match took_effect {
        TookEffect::Yes => "after it took effect",
        TookEffect::No => "and had no effect",
        TookEffect::Unknown => "and it is unknown whether it took effect",
    }
}

/// Why an attempt failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The node returned a problem document.
    #[error(transparent)]
    Refused(Box<Problem>),
    /// Connecting failed; nothing was sent.
    #[error("{endpoint} cannot be reached")]
    Unreachable {
        /// The node.
        endpoint: Endpoint,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The connection was closed before the request was sent.
    #[error("the connection to {endpoint} closed before the request was sent")]
    NotSent {
        /// The node.
        endpoint: Endpoint,
        /// The cause.
        #[source]
        source: Arc<hyper::Error>,
    },
    /// The request was sent at least partly, but the connection was closed before the response.
    #[error("the connection to {endpoint} broke before an answer came")]
    Lost {
        /// The node.
        endpoint: Endpoint,
        /// The cause.
        #[source]
        source: Arc<hyper::Error>,
    },
    /// There was no response in time.
    #[error("{endpoint} did not answer within {} ms", .waited.as_millis())]
    TimedOut {
        /// The node.
        endpoint: Endpoint,
        /// How long this attempt waited.
        waited: Duration,
    },
    /// All connections allowed to this endpoint were in use until the deadline.
    #[error("all connections to {endpoint} were busy for {} ms", .waited.as_millis())]
    Busy {
        /// The node.
        endpoint: Endpoint,
        /// How long this attempt waited.
        waited: Duration,
    },
    /// The node cancelled a watch, which continues at another node.
    #[error("{endpoint} ended the watch: {reason}")]
    Cancelled {
        /// The node.
        endpoint: Endpoint,
        /// One of the reasons in `docs/programs/http.md`, such as `slow` or `no_leader`.
        reason: String,
    },
    /// The response does not belong to this API, or to this version of it.
    #[error("the response of {endpoint} is not one of Mainstay's API: {what}")]
    Malformed {
        /// The node.
        endpoint: Endpoint,
        /// What is wrong with the response.
        what: String,
    },
    /// The request cannot be represented in HTTP; nothing was sent.
    #[error("the request cannot be sent: {what}")]
    Unsendable {
        /// The reason.
        what: &'static str,
    },
}

impl Failure {
    /// Whether a node has refused the request because its site is a standby, or is closed.
    pub(crate) fn is_of_closed_site(&self) -> bool {
        let is_closed = Some(mainstay_api::ReadOnly::DisasterRecovery);
        matches!(self, Self::Refused(problem) if problem.read_only() == is_closed)
    }

    /// The same failure, for another call of the same batch.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Refused(problem) => Self::Refused(problem.clone()),
            Self::Unreachable { endpoint, source } => Self::Unreachable {
                endpoint: endpoint.clone(),
                source: io::Error::new(source.kind(), with_causes(source)),
            },
            Self::NotSent { endpoint, source } => {
                Self::NotSent { endpoint: endpoint.clone(), source: Arc::clone(source) }
            }
            Self::Lost { endpoint, source } => {
                Self::Lost { endpoint: endpoint.clone(), source: Arc::clone(source) }
            }
            Self::TimedOut { endpoint, waited } => {
                Self::TimedOut { endpoint: endpoint.clone(), waited: *waited }
            }
            Self::Busy { endpoint, waited } => {
                Self::Busy { endpoint: endpoint.clone(), waited: *waited }
            }
            Self::Cancelled { endpoint, reason } => {
                Self::Cancelled { endpoint: endpoint.clone(), reason: reason.clone() }
            }
            Self::Malformed { endpoint, what } => {
                Self::Malformed { endpoint: endpoint.clone(), what: what.clone() }
            }
            Self::Unsendable { what } => Self::Unsendable { what },
        }
    }

    /// Whether the attempt may have taken effect, assuming that the request is a write.
    pub(crate) fn took_effect(&self) -> TookEffect {
        match self {
            Self::Refused(problem) => problem.took_effect,
            Self::Unreachable { .. }
            | Self::NotSent { .. }
            | Self::Busy { .. }
            | Self::Cancelled { .. }
            | Self::Unsendable { .. } => TookEffect::No,
            Self::Lost { .. } | Self::TimedOut { .. } | Self::Malformed { .. } => {
                TookEffect::Unknown
            }
        }
    }
}

/// Converts an unsuccessful response to a failure.
pub(crate) fn refusal(endpoint: &Endpoint, status: StatusCode, body: &[u8]) -> Failure {
    match problem_of(status, body) {
        Some(problem) => Failure::Refused(Box::new(problem)),
        None => Failure::Malformed {
            endpoint: endpoint.clone(),
            what: format!("status {status} without a problem document"),
        },
    }
}

/// Parses a problem document; `None` if `body` is not one.
pub(crate) fn problem_of(status: StatusCode, body: &[u8]) -> Option<Problem> {
    let problem: Problem = serde_json::from_slice(body).ok()?;
    Some(Problem { status: status.as_u16(), ..problem })
}

/// Whether this response also settles the outcome of all earlier attempts.
///
/// If the request is invalid or was evaluated, that holds for every attempt. If it was rejected
/// without evaluation, nothing is known about earlier attempts.
pub(crate) fn settles_earlier_attempts(problem: &Problem) -> bool {
    (400..500).contains(&problem.status)
        && !matches!(problem.status, 408 | 429)
        && !matches!(problem.code(), ErrorCode::SessionEnded | ErrorCode::SessionNumber)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(status: u16, code: &str) -> Problem {
        let body = format!(r#"{{"status":{status},"code":"{code}","took_effect":"no"}}"#);
        problem_of(StatusCode::from_u16(status).expect("a status"), body.as_bytes())
            .expect("a problem")
    }

    #[test]
    fn the_http_status_takes_precedence_and_other_bodies_are_not_problem_documents() {
        let body = br#"{"status":503,"code":"new"}"#;
        let problem = problem_of(StatusCode::BAD_GATEWAY, body).expect("a problem");
        assert_eq!(problem.status, 502);
        assert!(problem_of(StatusCode::BAD_GATEWAY, b"<html>").is_none());
    }

    #[test]
    fn only_an_evaluated_request_settles_the_outcome_of_earlier_attempts() {
        assert!(settles_earlier_attempts(&problem(412, "compare_failed")));
        assert!(settles_earlier_attempts(&problem(400, "key_empty")));
        assert!(!settles_earlier_attempts(&problem(503, "no_leader")));
        assert!(!settles_earlier_attempts(&problem(429, "overloaded")));
        assert!(!settles_earlier_attempts(&problem(409, "session_ended")));
        assert!(!settles_earlier_attempts(&problem(400, "session_number")));
    }
}
