//! The log of one node as reported by its events: index, term and hash of each entry, without the
//! payload.

use std::collections::VecDeque;

use crate::checkers::EntryDigest;

/// A contiguous sequence of entries.
#[derive(Debug, Clone, Default)]
pub(super) struct LogDigest {
    /// The index of the first entry, or of the next one if the log is empty.
    first: u64,
    digests: VecDeque<EntryDigest>,
}

impl LogDigest {
    /// A log that starts after the purged entries.
    pub(super) fn new(purged: Option<u64>, entries: Vec<EntryDigest>) -> Self {
        let after_purged = purged.map_or(0, |purged| purged + 1);
        let first = entries.first().map_or(after_purged, |entry| entry.index);
        Self { first, digests: entries.into() }
    }

    pub(super) fn get(&self, index: u64) -> Option<&EntryDigest> {
        self.digests.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    /// The index after the last entry.
    pub(super) fn next(&self) -> u64 {
        self.first + self.digests.len() as u64
    }

    pub(super) fn last(&self) -> Option<&EntryDigest> {
        self.digests.back()
    }

    /// Appends an entry. Returns false if its index is not the next one. The entry is stored at its
    /// own index even then, so that one violation is reported only once.
    pub(super) fn append(&mut self, entry: EntryDigest) -> bool {
        let fits = entry.index == self.next();
        if !fits {
            self.truncate(entry.index);
            if entry.index != self.next() {
                self.restart_after(entry.index.checked_sub(1));
            }
        }
        self.digests.push_back(entry);
        fits
    }

    /// Removes the entries from index `from` on.
    pub(super) fn truncate(&mut self, from: u64) {
        let keep = usize::try_from(from.saturating_sub(self.first)).unwrap_or(usize::MAX);
        self.digests.truncate(keep);
    }

    /// Removes the entries up to index `through`.
    pub(super) fn purge(&mut self, through: u64) {
        if through >= self.next() {
            self.restart_after(Some(through));
            return;
        }
        while self.first <= through {
            self.digests.pop_front();
            self.first += 1;
        }
    }

    fn restart_after(&mut self, index: Option<u64>) {
        self.digests.clear();
        self.first = index.map_or(0, |index| index + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn mark(index: u64) -> EntryDigest {
        EntryDigest { index, term: 1, hash: index }
    }

    fn log(entries: std::ops::Range<u64>) -> LogDigest {
        LogDigest::new(None, entries.map(mark).collect())
    }

    #[test]
    fn entries_are_found_by_index() {
        let mut log = log(3..6);
        assert_eq!((log.get(2), log.get(3), log.get(6)), (None, Some(&mark(3)), None));
        assert!(log.append(mark(6)));
        assert!(!log.append(mark(8)));
        assert_eq!((log.get(6), log.last(), log.next()), (None, Some(&mark(8)), 9));
    }

    #[test]
    fn appending_at_an_existing_index_replaces_the_tail() {
        let mut log = log(0..6);
        assert!(!log.append(mark(3)));
        assert_eq!(log.next(), 4);
        assert_eq!(log.get(2), Some(&mark(2)));
    }

    #[test]
    fn both_ends_can_be_cut() {
        let mut log = log(0..6);
        log.truncate(4);
        log.purge(1);
        assert_eq!((log.get(1), log.get(2), log.next()), (None, Some(&mark(2)), 4));
        log.purge(9);
        assert_eq!((log.last(), log.next()), (None, 10));
        log.truncate(3);
        assert_eq!(log.next(), 10);
    }
}
