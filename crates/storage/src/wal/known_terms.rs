//! What is known about the terms of entries, from logs with gaps and from several nodes.
//!
//! All entries of a term come from one leader, whose log only grew. So they have consecutive
//! indexes, and one entry precedes the first of them in every log. Such facts stay true when a log
//! is truncated, so those of any frames and any nodes can be combined. They say which entries a log
//! with a given end has, and nothing about where any log ends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::entry::LogPosition;

/// Consecutive entries of one term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermSpan {
    /// Their term.
    pub term: u64,
    /// The first index.
    pub first: u64,
    /// The last index.
    pub last: u64,
}

impl TermSpan {
    /// Whether the entry at `position` is one of them.
    #[must_use]
    pub const fn contains(&self, position: LogPosition) -> bool {
        self.term == position.term && self.first <= position.index && position.index <= self.last
    }
}

/// Facts about entries that some log has, or had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownTerms(BTreeMap<u64, KnownTerm>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct KnownTerm {
    /// The lowest index that is known to have this term.
    first: u64,
    /// The entry before the very first one of this term.
    previous: Option<LogPosition>,
    /// The highest index of this term that is known to be committed.
    committed: Option<u64>,
}

impl KnownTerms {
    /// Notes that an entry exists.
    pub fn note(&mut self, position: LogPosition) {
        self.add(position, None, None);
    }

    /// Notes that a log has an entry directly after another.
    pub fn note_after(&mut self, before: LogPosition, position: LogPosition) {
        self.note(before);
        self.add(position, (before.term != position.term).then_some(before), None);
    }

    /// Notes that an entry is committed.
    pub fn note_committed(&mut self, position: LogPosition) {
        self.add(position, None, Some(position.index));
    }

    /// Adds the facts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (&term, known) in &other.0 {
            self.add(LogPosition { index: known.first, term }, known.previous, known.committed);
        }
    }

    /// The entries of the log that ends at `end`, in ascending order and as far back as is known;
    /// never empty.
    #[must_use]
    pub fn trace(&self, end: LogPosition) -> Vec<TermSpan> {
        let (mut spans, mut next, mut is_committed) = (Vec::new(), Some(end), false);
        while let Some(LogPosition { index: last, term }) = next {
            let known = self.0.get(&term);
            let first = known.map_or(last, |known| known.first.min(last));
            spans.push(TermSpan { term, first, last });
            is_committed |= known.is_some_and(|known| known.committed.is_some());
            let Some(index) = first.checked_sub(1) else { break };
            // Only committed entries precede a committed one, and each index has one of them.
            let committed = || {
                let mut earlier = self.0.range(..term).filter(|_| is_committed);
                let (&term, _) = earlier.find(|(_term, known)| known.committed == Some(index))?;
                Some(LogPosition { index, term })
            };
            next = known.and_then(|known| known.previous).or_else(committed);
            next = next.filter(|before| before.index == index && before.term < term);
        }
        spans.reverse();
        spans
    }

    /// The term at `index` in the log that ends at `end`, if it is known.
    #[must_use]
    pub fn term_at(&self, end: LogPosition, index: u64) -> Option<u64> {
        let mut spans = self.trace(end).into_iter();
        spans.find(|span| (span.first..=span.last).contains(&index)).map(|span| span.term)
    }

    fn add(&mut self, at: LogPosition, previous: Option<LogPosition>, committed: Option<u64>) {
        let first = at.index;
        let known = self.0.entry(at.term).or_insert(KnownTerm { first, previous, committed });
        known.first = known.first.min(first);
        known.previous = known.previous.or(previous);
        known.committed = known.committed.max(committed);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { index, term }
    }

    const fn span(term: u64, first: u64, last: u64) -> TermSpan {
        TermSpan { term, first, last }
    }

    #[test]
    fn a_gap_within_a_term_hides_nothing_and_one_between_terms_needs_another_log() {
        let mut terms = KnownTerms::default();
        [at(0, 1), at(3, 1), at(7, 3), at(9, 3)].into_iter().for_each(|at| terms.note(at));
        assert_eq!(terms.trace(at(9, 3)), [span(3, 7, 9)]);
        let mut other = KnownTerms::default();
        other.note_after(at(1, 1), at(2, 3));
        terms.merge(&other);
        assert_eq!(terms.trace(at(9, 3)), [span(1, 0, 1), span(3, 2, 9)], "3 was truncated");
        assert_eq!((terms.term_at(at(9, 3), 3), terms.term_at(at(3, 1), 3)), (Some(3), Some(1)));
    }

    #[test]
    fn neighbours_of_two_terms_are_joined_only_if_both_are_committed() {
        let mut terms = KnownTerms::default();
        terms.note_committed(at(5, 1));
        terms.note(at(6, 2));
        assert_eq!(terms.trace(at(6, 2)), [span(2, 6, 6)]);
        terms.note_committed(at(8, 2));
        assert_eq!(terms.trace(at(6, 2)), [span(1, 5, 5), span(2, 6, 6)]);
    }

    proptest! {
        /// Each leader continues a prefix of an earlier one's log; some neighbours are seen.
        #[test]
        fn a_trace_never_names_an_entry_that_the_log_does_not_have(
            leaders in vec((0..9_usize, 0..9_usize, 1..4_usize), 1..8),
            seen in vec((0..9_usize, 0..30_usize), 0..40),
        ) {
            let mut logs = vec![vec![0_u64]];
            for (term, (parent, kept, more)) in (1..).zip(leaders) {
                let parent = &logs[parent % logs.len()];
                let mut log = parent[..=kept % parent.len()].to_vec();
                log.resize(log.len() + more, term);
                logs.push(log);
            }
            let position = |log: &[u64], index: usize| at(index as u64, log[index]);
            let mut terms = KnownTerms::default();
            for (number, index) in seen {
                let log = &logs[number % logs.len()];
                let index = index % log.len();
                if index > 0 {
                    terms.note_after(position(log, index - 1), position(log, index));
                }
                if number % logs.len() == logs.len() - 1 {
                    terms.note_committed(position(log, index));
                }
            }
            for log in &logs {
                let end = position(log, log.len() - 1);
                for (index, term) in (0..).zip(log) {
                    prop_assert!(terms.term_at(end, index).is_none_or(|found| found == *term));
                }
            }
        }
    }
}
