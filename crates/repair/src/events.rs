//! The steps of repairs, as events in the log and in the node's local history.
//!
//! They are for people; no decision depends on them. Recording needs neither storage nor Raft.

use mainstay_world::{self as world, EventLog, History};
use serde::{Deserialize, Serialize};
use tracing::{error, info, warn};

/// The stored events.
pub(crate) const REPAIR_EVENTS: EventLog<RepairEvent> = EventLog {
    kind: "repair",
    keep: 1_000,
    encode: |event| mainstay_codec::encode(event).ok(),
    decode: |bytes| mainstay_codec::decode(bytes, RECORD_BYTES_MAX).ok(),
};

/// The maximum size of a record in bytes, and of its text.
const RECORD_BYTES_MAX: usize = 8 * 1024;
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// What an event reports. The names of the variants are stored and shown, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "snake_case")]
pub(crate) enum RepairStep {
    /// Damage was found.
    Found,
    /// The option is `observe`: this would be done.
    Observed,
    /// The next step waits for something, such as a grant or a peer.
    Waiting,
    /// A damaged file was kept under another name.
    Kept,
    /// Entries or a snapshot were fetched from a peer or the archive.
    Fetched,
    /// The node starts again within its process.
    Restarting,
    /// The node joins its cluster under a new id.
    Rejoining,
    /// The damage is repaired.
    Repaired,
    /// A step has failed, and may be tried again.
    Failed,
    /// Nothing more is tried; an operator is needed.
    GaveUp,
}

/// One step of a repair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairEvent {
    /// When it happened, in milliseconds since 1970.
    pub wall_ms: u64,
    /// The step as a word, so that other versions can read it.
    pub step: String,
    /// What happened, for people.
    pub text: String,
}

/// Logs a step of a repair, and appends it to the node's local `history`. The history stores at
/// most [`TEXT_BYTES_MAX`] bytes of `text`.
pub(crate) fn record_repair_event(history: &dyn History, step: RepairStep, text: &str) {
    let word = step.to_string();
    match step {
        RepairStep::GaveUp => error!(step = word, "repair: {text}"),
        RepairStep::Fetched | RepairStep::Repaired => info!(step = word, "repair: {text}"),
        _ => warn!(step = word, "repair: {text}"),
    }
    let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    let event = RepairEvent { wall_ms: world::wall_clock_ms(), step: word, text };
    REPAIR_EVENTS.append(history, &event);
}

#[cfg(test)]
mod tests {
    use mainstay_world::MemoryHistory;

    use super::*;

    #[test]
    fn events_are_read_newest_first_and_a_long_text_is_cut_between_characters() {
        let history = MemoryHistory::default();
        record_repair_event(&history, RepairStep::Found, "a");
        record_repair_event(&history, RepairStep::GaveUp, &"€".repeat(TEXT_BYTES_MAX));
        let events: Vec<_> = REPAIR_EVENTS.newest(&history, 9).collect();
        let found: Vec<_> =
            events.iter().map(|event| (event.step.as_str(), event.text.len())).collect();
        assert_eq!(found, [("gave_up", TEXT_BYTES_MAX - 1), ("found", 1)]);
    }

    #[test]
    fn an_event_has_golden_bytes() {
        let event = RepairEvent { wall_ms: 7, step: "kept".to_owned(), text: "a".to_owned() };
        assert_eq!(mainstay_codec::encode(&event).expect("encodes"), b"\x07\x04kept\x01a");
    }
}
