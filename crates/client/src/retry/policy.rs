//! Which failures are retried.
//!
//! | result of the attempt | read | idempotent write | other write |
//! |---|---|---|---|
//! | not sent | next endpoint | next endpoint | next endpoint |
//! | refused temporarily, without effect | retry | retry | retry |
//! | response lost | retry | retry | fails as unknown |
//! | refused permanently | fails | fails | fails |

use std::{io::ErrorKind, time::Duration};

use http::HeaderValue;
use mainstay_api::{ErrorCode, Problem, ReadOnly, TookEffect};
use mainstay_kv_types::Origin;

use crate::{
    error::{CallError, Failure},
    transport::Lane,
};

/// The lowest bandwidth between nodes that an attempt allows for, in bytes a second.
const BANDWIDTH_MIN: u64 = 128 * 1024;

/// What decides on the attempts of a call, whether it is sent alone or in a batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallRules {
    pub(super) idempotency: Idempotency,
    pub(super) lane: Lane,
    pub(super) body_bytes: usize,
    /// Whether it waits for a primary when every endpoint is one of a standby or a closed site.
    pub(super) awaits_primary: bool,
}

/// What a call does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    Read,
    Write,
    /// The renewal of a lease, which is urgent and idempotent.
    Renewal,
}

/// The effect of sending the request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Idempotency {
    /// None: it is a read.
    Read,
    /// None: the cluster recognises the repetition, or the write is idempotent.
    Idempotent,
    /// It would be applied twice.
    NotIdempotent,
}

impl CallRules {
    pub(super) const fn new(idempotency: Idempotency) -> Self {
        Self { idempotency, lane: Lane::Other, body_bytes: 0, awaits_primary: true }
    }

    /// The rules for the same write with an identity, by which the cluster recognises a retry.
    pub(super) fn with_origin(self, origin: &Origin) -> Result<Self, CallError> {
        match origin {
            Origin::Unnumbered => Ok(self),
            Origin::Key(key) if HeaderValue::from_bytes(key).is_err() => {
                Err(unsendable("an idempotency key cannot hold control characters"))
            }
            Origin::Key(_) | Origin::Session { .. } => {
                Ok(Self { idempotency: Idempotency::Idempotent, ..self })
            }
        }
    }

    pub(super) fn is_read(self) -> bool {
        self.idempotency == Idempotency::Read
    }

    pub(super) fn is_urgent(self) -> bool {
        self.lane == Lane::Urgent
    }

    /// The time that a write's body may need between the nodes: to the leader, and on to the followers.
    pub(super) fn transfer_time(self) -> Duration {
        let bytes = if self.is_read() { 0 } else { 2 * self.body_bytes as u64 };
        Duration::from_millis(1_000 * bytes / BANDWIDTH_MIN)
    }
}

/// The error for a call that cannot be sent.
pub(crate) const fn unsendable(what: &'static str) -> CallError {
    CallError { took_effect: TookEffect::No, attempts: 0, failure: Failure::Unsendable { what } }
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryDecision {
    /// Fail.
    Fail,
    /// Try another endpoint at once; if all were tried, retry after a pause.
    NextEndpoint,
    /// Try another endpoint at once; if all were tried, fail.
    NextEndpointOrFail,
    /// Retry after the backoff, but not before this duration has passed.
    RetryAfter(Duration),
}

/// Decides what to do after `failure`, according to the table above.
pub(super) fn decide(call: CallRules, failure: &Failure) -> RetryDecision {
    let repeatable = call.idempotency != Idempotency::NotIdempotent;
    match failure {
        _ if failure.is_of_closed_site() && !call.awaits_primary => {
            RetryDecision::NextEndpointOrFail
        }
        Failure::Refused(problem) => decide_on_refusal(problem, repeatable, call.is_read()),
        // Certificates do not become valid within the time of a call.
        Failure::Unreachable { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
            RetryDecision::NextEndpointOrFail
        }
        Failure::Unreachable { .. } | Failure::NotSent { .. } | Failure::Busy { .. } => {
            RetryDecision::NextEndpoint
        }
        Failure::Lost { .. } | Failure::TimedOut { .. } if repeatable => {
            RetryDecision::NextEndpoint
        }
        Failure::Malformed { .. } if repeatable => RetryDecision::NextEndpointOrFail,
        Failure::Lost { .. }
        | Failure::TimedOut { .. }
        | Failure::Cancelled { .. }
        | Failure::Malformed { .. }
        | Failure::Unsendable { .. } => RetryDecision::Fail,
    }
}

fn decide_on_refusal(problem: &Problem, repeatable: bool, is_read: bool) -> RetryDecision {
    if !is_read {
        match problem.took_effect {
            TookEffect::Yes => return RetryDecision::Fail,
            TookEffect::Unknown if !repeatable => return RetryDecision::Fail,
            TookEffect::Unknown | TookEffect::No => {}
        }
    }
    match (problem.status, problem.code()) {
        // Another node may be able to respond at once. A full store stays full until somebody frees
        // space.
        (503, ErrorCode::ShuttingDown | ErrorCode::NotReady) => RetryDecision::NextEndpoint,
        (503, ErrorCode::ReadOnly)
            if problem.read_only().is_some_and(|reason| is_transient(&reason)) =>
        {
            RetryDecision::RetryAfter(Duration::ZERO)
        }
        // Another endpoint may be one of the primary site.
        (503, ErrorCode::ReadOnly) if problem.read_only() == Some(ReadOnly::DisasterRecovery) => {
            RetryDecision::NextEndpoint
        }
        (503, ErrorCode::ReadOnly) => RetryDecision::Fail,
        (503 | 504, _) => RetryDecision::RetryAfter(Duration::ZERO),
        (429, _) => {
            RetryDecision::RetryAfter(Duration::from_millis(problem.retry_after_ms.unwrap_or(0)))
        }
        _ => RetryDecision::Fail,
    }
}

/// Whether the cause may pass without any action, so that a retry here or at another node may
/// succeed.
const fn is_transient(reason: &ReadOnly) -> bool {
    matches!(reason, ReadOnly::NoQuorum | ReadOnly::StorageFailed | ReadOnly::OldFormat)
}
