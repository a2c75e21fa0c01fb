//! Who wrote the recent revisions, and when.
//!
//! The store keeps neither, so a node notes both while it applies entries. Consecutive revisions of
//! one principal within a second share a record, which makes the usual cost two comparisons. The
//! records are not part of the replicated state: they begin after the snapshot that was loaded
//! last.

use std::collections::VecDeque;

/// Records that are kept: about 4 MiB.
const RECORDS_MAX: usize = 64 * 1_024;

/// The origin of a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevisionAuthor {
    /// As [`mainstay_kv::Proposal::principal`].
    pub principal: String,
    /// The leader's wall clock, in seconds since 1970.
    pub second: u64,
}

/// Authors with the first revision of each, ascending.
#[derive(Debug, Default)]
pub struct RevisionAuthors(VecDeque<(u64, RevisionAuthor)>);

impl RevisionAuthors {
    /// Notes the entry that is applied next, to a store at `revision`.
    pub fn note(&mut self, revision: u64, principal: &str, wall_ms: u64) {
        let (first, second) = (revision + 1, wall_ms / 1_000);
        // Some processors take hundreds of cycles to compare the bytes of two empty strings.
        let is_same =
            |last: &str| last.len() == principal.len() && (last.is_empty() || last == principal);
        let spare = match self.0.back() {
            Some((_, last)) if last.second == second && is_same(&last.principal) => return,
            // The entries of the last record wrote nothing.
            Some((from, _)) if *from == first => self.0.pop_back(),
            _ if self.0.len() == RECORDS_MAX => self.0.pop_front(),
            _ => None,
        };
        let mut name = spare.map(|(_from, author)| author.principal).unwrap_or_default();
        principal.clone_into(&mut name);
        self.0.push_back((first, RevisionAuthor { principal: name, second }));
    }

    /// Forgets everything, because a snapshot replaces the store.
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// The author of an applied revision, unless it is older than all records.
    pub fn of(&self, revision: u64) -> Option<RevisionAuthor> {
        let at = self.0.partition_point(|(first, _author)| *first <= revision).checked_sub(1)?;
        Some(self.0[at].1.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_belongs_to_the_last_entry_before_it() {
        let mut authors = RevisionAuthors::default();
        for (revision, principal, wall_ms) in [
            (4, "ann", 1_000),
            (5, "ann", 1_999),
            (6, "wrote nothing", 1_999),
            (6, "bob", 1_999),
            (7, "bob", 2_000),
        ] {
            authors.note(revision, principal, wall_ms);
        }
        assert_eq!(authors.of(4), None);
        for (revision, name, second) in [(5, "ann", 1), (6, "ann", 1), (7, "bob", 1), (8, "bob", 2)]
        {
            assert_eq!(
                authors.of(revision),
                Some(RevisionAuthor { principal: name.to_owned(), second })
            );
        }
        assert_eq!(authors.0.len(), 3);
    }

    #[test]
    fn the_oldest_records_are_evicted() {
        let mut authors = RevisionAuthors::default();
        for revision in 0..=RECORDS_MAX as u64 {
            authors.note(revision, "ann", revision * 1_000);
        }
        assert_eq!(authors.of(1), None);
        assert_eq!(authors.of(2).map(|author| author.second), Some(1));
    }
}
