//! Exit codes: whether the command succeeded, and if not, whether it took effect.

use std::process::ExitCode;

use mainstay_client::{CallError, ErrorCode, Failure, Problem, QueueError, TookEffect, WatchError};
use mainstay_node::{JoinError, RunError};

/// The exit codes of the program. Scripts rely on the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Done,
    /// The command failed and had no effect.
    Failed,
    /// The command line is wrong, or a file that it names.
    Usage,
    /// The key or lease does not exist, or a condition did not hold.
    NotHeld,
    /// The cluster cannot do it at the moment; a later attempt may succeed.
    Unavailable,
    /// It is unknown whether the request took effect, or it did, but the result could not be
    /// printed.
    Unknown,
    /// The node's storage failed (`EX_IOERR` in sysexits.h); a supervisor should restart it.
    StorageFailed,
    /// The exit code of the child command, as shells report it.
    Command(u8),
}

impl Exit {
    /// The number.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotHeld => 3,
            Self::Unavailable => 4,
            Self::Unknown => 5,
            Self::StorageFailed => 74,
            Self::Command(code) => code,
        }
    }

    /// The exit code for `error`.
    pub(crate) fn of(error: &anyhow::Error) -> Self {
        if error.is::<UsageError>() {
            return Self::Usage;
        }
        if error.is::<ExternalServerUnavailable>() {
            return Self::Unavailable;
        }
        if let Some(RunError::Join(JoinError::TimedOut { .. })) = error.downcast_ref() {
            return Self::Unavailable;
        }
        if let Some(Interrupted(signal)) = error.downcast_ref() {
            return Self::Command(u8::try_from(128 + signal).unwrap_or(u8::MAX));
        }
        match error.downcast_ref() {
            Some(QueueError::Taken { .. }) => return Self::NotHeld,
            Some(QueueError::Lost) => return Self::Unavailable,
            Some(QueueError::Call(_) | QueueError::Watch(_)) | None => {}
        }
        if let Some(error) = error.downcast_ref::<CallError>() {
            return Self::of_call(error);
        }
        match error.downcast_ref::<WatchError>() {
            Some(WatchError::Ended { source, .. }) => Self::of_call(source),
            Some(WatchError::Compacted { .. } | WatchError::StoreReplaced) | None => Self::Failed,
        }
    }

    fn of_call(error: &CallError) -> Self {
        match (error.took_effect, &error.failure) {
            (TookEffect::Unknown, _) => Self::Unknown,
            (_, Failure::Refused(problem)) => Self::of_problem(problem),
            (
                _,
                Failure::Unreachable { .. }
                | Failure::NotSent { .. }
                | Failure::Lost { .. }
                | Failure::TimedOut { .. }
                | Failure::Cancelled { .. }
                | Failure::Busy { .. },
            ) => Self::Unavailable,
            (_, Failure::Malformed { .. } | Failure::Unsendable { .. }) => Self::Failed,
        }
    }

    fn of_problem(problem: &Problem) -> Self {
        match (problem.status, problem.code()) {
            (
                _,
                ErrorCode::NotFound
                | ErrorCode::LeaseNotFound
                | ErrorCode::Exists
                | ErrorCode::LeaseExists
                | ErrorCode::CompareFailed,
            ) => Self::NotHeld,
            (_, ErrorCode::LockBlocked | ErrorCode::LimitDiffers | ErrorCode::LockNotHeld) => {
                Self::NotHeld
            }
            (429 | 503 | 504, _) => Self::Unavailable,
            _ => Self::Failed,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// An error in the command line that was found only after parsing.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UsageError(pub(crate) String);

impl UsageError {
    /// `error` with its causes, which name the line and the key, or the file.
    pub(crate) fn of(error: impl std::error::Error) -> Self {
        Self(mainstay_world::with_causes(&error))
    }
}

/// The signal with this number ended the command while it waited. Nothing is left behind.
#[derive(Debug, thiserror::Error)]
#[error("interrupted while waiting")]
pub(crate) struct Interrupted(pub(crate) i32);

/// The command refuses to continue, for this reason. Nothing took effect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct CommandRefused(pub(crate) String);

/// The request took effect, but its result could not be printed.
#[derive(Debug, thiserror::Error)]
#[error("the request was carried out, but what it did cannot be shown")]
pub(crate) struct ResultNotPrinted;

/// A server other than a node, such as the etcd to import from, cannot be reached. Nothing took
/// effect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ExternalServerUnavailable(pub(crate) String);

/// A change of the cluster that may have taken effect. The advice for it differs from that for a
/// write; repeating a switchover, for example, would undo it.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum UnknownOutcome {
    #[error("it is unknown who leads now")]
    LeaderTransfer,
    #[error("it is unknown who is a member now")]
    MemberChange,
    #[error("the order is not known to have been carried out")]
    SiteOrder,
}

impl UnknownOutcome {
    /// Adds this context to `error` if that is the error of a call whose outcome is unknown.
    pub(crate) fn mark(self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        let error = error.into();
        let is_unknown = |call: &CallError| call.took_effect == TookEffect::Unknown;
        if error.downcast_ref().is_some_and(is_unknown) { error.context(self) } else { error }
    }

    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::LeaderTransfer => {
                "`mainstay status` shows who leads; ask again if that is not who should"
            }
            Self::MemberChange => {
                "`mainstay member list` shows who is a member; ask again if that is not as it should be"
            }
            Self::SiteOrder => {
                "`mainstay dr status` with both sites as endpoints shows which one takes writes"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use anyhow::Context;

    fn refused(status: u16, code: &str, took_effect: TookEffect) -> anyhow::Error {
        let problem = Problem {
            status,
            code: code.to_owned(),
            title: String::new(),
            detail: "a detail".to_owned(),
            took_effect,
            retry_after_ms: None,
            reason: None,
            compact_revision: None,
        };
        let failure = Failure::Refused(Box::new(problem));
        CallError { took_effect, attempts: 1, failure }.into()
    }

    #[test]
    fn each_family_of_refusals_has_its_code() {
        for (status, code, exit) in [
            (404, "not_found", Exit::NotHeld),
            (404, "lease_not_found", Exit::NotHeld),
            (409, "exists", Exit::NotHeld),
            (412, "compare_failed", Exit::NotHeld),
            (412, "lock_not_held", Exit::NotHeld),
            (400, "key_too_large", Exit::Failed),
            (410, "compacted", Exit::Failed),
            (413, "too_large", Exit::Failed),
            (429, "overloaded", Exit::Unavailable),
            (503, "no_leader", Exit::Unavailable),
            (504, "timeout", Exit::Unavailable),
        ] {
            assert_eq!(Exit::of(&refused(status, code, TookEffect::No)), exit, "{code}");
        }
    }

    #[test]
    fn an_unknown_outcome_takes_precedence_over_other_exit_codes() {
        let error = refused(503, "no_leader", TookEffect::Unknown);
        assert_eq!(Exit::of(&error), Exit::Unknown);
        assert_eq!(Exit::of(&error.context("write the key")), Exit::Unknown);
    }

    #[test]
    fn the_exit_code_of_a_watch_depends_on_why_it_ended() {
        let CallError { took_effect, attempts, failure } =
            refused(503, "no_leader", TookEffect::No).downcast().expect("a call error");
        let source = Box::new(CallError { took_effect, attempts, failure });
        let ended = WatchError::Ended { next_revision: 7, source };
        assert_eq!(Exit::of(&ended.into()), Exit::Unavailable);
        let compacted = WatchError::Compacted { compact_revision: 7 };
        assert_eq!(Exit::of(&compacted.into()), Exit::Failed);
    }

    #[test]
    fn a_usage_error_has_an_exit_code_of_its_own() {
        let usage = Err::<(), _>(UsageError("no".to_owned())).context("read the file");
        assert_eq!(Exit::of(&usage.expect_err("an error")), Exit::Usage);
        assert_eq!(Exit::of(&anyhow::anyhow!("anything")), Exit::Failed);
        assert_eq!(
            Exit::of(&ExternalServerUnavailable("nobody".to_owned()).into()),
            Exit::Unavailable
        );
    }

    #[test]
    fn a_join_timeout_has_a_retryable_exit_code_and_a_refused_join_does_not() {
        let why = "nobody".to_owned();
        let timed_out = JoinError::TimedOut { waited: Duration::from_secs(1), why: why.clone() };
        assert_eq!(Exit::of(&RunError::Join(timed_out).into()), Exit::Unavailable);
        assert_eq!(Exit::of(&RunError::Join(JoinError::NoMember { why }).into()), Exit::Failed);
    }

    #[test]
    fn the_exit_codes_are_the_documented_ones() {
        let all = [
            Exit::Done,
            Exit::Failed,
            Exit::Usage,
            Exit::NotHeld,
            Exit::Unavailable,
            Exit::Unknown,
            Exit::StorageFailed,
        ];
        assert_eq!(all.map(Exit::code), [0, 1, 2, 3, 4, 5, 74]);
    }
}
