//! The errors of operations, grouped by whether the operation may have taken effect.

pub(crate) mod limit;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{HandOverError, MembershipError, NotTaken, ProposeError, ReadIndexError};
use mainstay_kv::{AuthRefusal, QueryError, Refusal};

use self::limit::Limit;
use crate::auth::rules::Denied;

/// An operation that failed.
///
/// All but [`DoorError::OutcomeUnknown`] mean that nothing took effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DoorError {
    /// The identity lacks a permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The store refused the operation; the same request will be refused again.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// As [`DoorError::Refused`], repeated for a request with the same number or key.
    #[error(transparent)]
    RefusedBefore(Refusal),
    /// A read that cannot be served.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// A limit of this node is reached.
    #[error(
        "{}; nothing was done: retry after {} ms",
        limit.explain(of.as_deref()), retry_after.as_millis()
    )]
    Overloaded {
        /// The limit.
        limit: Limit,
        /// The user or prefix, if it has a limit of its own.
        of: Option<Arc<str>>,
        /// The time after which to retry.
        retry_after: Duration,
    },
    /// The response exceeds the size limit.
    #[error("the response has more than {limit} bytes; ask for fewer keys at a time with a limit")]
    AnswerTooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// The write was not appended to the log.
    #[error(transparent)]
    NotTaken(#[from] NotTaken),
    /// The write may or may not take effect.
    #[error("the outcome is unknown: {why}; it may or may not take effect")]
    OutcomeUnknown {
        /// The cause, as a clause.
        why: &'static str,
    },
    /// A login while authentication is disabled.
    #[error("authentication is disabled, and nobody needs to log in")]
    AuthDisabled,
    /// A new password that is too long.
    #[error("a password has at most {limit} bytes; nothing was done")]
    PasswordTooLong {
        /// The limit in bytes.
        limit: usize,
    },
    /// The deadline of a read passed.
    #[error("the read was not served within its deadline")]
    ReadTimeout,
}

/// A snapshot that failed. The log is kept until one succeeds.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The identity lacks a permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The disk failed, or the node is not in a cluster.
    #[error("no snapshot was taken")]
    Disk(#[from] std::io::Error),
}

/// A transfer of the leadership that failed or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The identity lacks a permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The leader refused, or the outcome is unknown.
    #[error(transparent)]
    HandOver(#[from] HandOverError),
}

/// A change of members that failed or has an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The identity lacks a permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The leader refused, or the outcome is unknown.
    #[error(transparent)]
    Membership(#[from] MembershipError),
}

impl DoorError {
    /// Whether the permissions have changed since the request was checked.
    pub(crate) const fn is_outdated(&self) -> bool {
        matches!(self, Self::Refused(Refusal::Auth(AuthRefusal::RevisionChanged)))
    }
}

impl From<ProposeError> for DoorError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotTaken(not_taken) => Self::NotTaken(not_taken),
            ProposeError::OutcomeUnknown { why } => Self::OutcomeUnknown { why },
        }
    }
}

impl From<ReadIndexError> for DoorError {
    fn from(error: ReadIndexError) -> Self {
        match error {
            ReadIndexError::NotTaken(not_taken) => Self::NotTaken(not_taken),
            ReadIndexError::Overloaded { retry_after } => {
                Self::Overloaded { limit: Limit::Reads, of: None, retry_after }
            }
            ReadIndexError::Timeout => Self::ReadTimeout,
        }
    }
}
