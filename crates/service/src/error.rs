//! The error of all operations of the service, and its causes.

pub(crate) mod limit;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{ProposeError, ReadIndexError, ReadOnlyReason, RequestRejection};
use mainstay_kv::{AuthRefusal, QueryError, Refusal};
use mainstay_peer::message::{HandOverError, MembershipError};
use mainstay_replica::values::load::ValueError;

use self::limit::Limit;

/// Why an operation of the service failed.
///
/// Nothing took effect, except with [`Self::OutcomeUnknown`], [`Self::ResponseLost`], and the
/// unknown outcomes in [`Self::HandOver`] and [`Self::Membership`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// The identity lacks a permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The store refused the operation; the same request will be refused again.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// As [`ServiceError::Refused`], repeated for a request with the same number or key.
    #[error(transparent)]
    RefusedBefore(Refusal),
    /// A read that cannot be served.
    #[error(transparent)]
    Query(#[from] QueryError),
    /// A limit of this node is reached.
    #[error(
        "{}; nothing was done{}: retry after {} ms",
        limit.explain(of.as_deref()),
        client.as_ref().map_or_else(String::new, |client| format!(" for {client}")),
        retry_after.as_millis()
    )]
    Overloaded {
        /// The limit.
        limit: Limit,
        /// The user or prefix, if it has a limit of its own; otherwise how much is used.
        of: Option<Arc<str>>,
        /// The user and the address of the request.
        client: Option<Arc<str>>,
        /// The time after which to retry.
        retry_after: Duration,
    },
    /// The response exceeds the size limit.
    #[error("the response has more than {limit} bytes; ask for fewer keys at a time with a limit")]
    ResponseTooLarge {
        /// The limit in bytes.
        limit: usize,
    },
    /// The write was not appended to the log.
    #[error(transparent)]
    RequestRejection(#[from] RequestRejection),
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
    #[error(
        "the read was not served within its deadline: the node is overloaded or has no contact with \
         a quorum; a stale read needs no quorum"
    )]
    ReadTimeout,
    /// A cold value cannot be read from this node's disk.
    #[error("{0}; nothing was done: ask another member, and see mainstay status for the repair")]
    ValueUnreadable(Box<ValueError>),
    /// A transaction was applied, but the pairs of its response could not be read afterwards.
    #[error(
        "the write took effect at revision {revision}, so do not repeat it, but the keys of its \
         response could not be read: {cause}"
    )]
    ResponseLost {
        /// The store's revision after the transaction.
        revision: u64,
        /// Why the read failed.
        cause: Box<Self>,
    },
    /// The disk failed, or the node is not in a cluster. The log is kept until a snapshot succeeds.
    #[error("no snapshot was taken, and nothing is lost: {0}")]
    SnapshotFailed(String),
    /// The leader refused to transfer the leadership, or the outcome is unknown.
    #[error(transparent)]
    HandOver(#[from] HandOverError),
    /// The leader refused to change the members, or the outcome is unknown.
    #[error(transparent)]
    Membership(#[from] MembershipError),
}

/// Why an access was denied. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The client did not identify itself.
    #[error("this cluster needs a user; nothing was done: log in, as with mainstay --user NAME")]
    NoUser,
    /// The token is unknown, has ended, or belongs to credentials that were changed.
    #[error("the token is not valid, or no longer; nothing was done: log in again")]
    InvalidToken,
    /// The user or the password is wrong; the error does not reveal which.
    #[error("there is no such user with that password; nothing was done")]
    WrongPassword,
    /// Too many wrong passwords in a row.
    #[error(
        "too many wrong passwords for this user from this address; retry after {} ms",
        retry_after.as_millis()
    )]
    TooManyFailures {
        /// The time until the next attempt is allowed.
        retry_after: Duration,
    },
    /// The user lacks a permission.
    #[error("the user {user:?} lacks {missing}; nothing was done")]
    NotPermitted {
        /// The user.
        user: String,
        /// What the request needs, as a noun phrase.
        missing: String,
    },
    /// Too many passwords wait to be checked.
    #[error("too many logins are running; retry")]
    Busy,
    /// The permissions changed repeatedly while the request was in flight.
    #[error("the permissions keep changing; nothing was done: retry")]
    Outdated,
    /// This node has not heard from the cluster for too long to know the permissions.
    #[error(
        "this node is cut off from the cluster and may not know who lost a permission; ask another \
         node"
    )]
    CutOff,
    /// This node requires users, and has none yet: its cluster is new, or it is still joining.
    #[error(
        "this node does not have the cluster's users yet; nothing was done: retry, or ask another node; its log says what it waits for"
    )]
    UsersUnknown,
}

impl ServiceError {
    /// The read-only reason of this error, if it has one.
    #[must_use]
    pub const fn read_only(&self) -> Option<ReadOnlyReason> {
        match self {
            Self::RequestRejection(RequestRejection::ReadOnly { reason }) => Some(*reason),
            Self::Refused(Refusal::SpaceExceeded { .. }) => Some(ReadOnlyReason::Quota),
            Self::Refused(Refusal::ReadOnly) => Some(ReadOnlyReason::Operator),
            Self::Refused(Refusal::Importing) => Some(ReadOnlyReason::Import),
            _ => None,
        }
    }

    /// Whether a limit or a missing permission has stopped the request.
    pub(crate) const fn is_stopped(&self) -> bool {
        matches!(
            self,
            Self::Denied(_)
                | Self::Overloaded { .. }
                | Self::Refused(
                    Refusal::LimitReached(_)
                        | Refusal::TooManyVisits { .. }
                        | Refusal::IdempotencyTableFull { .. }
                        | Refusal::SpaceExceeded { .. }
                )
        )
    }

    /// Whether the permissions have changed since the request was checked.
    pub(crate) const fn is_outdated(&self) -> bool {
        matches!(self, Self::Refused(Refusal::Auth(AuthRefusal::RevisionChanged)))
    }
}

impl From<ValueError> for ServiceError {
    fn from(error: ValueError) -> Self {
        Self::ValueUnreadable(Box::new(error))
    }
}

impl From<ProposeError> for ServiceError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::RequestRejection(rejection) => Self::RequestRejection(rejection),
            ProposeError::OutcomeUnknown { why } => Self::OutcomeUnknown { why },
        }
    }
}

impl From<ReadIndexError> for ServiceError {
    fn from(error: ReadIndexError) -> Self {
        match error {
            ReadIndexError::RequestRejection(rejection) => Self::RequestRejection(rejection),
            ReadIndexError::Overloaded { retry_after } => {
                Self::Overloaded { limit: Limit::Reads, of: None, client: None, retry_after }
            }
            ReadIndexError::Timeout => Self::ReadTimeout,
        }
    }
}
