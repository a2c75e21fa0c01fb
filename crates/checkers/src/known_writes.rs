//! The known writes of each key, with their revisions.
//!
//! They are collected from acknowledged writes, from watches, and from the values that reads
//! return. Two sources that disagree about a key at a revision are a violation. Several checkers
//! use this table: it needs one pass, finds most violations without a search, and names both
//! sources.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{
    Rule, Violation,
    history::{
        Call, EscapedBytes, History, Operation, Outcome, ReceivedWatchMessage, Response,
        WatchEvent, WatchMessage,
    },
};

/// The known writes by key and revision.
#[derive(Debug, Default)]
pub struct KnownWrites<'a> {
    keys: BTreeMap<&'a Bytes, BTreeMap<u64, KnownWrite<'a>>>,
    /// The calls that may have written a value to a key.
    writers: BTreeMap<(&'a Bytes, &'a Bytes), Vec<&'a Operation>>,
    /// By key, the time of the first call with an unknown outcome that may have led to its
    /// deletion: a delete, or a write with a lease.
    unresolved_us: BTreeMap<&'a Bytes, u64>,
}

/// A known write.
#[derive(Debug, Clone, Copy)]
pub struct KnownWrite<'a> {
    /// The value; `None` for a deletion.
    pub value: Option<&'a Bytes>,
    /// The source of this information.
    pub source: KnownWriteEvidence<'a>,
}

/// The source of the information about a write.
#[derive(Debug, Clone, Copy, derive_more::Display)]
pub enum KnownWriteEvidence<'a> {
    /// A call that wrote or read the value.
    Operation(&'a Operation),
    /// A watch that reported the change.
    #[display("watch {} on node {}", _0.watcher, _0.node)]
    Watch(&'a ReceivedWatchMessage),
}

impl KnownWriteEvidence<'_> {
    /// The time at which the client learned of the write.
    pub const fn at_us(&self) -> u64 {
        match self {
            // Only completed calls prove a write.
            Self::Operation(operation) => operation.settled_us(),
            Self::Watch(watched) => watched.at_us,
        }
    }

    /// The node that reported the write.
    pub const fn node(&self) -> u32 {
        match self {
            Self::Operation(operation) => operation.node,
            Self::Watch(watched) => watched.node,
        }
    }

    /// A violation that this source reveals.
    pub(crate) const fn violation(&self, rule: Rule, what: String) -> Violation {
        Violation { at_us: self.at_us(), rule, node: Some(self.node()), what }
    }
}

impl<'a> KnownWrites<'a> {
    /// Collects the known writes, and reports contradictions as violations.
    pub fn gather(history: &'a History) -> (Self, Vec<Violation>) {
        let mut writes = Self::default();
        let mut violations = Vec::new();
        for operation in &history.operations {
            if let Some((key, value, _)) = operation.call.write() {
                writes.writers.entry((key, value)).or_default().push(operation);
            }
            if operation.outcome == Outcome::Unknown
                && let Some(key) = may_leave_no_key(&operation.call)
            {
                writes.unresolved_us.entry(key).or_insert(operation.invoked_us);
            }
            if let Some((key, revision, value)) = proven_write(operation) {
                let write = KnownWrite { value, source: KnownWriteEvidence::Operation(operation) };
                violations.extend(writes.note(key, revision, write));
            }
        }
        for watched in &history.watched {
            let WatchMessage::Changed { revision, events } = &watched.message else { continue };
            for WatchEvent { key, value } in events {
                let write = KnownWrite {
                    value: value.as_ref(),
                    source: KnownWriteEvidence::Watch(watched),
                };
                violations.extend(writes.note(key, *revision, write));
            }
        }
        (writes, violations)
    }

    fn note(&mut self, key: &'a Bytes, revision: u64, write: KnownWrite<'a>) -> Option<Violation> {
        let known = self.keys.entry(key).or_default().entry(revision).or_insert(write);
        if known.value == write.value {
            return None;
        }
        let rule = match write.source {
            KnownWriteEvidence::Operation(_) => Rule::Revisions,
            KnownWriteEvidence::Watch(_) => Rule::WatchTruth,
        };
        let what = format!(
            "revision {revision} of {} is {} by {}, but {} by {}",
            EscapedBytes(key),
            shown(write.value),
            write.source,
            shown(known.value),
            known.source
        );
        Some(write.source.violation(rule, what))
    }

    /// All keys with their known writes.
    pub fn iter(&self) -> impl Iterator<Item = (&'a Bytes, &BTreeMap<u64, KnownWrite<'a>>)> {
        self.keys.iter().map(|(key, writes)| (*key, writes))
    }

    /// The newest known write of a key at or before a revision.
    pub fn newest(&self, key: &Bytes, revision: u64) -> Option<(u64, &KnownWrite<'a>)> {
        let (revision, write) = self.keys.get(key)?.range(..=revision).next_back()?;
        Some((*revision, write))
    }

    /// The calls that requested to write this value to this key, including refused ones.
    pub fn writers(&self, key: &'a Bytes, value: &'a Bytes) -> &[&'a Operation] {
        self.writers.get(&(key, value)).map_or(&[], Vec::as_slice)
    }

    /// Whether a call with an unknown outcome, sent before `by_us`, may have deleted the key.
    pub fn may_be_deleted(&self, key: &Bytes, by_us: u64) -> bool {
        self.unresolved_us.get(key).is_some_and(|sent_us| *sent_us <= by_us)
    }

    /// Whether a key with this value may be missing without a known deletion: because of an
    /// call without a response, or the end of a lease.
    pub fn can_vanish(&self, key: &'a Bytes, value: &'a Bytes) -> bool {
        let writers = self.writers(key, value);
        let leases = writers.iter().filter_map(|writer| Some(writer.call.write()?.2));
        writers.is_empty()
            || self.unresolved_us.contains_key(key)
            || leases.into_iter().any(|lease| lease != 0)
    }
}

/// The write that a response proves: that of the call itself, or the one that a read returned.
fn proven_write(operation: &Operation) -> Option<(&Bytes, u64, Option<&Bytes>)> {
    let Outcome::Ok { response, .. } = &operation.outcome else { return None };
    match (&operation.call, response) {
        (Call::Get { key, .. }, Response::Got { found: Some(found), .. }) => {
            Some((key, found.mod_revision, Some(&found.value)))
        }
        (Call::Delete { key, .. }, _) => Some((key, operation.wrote_at()?, None)),
        (call, _) => {
            let (key, value, _) = call.write()?;
            Some((key, operation.wrote_at()?, Some(value)))
        }
    }
}

/// The key that may be missing after the call.
const fn may_leave_no_key(call: &Call) -> Option<&Bytes> {
    match call {
        Call::Delete { key, .. } => Some(key),
        Call::Put { key, lease, .. } | Call::CompareAndSet { key, lease, .. } if *lease != 0 => {
            Some(key)
        }
        _ => None,
    }
}

/// Formats a value for a message.
pub fn shown(value: Option<&Bytes>) -> String {
    value.map_or_else(|| "deleted".to_owned(), |value| EscapedBytes(value).to_string())
}
