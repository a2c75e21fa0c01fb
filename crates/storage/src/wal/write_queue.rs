//! The queue of the writer, in the order of the requests.
//!
//! The queue is unbounded: the memory of its items is already bounded elsewhere, by the admission
//! of proposals or by a follower's stream window.

use std::collections::VecDeque;

use crate::{
    entry::{LogEntry, LogPosition},
    error::failure::StorageFailure,
    vote::Vote,
    wal::record::{WalRecord, entry_record_len},
};

/// Called once, when everything queued before it is durable, or with the failure that prevents
/// that.
pub type SyncCallback = Box<dyn FnOnce(Result<(), StorageFailure>) + Send>;

/// A queued item.
pub(crate) enum QueuedWalWrite {
    Entry(LogEntry),
    /// Truncates the log after this position.
    Truncate(Option<LogPosition>),
    /// Purges the log up to this position.
    Purge(LogPosition),
    /// Reports that everything before it is durable.
    Synced(SyncCallback),
    Vote(Vote, SyncCallback),
    /// Stops writing to a file, and continues in a new one.
    Replace(ReplacedFile, SyncCallback),
}

/// A file of the writer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReplacedFile {
    /// The segment with this id, if it is still the active one.
    Segment(u64),
    Vote,
}

/// Items that are written and synced together.
pub(crate) enum WriteBatch {
    Frame { records: Vec<WalRecord>, callbacks: Vec<SyncCallback> },
    Vote(Vote, SyncCallback),
    Replace(ReplacedFile, SyncCallback),
}

/// The writer's queue.
#[derive(Default)]
pub(crate) struct WriteQueue {
    items: VecDeque<QueuedWalWrite>,
    /// The number of items other than purges. Purges alone do not cause a write.
    urgent: usize,
}

impl WriteQueue {
    pub(crate) fn push(&mut self, item: QueuedWalWrite) {
        // A purge needs no write of its own: it is written with the next batch.
        if !matches!(item, QueuedWalWrite::Purge(_)) {
            self.urgent += 1;
        } else if let Some(QueuedWalWrite::Purge(older)) = self.items.back_mut()
            && let QueuedWalWrite::Purge(newer) = item
        {
            *older = newer;
            return;
        }
        self.items.push_back(item);
    }

    /// The next batch of at most `bytes_max`, but at least one item; `None` if nothing is urgent.
    pub(crate) fn take(&mut self, bytes_max: usize, is_closing: bool) -> Option<WriteBatch> {
        if self.urgent == 0 && !is_closing {
            return None;
        }
        let (mut records, mut callbacks) = (Vec::new(), Vec::new());
        let (mut bytes, mut has_entries) = (0, false);
        while let Some(item) = self.items.front() {
            let fits = match item {
                QueuedWalWrite::Entry(entry) => {
                    let len = entry_record_len(entry);
                    let fits = !has_entries || bytes + len <= bytes_max;
                    bytes += len;
                    fits
                }
                // The entries of a frame must have consecutive indexes, so a truncation or purge
                // precedes them.
                QueuedWalWrite::Truncate(_) | QueuedWalWrite::Purge(_) => !has_entries,
                QueuedWalWrite::Synced(_) => true,
                QueuedWalWrite::Vote(..) | QueuedWalWrite::Replace(..) => {
                    records.is_empty() && callbacks.is_empty()
                }
            };
            if !fits {
                break;
            }
            let item = self.items.pop_front().expect("the front was just looked at");
            self.urgent -= usize::from(!matches!(item, QueuedWalWrite::Purge(_)));
            match item {
                QueuedWalWrite::Entry(entry) => {
                    has_entries = true;
                    records.push(WalRecord::Entry(entry));
                }
                QueuedWalWrite::Truncate(last) => records.push(WalRecord::Truncate(last)),
                QueuedWalWrite::Purge(upto) => records.push(WalRecord::Purge(upto)),
                QueuedWalWrite::Synced(callback) => callbacks.push(callback),
                QueuedWalWrite::Vote(vote, callback) => {
                    return Some(WriteBatch::Vote(vote, callback));
                }
                QueuedWalWrite::Replace(file, callback) => {
                    return Some(WriteBatch::Replace(file, callback));
                }
            }
        }
        (!records.is_empty() || !callbacks.is_empty())
            .then_some(WriteBatch::Frame { records, callbacks })
    }

    /// Drops all items and returns their callbacks.
    pub(crate) fn abandon(&mut self) -> Vec<SyncCallback> {
        self.urgent = 0;
        let waiting = std::mem::take(&mut self.items).into_iter();
        let callbacks = waiting.filter_map(|item| match item {
            QueuedWalWrite::Synced(callback)
            | QueuedWalWrite::Vote(_, callback)
            | QueuedWalWrite::Replace(_, callback) => Some(callback),
            QueuedWalWrite::Entry(_) | QueuedWalWrite::Truncate(_) | QueuedWalWrite::Purge(_) => {
                None
            }
        });
        callbacks.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn entry(index: u64) -> QueuedWalWrite {
        QueuedWalWrite::Entry(LogEntry { index, term: 1, payload: Bytes::from_static(&[0; 79]) })
    }

    fn shape(batch: Option<WriteBatch>) -> String {
        match batch {
            None => "nothing".to_owned(),
            Some(WriteBatch::Vote(vote, _)) => format!("vote {}", vote.term),
            Some(WriteBatch::Replace(..)) => "replace".to_owned(),
            Some(WriteBatch::Frame { records, callbacks }) => {
                let kinds: String = records
                    .iter()
                    .map(|record| match record {
                        WalRecord::Entry(_) => 'e',
                        WalRecord::Truncate(_) => 't',
                        WalRecord::Purge(_) => 'p',
                        WalRecord::Base(_) | WalRecord::Committed(_) => '?',
                    })
                    .collect();
                format!("{kinds}+{}", callbacks.len())
            }
        }
    }

    fn nobody() -> SyncCallback {
        Box::new(|_outcome| {})
    }

    #[test]
    fn a_batch_ends_at_its_byte_limit_but_holds_at_least_one_entry() {
        let mut queue = WriteQueue::default();
        (1..=3).for_each(|index| queue.push(entry(index)));
        queue.push(QueuedWalWrite::Synced(nobody()));
        assert_eq!(shape(queue.take(200, false)), "ee+0");
        assert_eq!(shape(queue.take(1, false)), "e+1");
        assert_eq!(shape(queue.take(1, false)), "nothing");
    }

    #[test]
    fn a_vote_and_a_truncation_wait_for_the_entries_before_them() {
        let mut queue = WriteQueue::default();
        queue.push(entry(1));
        queue.push(QueuedWalWrite::Vote(Vote { term: 4, node_id: 1, committed: false }, nobody()));
        queue.push(entry(2));
        queue.push(QueuedWalWrite::Truncate(None));
        queue.push(entry(1));
        let shapes: Vec<_> = (0..5).map(|_| shape(queue.take(1_000, false))).collect();
        assert_eq!(shapes, ["e+0", "vote 4", "e+0", "te+0", "nothing"]);
    }

    #[test]
    fn a_purge_alone_waits_for_another_item_or_for_shutdown() {
        let mut queue = WriteQueue::default();
        for index in 1..=3 {
            queue.push(QueuedWalWrite::Purge(LogPosition { index, term: 1 }));
        }
        assert_eq!(shape(queue.take(1_000, false)), "nothing");
        queue.push(entry(9));
        assert_eq!(shape(queue.take(1_000, false)), "pe+0");
        queue.push(QueuedWalWrite::Purge(LogPosition { index: 4, term: 1 }));
        assert_eq!(shape(queue.take(1_000, true)), "p+0");
    }
}
