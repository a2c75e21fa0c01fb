//! The consistency of reads, and the results of reads and writes with their revision.

use std::time::Duration;

use mainstay_kv::{OperationOutcome, TxnOutcome};

/// The required consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// It sees every write that was acknowledged before the read began.
    Linearizable,
    /// It sees this node's copy, and reports how stale that may be.
    Stale,
}

/// The freshness of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// It includes every write that was acknowledged before the read began.
    Linearizable,
    /// It is at most this old; `None` if there is no bound.
    Stale(Option<Duration>),
    /// A linearizable read for which no leader responded; it is at most this old, as its client
    /// allowed.
    Degraded(Duration),
}

/// The result of a write that was committed and applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteResult<T> {
    /// The outcome.
    pub outcome: T,
    /// The store's revision after the write.
    pub revision: u64,
    /// The store's sequence of the write.
    pub sequence: u64,
    /// Whether this repeats the response to an earlier request with the same number or key.
    pub repeated: bool,
}

impl<T> WriteResult<T> {
    /// The same write with another outcome.
    pub(crate) const fn with<U>(&self, outcome: U) -> WriteResult<U> {
        WriteResult {
            outcome,
            revision: self.revision,
            sequence: self.sequence,
            repeated: self.repeated,
        }
    }

    /// Converts the outcome; `None` if `convert` returns that.
    pub(crate) fn filter_map<U>(
        self,
        convert: impl FnOnce(T) -> Option<U>,
    ) -> Option<WriteResult<U>> {
        let Self { outcome, revision, sequence, repeated } = self;
        Some(WriteResult { outcome: convert(outcome)?, revision, sequence, repeated })
    }
}

/// The result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadResult<T> {
    /// The response.
    pub value: T,
    /// The store's revision at the time of the read, whichever revision was requested.
    pub revision: u64,
    /// The freshness of the response.
    pub freshness: Freshness,
}

/// The response to a transaction. One that only reads is not written to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnResult {
    /// The outcome.
    pub outcome: TxnOutcome,
    /// The store's revision after the transaction.
    pub revision: u64,
    /// Whether this repeats the response to an earlier request with the same number or key.
    pub repeated: bool,
    /// The freshness of the response; a transaction that writes is linearizable.
    pub freshness: Freshness,
}

/// The size of the store and the state of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportState {
    /// The source of the running import, if there is one.
    pub source: Option<u64>,
    /// The number of keys in the store.
    pub keys: u64,
    /// The number of leases in the store.
    pub leases: u64,
}

/// Whether a transaction changed the store.
#[must_use]
pub fn has_written(outcome: &TxnOutcome) -> bool {
    outcome.operations.iter().any(|operation| match operation {
        OperationOutcome::Range(_) => false,
        OperationOutcome::Put(_) => true,
        OperationOutcome::Deleted(outcome) => outcome.deleted > 0,
        OperationOutcome::Txn(nested) => has_written(nested),
    })
}
