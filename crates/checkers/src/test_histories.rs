//! Compact histories for the tests of checkers.

use bytes::Bytes;

use crate::history::{
    Call, CasExpectation, Consistency, History, Operation, Outcome, ReceivedWatchMessage, Response,
    Staleness, ValueRead, WatchEvent, WatchMessage, WriteIdentity,
};

/// The times of the invocation and of the response, the call, and its outcome.
pub type TimedCall = (u64, u64, Call, Outcome);

/// Builds a history from calls to node 0, each from its own client.
pub fn history(calls: Vec<TimedCall>) -> History {
    let mut operations: Vec<Operation> = calls
        .into_iter()
        .zip(0..)
        .map(|((invoked_us, returned_us, call, outcome), client)| Operation {
            client,
            node: 0,
            invoked_us,
            returned_us: Some(returned_us),
            call,
            outcome,
        })
        .collect();
    operations.sort_by_key(|operation| operation.invoked_us);
    History { operations, ..History::default() }
}

/// Adds a message of a watcher with the changes of one revision.
pub fn watch(
    history: &mut History,
    watcher: u32,
    at_us: u64,
    revision: u64,
    events: &[(&str, Option<&str>)],
) {
    let events = events
        .iter()
        .map(|(key, value)| WatchEvent { key: bytes(key), value: value.map(bytes) })
        .collect();
    let message = WatchMessage::Changed { revision, events };
    history.watched(ReceivedWatchMessage { watcher, node: 0, at_us, resumed_from: None, message });
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub fn put(key: &str, value: &str) -> Call {
    leased(key, value, 0)
}

pub fn leased(key: &str, value: &str, lease: u64) -> Call {
    Call::Put { key: bytes(key), value: bytes(value), lease, origin: WriteIdentity::Unnumbered }
}

pub fn keyed(key: &str, value: &str, origin: &str) -> Call {
    Call::Put {
        key: bytes(key),
        value: bytes(value),
        lease: 0,
        origin: WriteIdentity::Key(bytes(origin)),
    }
}

pub fn delete(key: &str) -> Call {
    Call::Delete { key: bytes(key), origin: WriteIdentity::Unnumbered }
}

pub fn get(key: &str) -> Call {
    Call::Get { key: bytes(key), consistency: Consistency::Linearizable }
}

pub fn stale_get(key: &str) -> Call {
    Call::Get { key: bytes(key), consistency: Consistency::Stale }
}

pub fn swap(key: &str, expected: CasExpectation, value: &str) -> Call {
    lock(key, expected, value, 0)
}

pub fn lock(key: &str, expected: CasExpectation, value: &str, lease: u64) -> Call {
    Call::CompareAndSet {
        key: bytes(key),
        expected,
        value: bytes(value),
        lease,
        origin: WriteIdentity::Unnumbered,
    }
}

pub const fn ok(revision: u64, response: Response) -> Outcome {
    Outcome::Ok { revision, repeated: false, response }
}

pub const fn created(revision: u64) -> Outcome {
    ok(revision, Response::Put { created: true })
}

pub const fn overwritten(revision: u64) -> Outcome {
    ok(revision, Response::Put { created: false })
}

/// The response to a repeated put that created the key.
pub const fn repeated(revision: u64) -> Outcome {
    Outcome::Ok { revision, repeated: true, response: Response::Put { created: true } }
}

pub const fn compared(revision: u64, succeeded: bool) -> Outcome {
    ok(revision, Response::Compared { succeeded })
}

pub const fn deleted(revision: u64, deleted: bool) -> Outcome {
    ok(revision, Response::Deleted { deleted })
}

pub const fn nothing(revision: u64) -> Outcome {
    ok(revision, Response::Got { found: None, staleness: None })
}

pub fn found(revision: u64, value: &str, mod_revision: u64) -> Outcome {
    let found = Some(ValueRead { value: bytes(value), mod_revision });
    ok(revision, Response::Got { found, staleness: None })
}

/// The response to a stale read that found nothing.
pub const fn stale(revision: u64, staleness: Staleness) -> Outcome {
    ok(revision, Response::Got { found: None, staleness: Some(staleness) })
}

pub const fn kept_alive(revision: u64, ttl_ms: Option<u64>) -> Outcome {
    ok(revision, Response::LeaseKeptAlive { ttl_ms })
}

pub const fn granted(lease: u64, ttl_ms: u64) -> Outcome {
    ok(1, Response::LeaseGranted { lease, ttl_ms })
}

pub fn refused() -> Outcome {
    Outcome::Refused { code: "overloaded".to_owned() }
}
