//! The term index of the log, without payloads: its first and last position, and the term of every
//! index.
//!
//! It contains the rules for appending, truncating and purging, which a running node and the replay
//! at start share. Terms are stored as runs: a million entries from three leaders are three runs.

use std::collections::VecDeque;

use crate::{entry::LogPosition, error::corruption::IndexGap, wal::known_terms::KnownTerms};

/// The positions in the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TermIndex {
    purged: Option<LogPosition>,
    last: Option<LogPosition>,
    /// Runs of entries with the same term; the first one begins after the purge point.
    runs: VecDeque<TermRun>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TermRun {
    first: u64,
    term: u64,
}

impl TermIndex {
    /// An empty log that was purged up to `purged`.
    pub(crate) const fn starting_after(purged: Option<LogPosition>) -> Self {
        Self { purged, last: purged, runs: VecDeque::new() }
    }

    /// Appends an entry. An empty log that was never purged may start at any index.
    pub(crate) fn append(&mut self, entry: LogPosition) -> Result<(), IndexGap> {
        if let Some(last) = self.last
            && last.index.checked_add(1) != Some(entry.index)
        {
            return Err(IndexGap { expected: last.index.saturating_add(1), found: entry.index });
        }
        if self.runs.back().is_none_or(|run| run.term != entry.term) {
            self.runs.push_back(TermRun { first: entry.index, term: entry.term });
        }
        self.last = Some(entry);
        Ok(())
    }

    /// Removes every entry after `index`, or all for `None`. The purge point is unchanged.
    pub(crate) fn truncate_after(&mut self, index: Option<u64>) {
        let Some(index) = index.filter(|index| self.first().is_some_and(|first| *index >= first))
        else {
            self.runs.clear();
            self.last = self.purged;
            return;
        };
        if self.last.is_some_and(|last| last.index <= index) {
            return;
        }
        while self.runs.back().is_some_and(|run| run.first > index) {
            self.runs.pop_back();
        }
        self.last = self.runs.back().map(|run| LogPosition { index, term: run.term });
    }

    /// Replays a truncation: makes `last` the end of the log.
    ///
    /// `last` may be before the purge point if the oldest segments were removed. The purge point is
    /// then derived from the end of those segments, which this record truncated.
    pub(crate) fn truncate_to(&mut self, last: Option<LogPosition>) {
        match (last, self.purged) {
            (Some(end), Some(purged)) if end.index >= purged.index => {
                self.truncate_after(Some(end.index));
            }
            (Some(end), None) => self.truncate_after(Some(end.index)),
            (end, _) => *self = Self::starting_after(end),
        }
    }

    /// Purges every entry up to `upto`, or the whole log if it does not contain exactly that entry.
    /// Returns whether later entries were kept. Does nothing if `upto` is before the purge point.
    pub(crate) fn purge(&mut self, upto: LogPosition) -> bool {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return true;
        }
        let held = self.position_at(upto.index) == Some(upto);
        self.purged = Some(upto);
        if !held || self.last.is_some_and(|last| last.index == upto.index) {
            self.runs.clear();
            self.last = Some(upto);
            return held;
        }
        while self.runs.get(1).is_some_and(|next| next.first <= upto.index.saturating_add(1)) {
            self.runs.pop_front();
        }
        if let Some(first) = self.runs.front_mut() {
            first.first = upto.index.saturating_add(1);
        }
        true
    }

    /// The purge point: the last position that was purged.
    pub(crate) const fn purged(&self) -> Option<LogPosition> {
        self.purged
    }

    /// The last entry, or the purge point if none follows it.
    pub(crate) const fn last(&self) -> Option<LogPosition> {
        self.last
    }

    /// The first index in the log; `None` if there are no entries.
    pub(crate) fn first(&self) -> Option<u64> {
        self.runs.front().map(|run| run.first)
    }

    /// The position at `index`, if there is an entry or the purge point.
    pub(crate) fn position_at(&self, index: u64) -> Option<LogPosition> {
        if let Some(purged) = self.purged
            && purged.index == index
        {
            return self.purged;
        }
        if self.last.is_none_or(|last| last.index < index) {
            return None;
        }
        let after = self.runs.partition_point(|run| run.first <= index);
        let run = self.runs.get(after.checked_sub(1)?)?;
        Some(LogPosition { index, term: run.term })
    }

    /// Whether a snapshot up to `covered` was installed but the log was not purged accordingly: the
    /// log neither contains that entry nor was purged beyond it.
    pub(crate) fn ends_before(&self, covered: LogPosition) -> bool {
        !self.holds(covered) && self.purged.is_none_or(|purged| purged.index < covered.index)
    }

    /// The terms of the log, as facts that can be combined with those of other logs.
    pub(crate) fn known_terms(&self) -> KnownTerms {
        let mut terms = KnownTerms::default();
        if let Some(purged) = self.purged {
            terms.note_committed(purged);
        }
        for run in &self.runs {
            let first = LogPosition { index: run.first, term: run.term };
            match run.first.checked_sub(1).and_then(|before| self.position_at(before)) {
                Some(before) => terms.note_after(before, first),
                None => terms.note(first),
            }
        }
        terms
    }

    /// Whether the log contains exactly this entry, or has it as its purge point.
    pub(crate) fn holds(&self, position: LogPosition) -> bool {
        self.position_at(position.index) == Some(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { index, term }
    }

    fn log(terms: &[u64]) -> TermIndex {
        let mut log = TermIndex::default();
        for (index, term) in (1..).zip(terms) {
            log.append(at(index, *term)).expect("follows");
        }
        log
    }

    #[test]
    fn terms_are_found_by_index() {
        let log = log(&[1, 1, 3, 3, 4]);
        let terms: Vec<_> = (0..7).map(|index| log.position_at(index).map(|at| at.term)).collect();
        assert_eq!(terms, [None, Some(1), Some(1), Some(3), Some(3), Some(4), None]);
    }

    #[test]
    fn a_gap_is_refused() {
        assert_eq!(log(&[1]).append(at(3, 1)), Err(IndexGap { expected: 2, found: 3 }));
    }

    #[test]
    fn truncation_keeps_the_term_of_what_is_left() {
        let mut log = log(&[1, 1, 3, 3]);
        log.truncate_after(Some(3));
        assert_eq!(log.last(), Some(at(3, 3)));
        log.truncate_after(Some(9));
        assert_eq!(log.last(), Some(at(3, 3)));
        log.truncate_after(Some(2));
        assert_eq!(log.last(), Some(at(2, 1)));
        log.append(at(3, 4)).expect("follows");
        assert_eq!(log.position_at(3), Some(at(3, 4)));
        log.truncate_after(None);
        assert_eq!(log, TermIndex::default());
    }

    #[test]
    fn a_purge_keeps_what_follows_the_purged_entry() {
        let mut log = log(&[1, 1, 3, 3]);
        assert!(log.purge(at(2, 1)));
        assert_eq!(
            (log.first(), log.purged(), log.last()),
            (Some(3), Some(at(2, 1)), Some(at(4, 3)))
        );
        assert!(log.purge(at(1, 1)), "an older purge point changes nothing");
        assert!(log.purge(at(4, 3)));
        assert_eq!((log.first(), log.last()), (None, Some(at(4, 3))));
        log.append(at(5, 3)).expect("follows the purge point");
    }

    #[test]
    fn a_purge_point_that_the_log_does_not_hold_empties_it() {
        for upto in [at(9, 3), at(2, 2)] {
            let mut log = log(&[1, 1, 3, 3]);
            assert!(!log.purge(upto));
            assert_eq!((log.first(), log.last()), (None, Some(upto)));
        }
    }

    #[test]
    fn replaying_a_truncation_before_the_purge_point_moves_the_purge_point_back() {
        let mut log = TermIndex::starting_after(Some(at(100, 2)));
        log.truncate_to(Some(at(50, 1)));
        log.append(at(51, 3)).expect("follows");
        assert_eq!((log.purged(), log.last()), (Some(at(50, 1)), Some(at(51, 3))));
        log.truncate_to(None);
        assert_eq!(log, TermIndex::default());
    }

    #[test]
    fn truncating_to_the_purge_point_leaves_it() {
        let mut log = log(&[1, 1, 3, 3]);
        log.purge(at(2, 1));
        log.truncate_after(Some(2));
        assert_eq!((log.first(), log.last()), (None, Some(at(2, 1))));
    }
}
