//! The results of commands.

mod refusal;

use serde::{Deserialize, Serialize};

use crate::query::{KeyValue, RangeOutcome};

pub use refusal::{ImportRefusal, Refusal};

/// The result of applying one envelope.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The sequence of the envelope. For a repeated request: that of its first application.
    pub sequence: u64,
    /// The store's revision after the envelope. For a repeated request: after its first
    /// application.
    pub revision: u64,
    /// Whether this is the kept response to a repeated request, which was not applied again.
    pub repeated: bool,
    /// The outcome, or why the command was refused.
    pub result: Result<Outcome, Refusal>,
}

/// The successful result of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Of a tick, which only advances the clock.
    Ticked,
    /// Of a put.
    Put(PutOutcome),
    /// Of a delete.
    Deleted(DeleteOutcome),
    /// Of a transaction.
    Txn(TxnOutcome),
    /// Of a compaction.
    Compacted {
        /// The lowest readable revision from now on.
        compact_revision: u64,
    },
    /// Of a lease grant.
    LeaseGranted {
        /// The lease.
        id: u64,
        /// The time to live that was granted, in milliseconds.
        ttl_ms: u64,
    },
    /// Of a lease revocation.
    LeaseRevoked {
        /// How many keys were deleted with the lease.
        deleted: u64,
    },
    /// Of a batch of keep-alives, in the order of the request.
    KeptAlive(Vec<KeepAlive>),
    /// Of opening a session.
    SessionOpened {
        /// The session's id.
        session: u64,
    },
    /// Of a change of settings or of the site.
    Configured,
    /// Of an envelope of a source site.
    Replicated,
    /// Of a step of an import.
    Imported {
        /// Keys in the store now.
        keys: u64,
        /// Leases in the store now.
        leases: u64,
    },
    /// Of a change of users, roles or permissions.
    AuthChanged {
        /// The auth revision from now on.
        auth_revision: u64,
    },
    /// Of a barrier.
    Barrier,
}

/// What a put did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutOutcome {
    /// Whether the key did not exist before.
    pub created: bool,
    /// The replaced pair, if requested. Boxed: rarely requested, and it keeps `Outcome` small.
    pub previous: Option<Box<KeyValue>>,
}

/// What a delete did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteOutcome {
    /// How many keys were deleted.
    pub deleted: u64,
    /// The deleted pairs, if requested.
    pub previous: Vec<KeyValue>,
}

/// What a transaction did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnOutcome {
    /// Whether all compares held.
    pub succeeded: bool,
    /// The outcomes of the branch that ran, in order.
    pub operations: Vec<OperationOutcome>,
}

/// What one operation of a transaction did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationOutcome {
    /// Of a read.
    Range(RangeOutcome),
    /// Of a put.
    Put(PutOutcome),
    /// Of a delete.
    Deleted(DeleteOutcome),
    /// Of a nested transaction.
    Txn(#[serde(deserialize_with = "crate::txn_depth::deserialize_nested")] TxnOutcome),
}

/// The result of one keep-alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepAlive {
    /// The lease.
    pub id: u64,
    /// The renewed time to live in milliseconds; `None` if the lease does not exist.
    pub ttl_ms: Option<u64>,
}
