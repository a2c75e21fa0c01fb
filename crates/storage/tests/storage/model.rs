//! The model for the histories: a naive log, the requests, and the expected state.

use std::sync::Arc;

use mainstay_storage::{LogEntry, LogPosition, RecoveredState, Storage, StorageFailure, Vote};
use parking_lot::Mutex;

use crate::harness::{chunks, read_all, read_snapshot};

/// A naive log.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ModelLog {
    pub(crate) purged: Option<LogPosition>,
    pub(crate) entries: Vec<LogEntry>,
}

impl ModelLog {
    pub(crate) fn last(&self) -> Option<LogPosition> {
        self.entries.last().map(LogEntry::position).or(self.purged)
    }

    pub(crate) fn truncate_after(&mut self, index: u64) {
        self.entries.retain(|entry| entry.index <= index);
    }

    pub(crate) fn purge(&mut self, upto: LogPosition) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        if self.entries.iter().any(|entry| entry.position() == upto) {
            self.entries.retain(|entry| entry.index > upto.index);
        } else {
            self.entries.clear();
        }
        self.purged = Some(upto);
    }

    /// Whether `found` equals this log, except for the purge point: an unwritten purge may be lost.
    pub(crate) fn matches(&self, found: &Self) -> bool {
        let behind = found.purged.map_or(0, |purged| purged.index);
        let common =
            self.entries.iter().filter(|entry| entry.index > behind).cloned().collect::<Vec<_>>();
        let first = self.purged.map_or(0, |purged| purged.index);
        let found_common =
            found.entries.iter().filter(|entry| entry.index > first).cloned().collect::<Vec<_>>();
        self.last() == found.last() && common == found_common
    }
}

/// The requests of one life, and how many of them were acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The log after each request, starting with the initial state.
    pub(crate) logs: Vec<ModelLog>,
    /// The index into `logs` of the last acknowledged request.
    pub(crate) acknowledged: usize,
    /// The requested votes, starting with the durable one; at most one is not acknowledged.
    pub(crate) votes: Vec<Option<Vote>>,
    /// All recorded commit indexes.
    pub(crate) committed: Vec<LogPosition>,
    /// The snapshots that were begun, and whether they were acknowledged and so must exist.
    pub(crate) snapshots: Vec<(LogPosition, bool)>,
    pub(crate) is_failed: bool,
    pub(crate) is_installed: bool,
}

pub(crate) type SharedRequests = Arc<Mutex<Requests>>;

pub(crate) fn record_request(requests: &SharedRequests, next: ModelLog) -> usize {
    let mut requests = requests.lock();
    requests.logs.push(next);
    requests.logs.len() - 1
}

pub(crate) fn record_outcome(
    requests: &SharedRequests,
    number: usize,
    outcome: &Result<(), StorageFailure>,
) {
    let mut requests = requests.lock();
    match outcome {
        Ok(()) => requests.acknowledged = requests.acknowledged.max(number),
        Err(_failure) => requests.is_failed = true,
    }
}

/// Checks the content of the directory against the requests, and returns it.
pub(crate) async fn check(
    storage: &Storage,
    recovered: &RecoveredState,
    requests: &Requests,
) -> Requests {
    let found = ModelLog { purged: recovered.purged, entries: read_all(storage).await };
    assert_eq!(found.last(), recovered.last, "the log is as long as the start says");
    let possible = &requests.logs[requests.acknowledged..];
    assert!(
        possible.iter().any(|log| log.matches(&found)),
        "found purged {:?} last {:?}, possible: {:?}",
        found.purged,
        found.last(),
        possible.iter().map(|log| (log.purged, log.last())).collect::<Vec<_>>(),
    );
    let most_purged = requests.logs.iter().filter_map(|log| log.purged).map(|at| at.index).max();
    assert!(found.purged.map(|at| at.index) <= most_purged, "more was purged than was asked for");
    assert!(
        requests.votes.contains(&recovered.vote),
        "{:?} not in {:?}",
        recovered.vote,
        requests.votes
    );
    if let Some(committed) = recovered.committed {
        assert!(requests.committed.contains(&committed), "{committed} was never committed");
        assert!(recovered.last.is_some_and(|last| last.index >= committed.index));
    }
    let acknowledged = requests
        .snapshots
        .iter()
        .filter(|(_last, done)| *done)
        .map(|(last, _done)| last.index)
        .max();
    let snapshot = recovered.snapshot.as_ref().and_then(|info| info.last);
    assert!(snapshot.map(|last| last.index) >= acknowledged, "a snapshot was lost");
    if let Some(last) = snapshot {
        assert!(requests.snapshots.iter().any(|(position, _done)| *position == last));
        assert_eq!(read_snapshot(storage).await, Some(chunks(last)), "chunks of {last}");
    }
    Requests {
        logs: vec![found],
        acknowledged: 0,
        votes: vec![recovered.vote],
        committed: requests.committed.clone(),
        snapshots: snapshot.map(|last| (last, true)).into_iter().collect(),
        is_failed: false,
        is_installed: false,
    }
}
