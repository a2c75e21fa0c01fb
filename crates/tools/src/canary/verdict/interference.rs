//! Recognises that another client changed the keys of a round, for example by deleting all keys.
//!
//! Such a change has a revision of its own that no call of the canary explains, and every watch
//! reports it. A wrong value at one of the canary's revisions, or an event that only some watches
//! have, is left to the checkers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mainstay_checkers::{
    history::{Call, EscapedBytes, History, Operation, Outcome, WatchMessage},
    known_writes::KnownWrites,
};

use super::has_watched;
use crate::canary::prefix::NAME_START;

/// Describes the first change by another client. `ends_us` has the earliest ends of the leases.
pub(super) fn foreign_change(history: &History, ends_us: &BTreeMap<u64, u64>) -> Option<String> {
    let is_early = |lease, at_us| ends_us.get(&lease).is_some_and(|end_us| at_us < *end_us);
    let ended_early = history.operations.iter().any(|operation| {
        operation.missing_lease().is_some_and(|lease| is_early(lease, operation.settled_us()))
    });
    let own: BTreeSet<u64> = history.operations.iter().filter_map(Operation::wrote_at).collect();
    let (writes, _contradictions) = KnownWrites::gather(history);
    for (key, known) in writes.iter().filter(|(key, _)| key.starts_with(NAME_START.as_bytes())) {
        let mut deletes = unknown_deletes_us(history, key).peekable();
        for (revision, write) in known.iter().filter(|(revision, _)| !own.contains(revision)) {
            let is_explained = if let Some(value) = write.value {
                !writes.writers(key, value).is_empty()
            } else {
                let seen_us = first_seen_us(history, *revision).min(write.source.at_us());
                ended_early
                    || lease_of(history, key).is_some_and(|lease| !is_early(lease, seen_us))
                    || deletes.next_if(|sent_us| *sent_us <= seen_us).is_some()
            };
            if !is_explained && !is_disputed(history, *revision) {
                let key = EscapedBytes(key);
                return Some(format!("another client changed {key} at revision {revision}"));
            }
        }
    }
    None
}

/// When the deletes of the key were sent whose outcome is unknown, in order.
fn unknown_deletes_us(history: &History, key: &Bytes) -> impl Iterator<Item = u64> {
    history.operations.iter().filter_map(move |operation| {
        let deletes = matches!(&operation.call, Call::Delete { key: its, .. } if its == key);
        (deletes && operation.outcome == Outcome::Unknown).then_some(operation.invoked_us)
    })
}

/// The lease of a key; all writes of a key have the same.
fn lease_of(history: &History, key: &Bytes) -> Option<u64> {
    let mut writes = history.operations.iter().filter_map(|operation| operation.call.write());
    writes.find_map(|(written, _value, lease)| (written == key).then_some(lease))
}

/// When a response first showed that the store had come to this revision.
fn first_seen_us(history: &History, wanted: u64) -> u64 {
    let shows_it = |call: &&Operation| call.response().is_some_and(|(at, _)| at >= wanted);
    history.operations.iter().filter(shows_it).map(Operation::settled_us).min().unwrap_or(u64::MAX)
}

/// Whether a watch went past this revision without reporting it.
fn is_disputed(history: &History, wanted: u64) -> bool {
    let nodes: BTreeSet<u32> = history.watched.iter().map(|watched| watched.node).collect();
    let has_reported = |node| {
        history.watched.iter().any(|watched| {
            watched.node == node
                && matches!(watched.message, WatchMessage::Changed { revision, .. }
                    if revision == wanted)
        })
    };
    nodes.into_iter().any(|node| has_watched(history, node, wanted) && !has_reported(node))
}
