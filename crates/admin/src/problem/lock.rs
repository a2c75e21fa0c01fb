//! The errors of locks, and the state of a lock that one of them carries.

use http::StatusCode;
use mainstay_api::{ErrorCode, LockHolder, LockStatus, TookEffect};
use mainstay_kv::KeyValue;
use mainstay_service::{LockError, LockState, ServiceError};

use super::Problem;

/// A lock in the form of the API.
#[must_use]
pub fn lock_status(lock: LockState) -> LockStatus {
    let holder = |KeyValue { key, value, create_revision, lease, .. }| {
        let mut holder = LockHolder::default();
        holder.user = lock.users.get(&lease).cloned();
        (holder.token, holder.key, holder.value, holder.lease) =
            (create_revision, key, value, lease);
        holder
    };
    let mut status = LockStatus::default();
    (status.name, status.revision, status.limit) = (lock.name, lock.revision, lock.limit);
    (status.waiting, status.blocked_by) = (lock.waiting, lock.plain_key);
    status.holders = lock.holders.into_iter().map(holder).collect();
    status
}

impl From<LockError> for Problem {
    fn from(error: LockError) -> Self {
        let detail = error.to_string();
        let problem = |status, code, title| Self::new(status, code, title, detail.clone());
        let conflict = |code, title| problem(StatusCode::CONFLICT, code, title);
        match error {
            LockError::Service(error) => error.into(),
            LockError::Interrupted(cause) | LockError::Abandoned { cause, has_left: false } => {
                Self::from(cause).of_all_steps(TookEffect::Unknown, detail)
            }
            LockError::Abandoned { cause, has_left: true } => {
                Self::from(cause).of_all_steps(TookEffect::No, detail)
            }
            LockError::Superseded => {
                Self::outcome_unknown("").of_all_steps(TookEffect::Unknown, detail)
            }
            LockError::GuardExceeds(refusal) => {
                Self::from(ServiceError::from(refusal)).of_all_steps(TookEffect::No, detail)
            }
            LockError::AcquisitionEnded => {
                conflict(ErrorCode::AcquisitionEnded, "The acquisition is over").repeated(true)
            }
            LockError::Held(lock) => {
                conflict(ErrorCode::Held, "The lock is held").with_members(&lock_status(*lock))
            }
            LockError::Blocked { .. } | LockError::TooManyKeys => {
                conflict(ErrorCode::LockBlocked, "Other keys block the lock")
            }
            LockError::LimitDiffers { .. } => {
                conflict(ErrorCode::LimitDiffers, "The limit differs")
            }
            LockError::LeaseEnded { .. } => {
                problem(StatusCode::NOT_FOUND, ErrorCode::LeaseNotFound, "No such lease")
            }
            LockError::Lost { .. } => {
                problem(StatusCode::NOT_FOUND, ErrorCode::LockLost, "The key is gone")
            }
            LockError::NotHeld { .. } => problem(
                StatusCode::PRECONDITION_FAILED,
                ErrorCode::LockNotHeld,
                "The lock is not held",
            ),
        }
    }
}
