//! The writes that clients send: puts, deletions and transactions.
//!
//! The order of variants and fields is part of the log's format. The client exports this module, so
//! its enums get no variants.

mod duplicate_keys;
pub(crate) mod validation;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::query::RangeQuery;

pub use crate::key_range::{KeyRange, RangeEnd};

/// Writes one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The key; not empty.
    pub key: Bytes,
    /// The new value; `None` keeps the present one, and the key must exist.
    pub value: Option<Bytes>,
    /// The lease to attach, 0 for none; `None` keeps the present one, and the key must exist.
    pub lease: Option<u64>,
    /// Whether the response includes the previous pair.
    pub want_previous: bool,
}

/// Deletes a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The keys.
    pub range: KeyRange,
    /// Whether the response includes the deleted pairs.
    pub want_previous: bool,
}

/// A transaction: runs `success` if all compares hold, else `failure`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The conditions; an empty list holds.
    pub compares: Vec<Compare>,
    /// Run if all conditions hold.
    pub success: Vec<Operation>,
    /// Run if one does not hold.
    pub failure: Vec<Operation>,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Reads; sees the writes of earlier operations of the transaction.
    Range(RangeQuery),
    /// Writes one key.
    Put(Put),
    /// Deletes a range.
    Delete(Delete),
    /// A nested transaction.
    Txn(#[serde(deserialize_with = "crate::txn_depth::deserialize_nested")] Txn),
}

/// One condition of a transaction. For a range, it must hold for every key in it; an empty range is
/// treated as one missing key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The keys.
    pub range: KeyRange,
    /// How the key's attribute must relate to the operand.
    pub relation: Relation,
    /// The attribute and the operand.
    pub operand: Operand,
}

/// How an attribute must relate to its operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// Equal.
    Equal,
    /// Greater than the operand.
    Greater,
    /// Less than the operand.
    Less,
    /// Not equal.
    NotEqual,
}

/// The attribute that a condition tests, and the operand it is compared with.
///
/// A missing key has version, revisions and lease 0; a condition on its value never holds, whatever
/// the relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// The number of writes since the key was created.
    Version(i64),
    /// The revision that created the key.
    CreateRevision(i64),
    /// The revision that last wrote the key.
    ModRevision(i64),
    /// The value.
    Value(Bytes),
    /// The attached lease.
    Lease(i64),
}

/// The identity of a request, by which a repetition is recognised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// None: the command is applied every time it is committed.
    Unnumbered,
    /// A numbered write of a session.
    Session {
        /// The session's id.
        session: u64,
        /// The number of this write, from 1, unique in the session.
        number: u64,
        /// The lowest number whose outcome the client still awaits; outcomes below are dropped.
        lowest_awaited: u64,
    },
    /// A bare idempotency key of 1 to 64 bytes, scoped to the principal.
    Key(Bytes),
}

impl Txn {
    /// Whether the transaction may attach a key to a lease, as taking a lock does.
    #[must_use]
    pub fn attaches_lease(&self) -> bool {
        self.success.iter().chain(&self.failure).any(|operation| match operation {
            Operation::Put(put) => put.lease > Some(0),
            Operation::Txn(nested) => nested.attaches_lease(),
            Operation::Range(_) | Operation::Delete(_) => false,
        })
    }

    /// Whether a compare or a read names more than a single key.
    #[must_use]
    pub fn reads_a_range(&self) -> bool {
        self.compares.iter().any(|compare| compare.range.end != RangeEnd::Single)
            || self.success.iter().chain(&self.failure).any(|operation| match operation {
                Operation::Range(query) => query.range.end != RangeEnd::Single,
                Operation::Txn(nested) => nested.reads_a_range(),
                Operation::Put(_) | Operation::Delete(_) => false,
            })
    }

    /// Whether neither branch writes; such a transaction is a read and needs no log entry.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|operation| match operation {
            Operation::Range(_) => true,
            Operation::Put(_) | Operation::Delete(_) => false,
            Operation::Txn(nested) => nested.is_read_only(),
        })
    }

    /// Wraps the transaction so that it runs only if a key in `queue` was created at the revision
    /// `token`. Its outcome is then the only one of the wrapper.
    ///
    /// The wrapper names no key, so that it is the same at every attempt of a write.
    #[must_use]
    pub fn guarded(self, queue: KeyRange, token: u64) -> Self {
        let operand = Operand::CreateRevision(token.cast_signed());
        let is_gone = Compare { range: queue, relation: Relation::NotEqual, operand };
        Self { compares: vec![is_gone], success: Vec::new(), failure: vec![Operation::Txn(self)] }
    }

    /// Whether this is a wrapper of [`Self::guarded`].
    #[must_use]
    pub fn is_guard(&self) -> bool {
        matches!(
            (&self.compares[..], &self.success[..], &self.failure[..]),
            (
                [Compare { relation: Relation::NotEqual, operand: Operand::CreateRevision(_), .. }],
                [],
                [Operation::Txn(_)]
            )
        )
    }
}
