//! The messages of a watch.

use bytes::Bytes;
use mainstay_kv_types::{Event, EventKind, KeyValue, RevisionChanges};
use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Base64, Decimal},
    store::keys::Pair,
};

/// All events of one revision.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Change {
    /// The revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// Its events.
    pub events: Vec<EventForm>,
}

/// An event. A deletion has only a key and a mod revision, and `previous` if it was requested.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventForm {
    #[serde(rename = "type", with = "EventType")]
    kind: EventKind,
    #[serde(with = "As::<Base64>")]
    key: Bytes,
    #[serde(default, with = "As::<Option<Base64>>", skip_serializing_if = "Option::is_none")]
    value: Option<Bytes>,
    #[serde(default, with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    create_revision: Option<u64>,
    #[serde(with = "As::<Decimal>")]
    mod_revision: u64,
    #[serde(default, with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(default, with = "As::<Option<Decimal>>", skip_serializing_if = "Option::is_none")]
    lease: Option<u64>,
    #[serde(default, with = "As::<Option<Option<Pair>>>", skip_serializing_if = "Option::is_none")]
    previous: Option<Option<KeyValue>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(remote = "EventKind", rename_all = "snake_case")]
enum EventType {
    Put,
    Delete,
}

impl EventForm {
    /// The form of an event, with the replaced pair if it was requested.
    #[must_use]
    pub fn new(event: &Event, wants_previous: bool) -> Self {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = &event.pair;
        let is_put = event.kind == EventKind::Put;
        let previous = event.previous.as_ref().filter(|_previous| wants_previous);
        Self {
            kind: event.kind,
            key: key.clone(),
            value: is_put.then(|| value.clone()),
            create_revision: is_put.then_some(*create_revision),
            mod_revision: *mod_revision,
            version: is_put.then_some(*version),
            lease: is_put.then_some(*lease),
            previous: (is_put || wants_previous).then(|| previous.cloned()),
        }
    }
}

impl From<EventForm> for Event {
    fn from(form: EventForm) -> Self {
        Self {
            kind: form.kind,
            pair: KeyValue {
                key: form.key,
                value: form.value.unwrap_or_default(),
                create_revision: form.create_revision.unwrap_or_default(),
                mod_revision: form.mod_revision,
                version: form.version.unwrap_or_default(),
                lease: form.lease.unwrap_or_default(),
            },
            previous: form.previous.flatten(),
        }
    }
}

impl From<Change> for RevisionChanges {
    fn from(change: Change) -> Self {
        let events = change.events.into_iter().map(Event::from).collect();
        Self { revision: change.revision, events }
    }
}

/// Everything up to this revision was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Progress {
    /// The revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
}

/// As [`Progress`], with whether that may be far from the present.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WatchProgress {
    /// The revision.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// Whether the node has no contact to a leader, and so may lack changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// A part of the state with which a watch begins.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct InitialState {
    /// The revision of the whole state.
    #[serde(with = "As::<Decimal>")]
    pub revision: u64,
    /// A put for each key.
    pub events: Vec<EventForm>,
    /// Whether this is the first part. A client discards any incomplete state that it has.
    pub first: bool,
    /// Whether another part follows.
    pub more: bool,
}

/// The start of the watch is compacted; the stream ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StartCompacted {
    /// The lowest readable revision.
    #[serde(with = "As::<Decimal>")]
    pub compact_revision: u64,
}

/// The node ends the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cancelled {
    /// Why, in one of the words that `docs/programs/http.md` explains.
    pub reason: String,
    /// The revision at which a new watch continues.
    #[serde(with = "As::<Decimal>")]
    pub resume_revision: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_written_as_documented_and_read_again() {
        let pair = KeyValue {
            key: "a".into(),
            value: "1".into(),
            create_revision: 2,
            mod_revision: 7,
            version: 3,
            lease: 0,
        };
        let deleted = KeyValue {
            value: Bytes::new(),
            create_revision: 0,
            mod_revision: 8,
            version: 0,
            ..pair.clone()
        };
        let put = Event { kind: EventKind::Put, pair: pair.clone(), previous: None };
        let delete = Event { kind: EventKind::Delete, pair: deleted, previous: Some(pair) };
        let written = r#"{"type":"put","key":"YQ==","value":"MQ==","create_revision":"2","mod_revision":"7","version":"3","lease":"0","previous":null}"#;
        let removed = r#"{"type":"delete","key":"YQ==","mod_revision":"8"}"#;
        let with_previous = r#"{"type":"delete","key":"YQ==","mod_revision":"8","previous":{"key":"YQ==","value":"MQ==","create_revision":"2","mod_revision":"7","version":"3","lease":"0"}}"#;
        for (event, wants_previous, text) in [
            (&put, false, written),
            (&put, true, written),
            (&delete, false, removed),
            (&delete, true, with_previous),
        ] {
            let form = EventForm::new(event, wants_previous);
            assert_eq!(serde_json::to_string(&form).expect("writes"), text);
            let read = Event::from(serde_json::from_str::<EventForm>(text).expect("reads"));
            let previous = event.previous.clone().filter(|_previous| wants_previous);
            assert_eq!(read, Event { previous, ..event.clone() });
        }
    }
}
