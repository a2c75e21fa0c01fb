//! The events that watches deliver, grouped by revision.

use serde::{Deserialize, Serialize};

use crate::query::KeyValue;

/// All events of one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionChanges {
    /// The revision.
    pub revision: u64,
    /// Its events, in the order of its writes; each key at most once.
    pub events: Vec<Event>,
}

/// One write as watchers see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// What happened to the key.
    pub kind: EventKind,
    /// The written pair; for a deletion only the key and `mod_revision` are set.
    pub pair: KeyValue,
    /// The replaced pair; `None` if the key did not exist or the pair is compacted.
    pub previous: Option<KeyValue>,
}

/// What happened to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// It was written.
    Put,
    /// It was deleted.
    Delete,
}
