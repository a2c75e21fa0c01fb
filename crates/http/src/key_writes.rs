//! Puts and deletions of one key, whether they come alone or in a batch. Both give the same
//! command, so the store recognises a retry that comes the other way.
//!
//! An unconditional write is a single command. A conditional one is a transaction that compares and
//! writes, or reads the key if the condition fails, to report its state. A lock that must be held
//! is a further condition.

use bytes::Bytes;
use http::StatusCode;
use mainstay_admin::Problem;
use mainstay_api::{Deleted, ErrorCode, Written};
use mainstay_kv::{
    Compare, Delete, KeyRange, KeyValue, Operand, Operation, OperationOutcome, Put, RangeQuery,
    Relation, Txn,
};
use mainstay_service::{Consistency, LockGuard, RequestContext, Service};

/// The condition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WritePrecondition {
    /// `If-Match: "7"`: its mod revision.
    ModRevision(u64),
    /// `If-Match: *`: it exists.
    Exists,
    /// `If-None-Match: *`: it does not.
    Absent,
}

/// Writes a key; also returns whether the result is that of an earlier attempt.
pub(crate) async fn put(
    service: &Service,
    context: &RequestContext,
    (key, value): (Bytes, Bytes),
    lease: u64,
    conditions: Option<Conditions>,
) -> Result<(Written, bool), Problem> {
    let put = Put { key, value: Some(value), lease: Some(lease), want_previous: false };
    let (revision, created, repeated) = match conditions {
        None => {
            let written = service.put(context, put).await?;
            (written.revision, written.outcome.created, written.repeated)
        }
        Some(conditions) => {
            let writing = conditions.run(service, context, put.key.clone(), Operation::Put(put));
            let (revision, outcome, repeated) = Box::pin(writing).await?;
            (revision, matches!(outcome, OperationOutcome::Put(put) if put.created), repeated)
        }
    };
    Ok((Written { revision, created }, repeated))
}

/// Deletes a key; also returns whether the result is that of an earlier attempt.
pub(crate) async fn delete(
    service: &Service,
    context: &RequestContext,
    key: Bytes,
    conditions: Option<Conditions>,
) -> Result<(Deleted, bool), Problem> {
    let delete = Delete { range: KeyRange::key(key), want_previous: false };
    let (revision, deleted, repeated) = match conditions {
        None => {
            let written = service.delete(context, delete).await?;
            (written.revision, written.outcome.deleted, written.repeated)
        }
        Some(conditions) => {
            let key = delete.range.start.clone();
            let writing = conditions.run(service, context, key, Operation::Delete(delete));
            let (revision, outcome, repeated) = Box::pin(writing).await?;
            let has_deleted = matches!(outcome, OperationOutcome::Deleted(it) if it.deleted > 0);
            (revision, has_deleted.into(), repeated)
        }
    };
    Ok((Deleted { deleted, revision }, repeated))
}

/// What has to hold for a write; at least one of the two.
pub(crate) struct Conditions {
    of_key: Option<WritePrecondition>,
    guard: Option<Box<LockGuard>>,
}

impl Conditions {
    pub(crate) fn new(
        of_key: Option<WritePrecondition>,
        guard: Option<Box<LockGuard>>,
    ) -> Option<Self> {
        (of_key.is_some() || guard.is_some()).then_some(Self { of_key, guard })
    }

    /// Runs `operation` on `key` if they hold. Returns the revision, the outcome, and whether that
    /// is repeated.
    async fn run(
        self,
        service: &Service,
        context: &RequestContext,
        key: Bytes,
        operation: Operation,
    ) -> Result<(u64, OperationOutcome, bool), Problem> {
        let txn = match self.of_key {
            Some(condition) => conditional(condition, key, operation),
            None => Txn { compares: Vec::new(), success: vec![operation], failure: Vec::new() },
        };
        let consistency = Consistency::Linearizable;
        let mut done = match &self.guard {
            None => service.txn(context, consistency, txn).await?,
            Some(guard) => service.guarded_txn(context, consistency, guard, txn).await?,
        };
        match (done.outcome.operations.pop(), self.of_key) {
            (Some(outcome), _) if done.outcome.succeeded => {
                Ok((done.revision, outcome, done.repeated))
            }
            (found, Some(condition)) => {
                Err(condition_failed(condition, found).repeated(done.repeated))
            }
            (_, None) => {
                Err(Problem::outcome_unknown("the leader returned no outcome of the write"))
            }
        }
    }
}

/// A transaction that runs `operation` if the condition holds, and otherwise reads the key.
fn conditional(condition: WritePrecondition, key: Bytes, operation: Operation) -> Txn {
    let (relation, operand) = match condition {
        // Revisions never exceed the range of the operand.
        WritePrecondition::ModRevision(revision) => {
            (Relation::Equal, Operand::ModRevision(i64::try_from(revision).unwrap_or(i64::MAX)))
        }
        WritePrecondition::Exists => (Relation::Greater, Operand::Version(0)),
        WritePrecondition::Absent => (Relation::Equal, Operand::Version(0)),
    };
    Txn {
        compares: vec![Compare { range: KeyRange::key(key.clone()), relation, operand }],
        success: vec![operation],
        failure: vec![Operation::Range(RangeQuery {
            keys_only: true,
            ..RangeQuery::new(KeyRange::key(key))
        })],
    }
}

/// The error of a failed condition; `found` is the result of the failure branch.
fn condition_failed(condition: WritePrecondition, found: Option<OperationOutcome>) -> Problem {
    let found: Option<KeyValue> = match found {
        Some(OperationOutcome::Range(answer)) => answer.pairs.into_iter().next(),
        _ => None,
    };
    if condition == WritePrecondition::Absent {
        let since = found.map_or(0, |pair| pair.create_revision);
        let detail = format!("the key exists since revision {since}; nothing was written");
        return Problem::new(
            StatusCode::CONFLICT,
            ErrorCode::Exists,
            "The key already exists",
            detail,
        );
    }
    let detail = match found {
        Some(pair) => {
            format!("the key is at revision {}; nothing was written", pair.mod_revision)
        }
        None => "the key does not exist; nothing was written".to_owned(),
    };
    let title = "The condition does not hold";
    Problem::new(StatusCode::PRECONDITION_FAILED, ErrorCode::CompareFailed, title, detail)
}
