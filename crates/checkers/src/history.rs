//! The history of client calls and watches, which the checkers evaluate.
//!
//! A client records each call before sending it and again when the response arrives, so the order
//! in real time is known. A refused call had no effect. Without a response, or with an ambiguous
//! one, the outcome is unknown: the call may have taken effect, may do so later, or never. Watches
//! record every message as received.
//!
//! This module checks nothing, and is independent of the protocol. Retries by a client library
//! count as one operation, from the first attempt to the last response. A call that the scenario
//! repeats with the same [`WriteIdentity`] counts as two.
//!
//! All times are those of one clock, and count from the start of the run.

mod locks;
mod text;
mod watches;

use std::collections::BTreeSet;

use bytes::Bytes;

pub use self::{
    locks::{AbandonedLock, KeyedLockOutcome, KeyedLockResponse, LockHold, LockRemoval},
    text::{EscapedBytes, SecondsDisplay},
    watches::{
        EtcdWatchEvent, EtcdWatchMessage, ReceivedStreamMessage, ReceivedWatchMessage, WatchEvent,
        WatchMessage, WatchedKeyValue, Watcher,
    },
};

/// All client calls and watches of a run.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The calls, in the order of their invocation.
    pub operations: Vec<Operation>,
    /// The clients that always use the same node, even after errors.
    pub pinned_clients: BTreeSet<u32>,
    /// The watches that were opened.
    pub watchers: Vec<Watcher>,
    /// The messages of the watches, in the order of their arrival.
    pub watched: Vec<ReceivedWatchMessage>,
    /// All messages on watch streams of the etcd API, in the order of arrival.
    pub streamed: Vec<ReceivedStreamMessage>,
    /// All errors returned by the etcd API.
    pub statuses: Vec<GrpcError>,
    /// The periods in which clients counted on a lock for which they had queued.
    pub lock_holds: Vec<LockHold>,
    /// The attempts to take the key of a lock from its client.
    pub lock_removals: Vec<LockRemoval>,
    /// The responses to requests for locks that had an idempotency key.
    pub keyed_lock_responses: Vec<KeyedLockResponse>,
    /// The locks that went to requests whose clients had gone.
    pub abandoned_locks: Vec<AbandonedLock>,
}

/// The index of an operation, for recording its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationId(usize);

impl History {
    /// Records a call that is about to be sent. Its outcome is unknown until [`Self::returned`].
    ///
    /// # Panics
    /// If `at_us` is lower than that of the previous call.
    pub fn invoked(&mut self, at_us: u64, client: u32, node: u32, call: Call) -> OperationId {
        assert!(
            self.operations.last().is_none_or(|last| last.invoked_us <= at_us),
            "calls are noted in the order of their invocation"
        );
        self.operations.push(Operation {
            client,
            node,
            invoked_us: at_us,
            returned_us: None,
            call,
            outcome: Outcome::Unknown,
        });
        OperationId(self.operations.len() - 1)
    }

    /// Records the end of a call. With an unknown outcome the client stops waiting, but the call
    /// may still take effect.
    ///
    /// # Panics
    /// If the response was already recorded, or `id` belongs to another history.
    pub fn returned(&mut self, at_us: u64, id: OperationId, outcome: Outcome) {
        let operation = &mut self.operations[id.0];
        assert!(operation.returned_us.is_none(), "a call is answered once");
        operation.returned_us = Some(at_us);
        operation.outcome = outcome;
    }

    /// The operation with this id.
    ///
    /// # Panics
    /// If `id` belongs to another history.
    pub fn operation_mut(&mut self, id: OperationId) -> &mut Operation {
        &mut self.operations[id.0]
    }

    /// Records a new watch and returns its number.
    ///
    /// # Panics
    /// If there are 2^32 watches.
    pub fn watch_opened(&mut self, prefix: Bytes, from_revision: u64) -> u32 {
        let watcher = u32::try_from(self.watchers.len()).expect("a run opens few watches");
        self.watchers.push(Watcher { watcher, prefix, from_revision });
        watcher
    }

    /// Records a message of a watch.
    pub fn watched(&mut self, message: ReceivedWatchMessage) {
        self.watched.push(message);
    }
}

/// A call of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The client. Its calls may overlap if it stopped waiting for an earlier one.
    pub client: u32,
    /// The node that received the last attempt.
    pub node: u32,
    /// The time of the first attempt, in microseconds.
    pub invoked_us: u64,
    /// The time at which the client stopped waiting, in microseconds; `None` while it
    /// waits.
    pub returned_us: Option<u64>,
    /// The request.
    pub call: Call,
    /// The outcome as known to the client.
    pub outcome: Outcome,
}

impl Operation {
    /// The time by which the call must have taken effect: that of the response, or `u64::MAX` if
    /// the outcome is unknown.
    #[must_use]
    pub const fn settled_us(&self) -> u64 {
        match (&self.outcome, self.returned_us) {
            (Outcome::Ok { .. } | Outcome::Refused { .. }, Some(at_us)) => at_us,
            _ => u64::MAX,
        }
    }

    /// The revision and the response, if the call succeeded.
    #[must_use]
    pub const fn response(&self) -> Option<(u64, &Response)> {
        match &self.outcome {
            Outcome::Ok { revision, response, .. } => Some((*revision, response)),
            Outcome::Refused { .. } | Outcome::Unknown => None,
        }
    }

    /// The revision that this call wrote; `None` if it wrote nothing or the outcome is unknown.
    #[must_use]
    pub const fn wrote_at(&self) -> Option<u64> {
        match self.response() {
            Some((
                revision,
                Response::Put { .. }
                | Response::Deleted { deleted: true }
                | Response::Compared { succeeded: true }
                | Response::LeaseRevoked { deleted: 1.. },
            )) => Some(revision),
            _ => None,
        }
    }

    /// The lease that does not exist according to the response.
    #[must_use]
    pub fn missing_lease(&self) -> Option<u64> {
        match (&self.call, self.response()?.1) {
            (Call::LeaseKeepAlive { lease }, Response::LeaseKeptAlive { ttl_ms: None })
            | (Call::LeaseTimeToLive { lease }, Response::LeaseTimeToLive { left_ms: None }) => {
                Some(*lease)
            }
            _ => None,
        }
    }

    /// The lease that this call renewed or asked about, if it exists according to the response.
    pub(crate) fn living_lease(&self) -> Option<u64> {
        match (&self.call, self.response()?.1) {
            (Call::LeaseKeepAlive { lease }, Response::LeaseKeptAlive { ttl_ms: Some(_) })
            | (Call::LeaseTimeToLive { lease }, Response::LeaseTimeToLive { left_ms: Some(_) }) => {
                Some(*lease)
            }
            _ => None,
        }
    }
}

/// A request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value. Checks are most effective if all values of a run are distinct.
        value: Bytes,
        /// The lease to attach, 0 for none.
        lease: u64,
        /// Identifies repetitions of the write.
        origin: WriteIdentity,
    },
    /// Reads a key.
    Get {
        /// The key.
        key: Bytes,
        /// The required consistency.
        consistency: Consistency,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Bytes,
        /// Identifies repetitions of the write.
        origin: WriteIdentity,
    },
    /// Writes a key in a transaction if it is as expected.
    CompareAndSet {
        /// The key.
        key: Bytes,
        /// The expected state of the key.
        expected: CasExpectation,
        /// The new value.
        value: Bytes,
        /// The lease to attach, 0 for none.
        lease: u64,
        /// Identifies repetitions of the write.
        origin: WriteIdentity,
    },
    /// Grants a lease.
    LeaseGrant {
        /// The requested time to live in milliseconds.
        ttl_ms: u64,
    },
    /// Renews a lease.
    LeaseKeepAlive {
        /// The lease.
        lease: u64,
    },
    /// Revokes a lease and deletes its keys.
    LeaseRevoke {
        /// The lease.
        lease: u64,
    },
    /// Requests the remaining time to live of a lease.
    LeaseTimeToLive {
        /// The lease.
        lease: u64,
    },
    /// Compacts the history of the keys.
    Compact {
        /// The compaction revision: the lowest one that stays readable.
        revision: u64,
    },
}

impl Call {
    /// The key of the call; `None` if the call does not concern a single key.
    #[must_use]
    pub const fn key(&self) -> Option<&Bytes> {
        match self {
            Self::Put { key, .. }
            | Self::Get { key, .. }
            | Self::Delete { key, .. }
            | Self::CompareAndSet { key, .. } => Some(key),
            Self::LeaseGrant { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseTimeToLive { .. }
            | Self::Compact { .. } => None,
        }
    }

    /// The key, value and lease that the call writes or may write.
    #[must_use]
    pub const fn write(&self) -> Option<(&Bytes, &Bytes, u64)> {
        match self {
            Self::Put { key, value, lease, .. } | Self::CompareAndSet { key, value, lease, .. } => {
                Some((key, value, *lease))
            }
            _ => None,
        }
    }

    /// Identifies repetitions of a write.
    #[must_use]
    pub fn origin(&self) -> &WriteIdentity {
        match self {
            Self::Put { origin, .. }
            | Self::Delete { origin, .. }
            | Self::CompareAndSet { origin, .. } => origin,
            _ => &WriteIdentity::Unnumbered,
        }
    }
}

/// Identifies repetitions of a write for the store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WriteIdentity {
    /// No identification: every repetition is applied.
    Unnumbered,
    /// An idempotency key.
    Key(Bytes),
    /// A numbered write of a session.
    Session {
        /// The session.
        session: u64,
        /// The number of the write in the session.
        number: u64,
    },
}

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Includes every write acknowledged before the call.
    Linearizable,
    /// May be outdated, by at most the staleness in the response.
    Stale,
    /// The state at this revision. The header of the response is linearizable.
    Past(u64),
}

/// The expectation of a compare-and-set.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum CasExpectation {
    /// The key does not exist.
    #[display("absent")]
    Absent,
    /// The key has this mod revision.
    #[display("of revision {_0}")]
    ModRevision(u64),
    /// The key has this value.
    #[display("{}", EscapedBytes(_0))]
    Value(Bytes),
}

/// The outcome of a call, as known to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The call succeeded; this includes compares that did not hold.
    Ok {
        /// The store's revision in the response: that of the write, or of the state that was read.
        revision: u64,
        /// Whether the store reports that it has applied the request before.
        repeated: bool,
        /// The content of the response.
        response: Response,
    },
    /// The call had no effect and will have none.
    Refused {
        /// The error code.
        code: String,
    },
    /// The call may have taken effect, or may do so later.
    Unknown,
}

/// The content of the response to a successful call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The response to a put.
    Put {
        /// Whether the put created the key.
        created: bool,
    },
    /// The response to a get.
    Got {
        /// The value; `None` if the key does not exist.
        found: Option<ValueRead>,
        /// The reported staleness; `None` for a linearizable read.
        staleness: Option<Staleness>,
    },
    /// The response to a delete.
    Deleted {
        /// Whether the key existed.
        deleted: bool,
    },
    /// The response to a compare-and-set.
    Compared {
        /// Whether the key was as expected, and was written.
        succeeded: bool,
    },
    /// The response to a lease grant.
    LeaseGranted {
        /// The lease.
        lease: u64,
        /// The granted time to live in milliseconds.
        ttl_ms: u64,
    },
    /// The response to a keep-alive.
    LeaseKeptAlive {
        /// The new time to live in milliseconds; `None` if the lease does not exist.
        ttl_ms: Option<u64>,
    },
    /// The response to a revocation.
    LeaseRevoked {
        /// The number of deleted keys; 0 if the response does not contain it.
        deleted: u64,
    },
    /// The response to a request for the remaining time to live.
    LeaseTimeToLive {
        /// The remaining time in milliseconds; `None` if the lease does not exist.
        left_ms: Option<u64>,
    },
    /// The response to a compaction.
    Compacted,
}

/// The maximum age of a stale response, as reported by the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Staleness {
    /// At most this many milliseconds.
    Ms(u64),
    /// The node could not determine a bound.
    Unknown,
}

/// The value of a key as returned by a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueRead {
    /// The value.
    pub value: Bytes,
    /// Its mod revision.
    pub mod_revision: u64,
}

/// An error returned by the etcd API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcError {
    /// The time of arrival in microseconds.
    pub at_us: u64,
    /// The node that returned it.
    pub node: u32,
    /// The name of the status code.
    pub code: String,
    /// The message.
    pub text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get() -> Call {
        Call::Get { key: Bytes::from_static(b"k"), consistency: Consistency::Linearizable }
    }

    #[test]
    fn a_call_without_a_response_never_settles() {
        let mut history = History::default();
        let id = history.invoked(5, 0, 1, get());
        assert_eq!(history.operations[0].settled_us(), u64::MAX);
        history.returned(9, id, Outcome::Unknown);
        assert_eq!(history.operations[0].settled_us(), u64::MAX);
    }

    #[test]
    fn a_response_settles_the_call() {
        let mut history = History::default();
        let id = history.invoked(5, 0, 1, get());
        history.returned(9, id, Outcome::Refused { code: "no_leader".to_owned() });
        assert_eq!(history.operations[0].settled_us(), 9);
        assert_eq!(history.operations[0].response(), None);
    }

    #[test]
    fn an_operation_reads_as_a_line() {
        let operation = Operation {
            client: 2,
            node: 1,
            invoked_us: 1_500_000,
            returned_us: Some(1_512_000),
            call: Call::CompareAndSet {
                key: Bytes::from_static(b"lock"),
                expected: CasExpectation::Absent,
                value: Bytes::from_static(b"me\n"),
                lease: 7,
                origin: WriteIdentity::Key(Bytes::from_static(b"k1")),
            },
            outcome: Outcome::Ok {
                revision: 9,
                repeated: true,
                response: Response::Compared { succeeded: true },
            },
        };
        assert_eq!(
            operation.to_string(),
            "client 2's if lock is absent put me\\n with lease 7 (key k1) on node 1 \
             [1.500 s, 1.512 s], as expected, written, revision 9, a repetition"
        );
    }

    #[test]
    #[should_panic(expected = "in the order of their invocation")]
    fn calls_are_noted_in_order() {
        let mut history = History::default();
        history.invoked(5, 0, 1, get());
        history.invoked(4, 0, 1, get());
    }
}
