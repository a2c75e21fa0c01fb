//! Which failures are retried.
//!
//! | result of the attempt | read | idempotent write | other write |
//! |---|---|---|---|
//! | not sent | next endpoint | next endpoint | next endpoint |
//! | refused temporarily, without effect | retry | retry | retry |
//! | answer lost | retry | retry | fails as unknown |
//! | refused permanently | fails | fails | fails |

use std::{io::ErrorKind, time::Duration};

use mainstay_api::{Problem, ReadOnly, TookEffect};

use super::call::{Call, Repeat};
use crate::error::Failure;

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Fail.
    Final,
    /// Try another endpoint at once; if all were tried, retry after a pause.
    Elsewhere,
    /// Try another endpoint at once; if all were tried, fail.
    ElsewhereOnly,
    /// Retry after the backoff, but not before this duration has passed.
    After(Duration),
}

/// Decides what to do after `failure`, according to the table above.
pub(super) fn verdict(call: &Call, failure: &Failure) -> Verdict {
    let repeatable = call.repeat != Repeat::Twice;
    match failure {
        Failure::Refused(problem) => verdict_on_refusal(problem, repeatable, call.is_read()),
        // Certificates do not become valid within the time of a call.
        Failure::Unreachable { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
            Verdict::ElsewhereOnly
        }
        Failure::Unreachable { .. } | Failure::NotSent { .. } | Failure::Busy { .. } => {
            Verdict::Elsewhere
        }
        Failure::Lost { .. } | Failure::TimedOut { .. } if repeatable => Verdict::Elsewhere,
        Failure::Malformed { .. } if repeatable => Verdict::ElsewhereOnly,
        Failure::Lost { .. }
        | Failure::TimedOut { .. }
        | Failure::Cancelled { .. }
        | Failure::Malformed { .. }
        | Failure::Unsendable { .. } => Verdict::Final,
    }
}

fn verdict_on_refusal(problem: &Problem, repeatable: bool, is_read: bool) -> Verdict {
    if !is_read {
        match problem.took_effect {
            TookEffect::Yes => return Verdict::Final,
            TookEffect::Unknown if !repeatable => return Verdict::Final,
            TookEffect::Unknown | TookEffect::No => {}
        }
    }
    match (problem.status, problem.code.as_str()) {
        // Another node may be able to answer at once. A full store stays full until somebody frees
        // space.
        (503, "shutting_down" | "not_ready") => Verdict::Elsewhere,
        (503, "read_only") if problem.read_only().is_some_and(|reason| passes(&reason)) => {
            Verdict::After(Duration::ZERO)
        }
        // Another endpoint may be one of the primary site.
        (503, "read_only") if problem.read_only() == Some(ReadOnly::DisasterRecovery) => {
            Verdict::Elsewhere
        }
        (503, "read_only") => Verdict::Final,
        (503 | 504, _) => Verdict::After(Duration::ZERO),
        (429, _) => Verdict::After(Duration::from_millis(problem.retry_after_ms.unwrap_or(0))),
        _ => Verdict::Final,
    }
}

/// Whether the cause may pass without any action, so that a retry here or at another node may
/// succeed.
pub(crate) const fn passes(reason: &ReadOnly) -> bool {
    matches!(reason, ReadOnly::NoQuorum | ReadOnly::StorageFailed)
}
