//! Where a member's database stands in its log, and whether the two belong together.
//!
//! etcd syncs its log before it applies an entry, and its database only from time to time. So the
//! log may be longer than the database says, and is never shorter.

use serde::{Deserialize, Serialize};

use crate::data_dir::{
    members::Members,
    wal::{EntryKind, Log},
};

/// What a database says of its position in the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct DatabasePosition {
    /// etcd's consistent index.
    pub(super) index: u64,
    /// The term of that entry, from etcd 3.5 on.
    pub(super) term: Option<u64>,
}

/// An entry. Of two logs, Raft elects the one whose last entry is greater in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) term: u64,
    pub(super) index: u64,
}

/// Why a log is not the one from which a database was written, as a clause.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Contradiction {
    #[error("the log ends at entry {last}, and the database has applied entry {applied}")]
    Short { last: u64, applied: u64 },
    #[error("entry {index} has term {logged} in the log, and term {applied} in the database")]
    Term { index: u64, logged: u64, applied: u64 },
    #[error("the database has the member {id:x}, which the log has never added")]
    Member { id: u64 },
}

impl Position {
    /// The entry `index` of `log`. The term is 0 if the log does not have it.
    pub(super) fn of(log: &Log, index: u64) -> Self {
        let entry = log.entries.binary_search_by_key(&index, |entry| entry.index);
        let term = match entry {
            Ok(at) => log.entries[at].term,
            Err(_missing) if index == log.snapshot.index => log.snapshot.term,
            Err(_missing) => 0,
        };
        Self { term, index }
    }
}

impl DatabasePosition {
    /// Checks that the database, which has the members `table`, can have come from `log`.
    pub(super) fn check(self, table: &Members, log: &Log) -> Result<(), Contradiction> {
        let (index, last) = (self.index, log.last_index());
        if index > last {
            return Err(Contradiction::Short { last, applied: index });
        }
        let logged = Position::of(log, index).term;
        if let Some(applied) = self.term.filter(|term| logged != 0 && *term != logged) {
            return Err(Contradiction::Term { index, logged, applied });
        }
        // etcd 3.4 does not store its index with a change of members. A log with a snapshot may be
        // from a restore, which leaves the members of the earlier cluster in the table.
        let is_logged = |id: &u64| {
            let mut kinds = log.entries.iter().map(|entry| &entry.kind);
            kinds.any(|kind| matches!(kind, EntryKind::Members(change) if change.member_id == *id))
        };
        match table.present.keys().find(|id| log.snapshot.index == 0 && !is_logged(id)) {
            Some(&id) => Err(Contradiction::Member { id }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::wal::{ConfChange, Entry, HardState, Metadata, SnapshotRecord};

    /// Checks a database against a log of term 2 whose entries up to 12 add the member 1.
    fn check(snapshot: u64, index: u64, term: Option<u64>, member: u64) -> Option<Contradiction> {
        let kind = EntryKind::Members(Box::new(ConfChange { member_id: 1, ..Default::default() }));
        let entry = |index| Entry { index, term: 2, kind: kind.clone() };
        let log = Log {
            owner: Metadata::default(),
            state: HardState::default(),
            snapshot: SnapshotRecord { index: snapshot, term: 1, members: None },
            entries: (snapshot + 1..=12).map(entry).collect(),
        };
        let table =
            Members { present: [(member, Default::default())].into(), ..Members::default() };
        DatabasePosition { index, term }.check(&table, &log).err()
    }

    #[test]
    fn a_database_may_be_anywhere_up_to_the_end_of_its_log() {
        for (index, term) in [(4, Some(1)), (10, Some(1)), (11, None), (12, Some(2))] {
            assert_eq!(check(10, index, term, 7), None, "at {index}");
        }
        assert_eq!(check(0, 0, None, 1), None);
    }

    #[test]
    fn a_log_that_is_older_or_of_another_history_contradicts_the_database() {
        assert_eq!(check(10, 13, None, 1), Some(Contradiction::Short { last: 12, applied: 13 }));
        let term = Contradiction::Term { index: 12, logged: 2, applied: 3 };
        assert_eq!(check(10, 12, Some(3), 1), Some(term));
        assert_eq!(check(0, 12, None, 7), Some(Contradiction::Member { id: 7 }));
    }
}
