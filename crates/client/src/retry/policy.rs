//! Which failures are retried.
//!
//! | result of the attempt | read | idempotent write | other write |
//! |---|---|---|---|
//! | not sent | next endpoint | next endpoint | next endpoint |
//! | refused temporarily, without effect | retry | retry | retry |
//! | response lost | retry | retry | fails as unknown |
//! | refused permanently | fails | fails | fails |

use std::{io::ErrorKind, time::Duration};

use mainstay_api::{ErrorCode, Problem, ReadOnly, TookEffect};

use super::call::{Call, Idempotency};
use crate::error::Failure;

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
pub(super) fn decide(call: &Call, failure: &Failure) -> RetryDecision {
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
