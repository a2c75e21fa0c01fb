//! Node-local records that no guarantee depends on: elections and their reasons, membership
//! decisions, refused requests, health checks, alerts.
//!
//! A history may lose its last records in a crash, in production as in simulation.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;

/// The most bytes that are kept of one kind.
const KIND_BYTES_MAX: usize = 2 * 1024 * 1024;

/// One record of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryRecord {
    /// The position within its kind, ascending, with gaps where old records were dropped.
    pub sequence: u64,
    /// The appended bytes.
    pub bytes: Bytes,
}

/// Append-only records by kind; only the newest of each kind are kept.
pub trait History: Send + Sync + 'static {
    /// Appends a record to `kind` and drops the oldest ones beyond `keep`, or beyond 2 MiB. Never
    /// waits for a disk. Failures are logged, not returned, since nothing may depend on a history.
    fn append(&self, kind: &'static str, record: Bytes, keep: usize);

    /// As [`append`](Self::append), for a record that is not worth a write of its own: it is stored
    /// with the next record that is, or when the node stops.
    fn append_deferred(&self, kind: &'static str, record: Bytes, keep: usize) {
        self.append(kind, record, keep);
    }

    /// The newest records of `kind`, at most `limit`, newest first. Never waits for a disk.
    fn newest(&self, kind: &'static str, limit: usize) -> Vec<HistoryRecord>;
}

/// The latest events of type `T` in a [`History`]. The module that records them declares this as a
/// constant.
#[derive(Debug)]
pub struct EventLog<T> {
    /// The kind of their records in the history.
    pub kind: &'static str,
    /// The number of events that are kept.
    pub keep: usize,
    /// The stored form of an event; `None` if it cannot be encoded.
    pub encode: fn(&T) -> Option<Vec<u8>>,
    /// The event in a record; `None` if the record is damaged, or in an unknown format.
    pub decode: fn(&[u8]) -> Option<T>,
}

impl<T> EventLog<T> {
    /// Appends `event`, and drops the oldest events beyond the limit.
    pub fn append(&self, history: &dyn History, event: &T) {
        if let Some(bytes) = (self.encode)(event) {
            history.append(self.kind, bytes.into(), self.keep);
        }
    }

    /// The events in the newest `limit` records, newest first. Records that cannot be decoded are
    /// skipped.
    pub fn newest(&self, history: &dyn History, limit: usize) -> impl Iterator<Item = T> + use<T> {
        let decode = self.decode;
        history.newest(self.kind, limit).into_iter().filter_map(move |record| decode(&record.bytes))
    }

    /// The number of events since `history` began, including those that it has dropped.
    pub fn count(&self, history: &dyn History) -> u64 {
        history.newest(self.kind, 1).first().map_or(0, |newest| newest.sequence.saturating_add(1))
    }
}

/// The records that a history keeps of one kind.
#[derive(Debug, Default)]
pub struct HistoryRecordBuffer {
    /// Oldest first.
    records: VecDeque<HistoryRecord>,
    bytes: usize,
}

impl HistoryRecordBuffer {
    /// Adds a record with the next sequence, and drops old ones as [`History::append`] does.
    pub fn append(&mut self, bytes: Bytes, keep: usize) {
        let sequence = self.records.back().map_or(0, |newest| newest.sequence.saturating_add(1));
        self.push(HistoryRecord { sequence, bytes }, keep);
    }

    /// The same for a record that has its sequence, which is above all others.
    pub fn push(&mut self, record: HistoryRecord, keep: usize) {
        self.bytes += record.bytes.len();
        self.records.push_back(record);
        // Always keep the newest, from which the next sequence is derived.
        while self.records.len() > 1 && (self.records.len() > keep || self.bytes > KIND_BYTES_MAX) {
            self.bytes -= self.records.pop_front().map_or(0, |oldest| oldest.bytes.len());
        }
    }

    /// All records, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &HistoryRecord> {
        self.records.iter()
    }

    /// At most `limit` records, newest first.
    #[must_use]
    pub fn newest(&self, limit: usize) -> Vec<HistoryRecord> {
        self.iter().rev().take(limit).cloned().collect()
    }
}

/// A history in memory, for simulations and tests.
#[derive(Debug, Default)]
pub struct MemoryHistory {
    kinds: Mutex<BTreeMap<&'static str, HistoryRecordBuffer>>,
}

impl History for MemoryHistory {
    fn append(&self, kind: &'static str, record: Bytes, keep: usize) {
        let mut kinds = self.kinds.lock();
        kinds.entry(kind).or_default().append(record, keep);
    }

    fn newest(&self, kind: &'static str, limit: usize) -> Vec<HistoryRecord> {
        let kinds = self.kinds.lock();
        kinds.get(kind).map(|records| records.newest(limit)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_records_come_first_and_the_oldest_are_dropped() {
        let history = MemoryHistory::default();
        for text in ["one", "two", "three"] {
            history.append("election", Bytes::from_static(text.as_bytes()), 2);
        }
        let texts: Vec<_> = history.newest("election", 9).into_iter().map(|r| r.bytes).collect();
        assert_eq!(texts, ["three", "two"]);
        assert!(history.newest("health", 9).is_empty());
    }

    #[test]
    fn an_event_log_skips_damaged_records_and_counts_dropped_ones() {
        let log = EventLog::<u16> {
            kind: "numbers",
            keep: 3,
            encode: |number| Some(number.to_le_bytes().to_vec()),
            decode: |bytes| bytes.try_into().ok().map(u16::from_le_bytes),
        };
        let history = MemoryHistory::default();
        assert_eq!(log.count(&history), 0);
        for number in 1..=3 {
            log.append(&history, &number);
        }
        history.append(log.kind, Bytes::from_static(b"damaged"), log.keep);
        assert_eq!(log.newest(&history, 9).collect::<Vec<_>>(), [3, 2]);
        assert_eq!(log.count(&history), 4);
    }
}
