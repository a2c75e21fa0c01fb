//! How far a member's database has followed its log, and whether an acknowledged write is missing.
//!
//! A log is normally longer than the database says: etcd 3.4 stores the index only with a change of
//! keys or users, and a member that loses its quorum keeps entries that were never committed. Only
//! an entry that may change data and may have been acknowledged stands in the way of a conversion,
//! and only if no other member has applied it.

use serde::{Deserialize, Serialize};

use crate::data_dir::wal::{Entry, EntryKind, Log};

/// What a database says of its position in the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct DatabasePosition {
    /// etcd's consistent index.
    pub(super) index: u64,
    /// Whether it is stored after every entry, as from etcd 3.5 on.
    pub(super) is_exact: bool,
    /// Whether an alarm or authentication can make a put fail.
    pub(super) may_refuse_puts: bool,
}

/// What the other members need to know of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogEnd {
    pub(super) last_index: u64,
    pub(super) term: u64,
    /// Whether the member may have led that term, and was killed. It then may have committed more
    /// than any log says.
    pub(super) is_killed_leader: bool,
}

/// The position of one member.
#[derive(Debug)]
pub(super) struct Progress {
    /// The last entry whose effects are all in the database.
    pub(super) applied: u64,
    pub(super) end: LogEnd,
    commit: u64,
    /// Index and term of the later entries that may change data.
    unapplied: Vec<(u64, u64)>,
}

impl Progress {
    pub(super) fn of(log: &Log, database: DatabasePosition) -> Self {
        let commit = log.state.commit;
        let mut unapplied = Vec::new();
        // The database of a snapshot from the leader has not replaced the member's own yet.
        if database.index < log.snapshot.index {
            unapplied.push((log.snapshot.index, log.snapshot.term));
        }
        let later = &log.entries[log.entries.partition_point(|one| one.index <= database.index)..];
        let (committed, uncommitted) =
            later.split_at(later.partition_point(|one| one.index <= commit));
        // An etcd that stops in good order applies all that is committed.
        let is_caught_up = log.is_closed && !database.is_exact && !lacks_a_put(committed, database);
        let open = if is_caught_up { uncommitted } else { later };
        let changes = open.iter().filter(|entry| entry.kind.may_change_data());
        unapplied.extend(changes.map(|entry| (entry.index, entry.term)));
        let applied = match unapplied.first() {
            _ if database.index < log.snapshot.index => database.index,
            Some((index, _term)) => commit.min(index - 1).max(database.index),
            None => commit.max(database.index),
        };
        let end = LogEnd {
            last_index: log.last_index().max(applied),
            term: log.state.term,
            is_killed_leader: !log.is_closed && log.state.vote == log.owner.member_id,
        };
        Self { applied, end, commit, unapplied }
    }

    /// The first entry of this log after `applied` that may have been acknowledged, given the logs
    /// of all voters.
    pub(super) fn first_missing(&self, applied: u64, voters: &[LogEnd]) -> Option<u64> {
        let mut last_indexes: Vec<u64> = voters.iter().map(|end| end.last_index).collect();
        last_indexes.sort_unstable_by(|one, other| other.cmp(one));
        let on_majority = last_indexes.get(voters.len() / 2).copied().unwrap_or(0);
        let killed = voters.iter().filter(|end| end.is_killed_leader).map(|end| end.term).max();
        let may_be_committed = |index: u64, term: u64| {
            index <= self.commit || (index <= on_majority && Some(term) <= killed)
        };
        let later = self.unapplied.iter().filter(|(index, _term)| *index > applied);
        later.copied().find(|(index, term)| may_be_committed(*index, *term)).map(|(index, _)| index)
    }
}

/// Whether one of the entries after the consistent index would have advanced it: the database is
/// then older than the log that it is with.
fn lacks_a_put(committed: &[Entry], database: DatabasePosition) -> bool {
    let mut under_present_rules = committed
        .iter()
        .rev()
        .take_while(|entry| !matches!(entry.kind, EntryKind::Alarm | EntryKind::Auth));
    !database.may_refuse_puts && under_present_rules.any(|entry| entry.kind == EntryKind::PlainPut)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::wal::{
        EntryKind::{Alarm, Inert, Other, PlainPut},
        HardState, Metadata, SnapshotRecord,
    };

    const EXACT: DatabasePosition =
        DatabasePosition { index: 10, is_exact: true, may_refuse_puts: false };
    const LAGGING: DatabasePosition = DatabasePosition { is_exact: false, ..EXACT };

    /// The closed log of a leader of term 2, with these entries from index 11 on.
    fn log(kinds: &[EntryKind], commit: u64) -> Log {
        let entry = |(index, kind): (u64, &EntryKind)| Entry { index, term: 2, kind: kind.clone() };
        Log {
            owner: Metadata { member_id: 1, cluster_id: 7 },
            state: HardState { term: 2, vote: 1, commit },
            snapshot: SnapshotRecord { index: 10, term: 2, members: None },
            entries: (11..).zip(kinds).map(entry).collect(),
            is_closed: true,
        }
    }

    fn killed(log: Log) -> Log {
        Log { is_closed: false, ..log }
    }

    /// The applied index and the first missing entry of a cluster of one.
    fn alone(log: &Log, database: DatabasePosition) -> (u64, Option<u64>) {
        let progress = Progress::of(log, database);
        (progress.applied, progress.first_missing(progress.applied, &[progress.end]))
    }

    #[test]
    fn entries_without_effect_count_as_applied_up_to_the_commit_index() {
        assert_eq!(alone(&killed(log(&[Inert, Alarm, Inert], 12)), EXACT), (12, None));
    }

    #[test]
    fn a_committed_change_that_the_database_lacks_is_missing() {
        assert_eq!(alone(&log(&[Inert, Other], 12), EXACT), (11, Some(12)));
        assert_eq!(alone(&killed(log(&[Inert, Other], 12)), LAGGING), (11, Some(12)));
    }

    #[test]
    fn after_a_clean_stop_a_lagging_index_is_trusted_unless_a_put_must_have_advanced_it() {
        assert_eq!(alone(&log(&[Other, Other], 12), LAGGING), (12, None));
        assert_eq!(alone(&log(&[Other, PlainPut], 12), LAGGING), (10, Some(11)));
        assert_eq!(alone(&log(&[PlainPut, Alarm], 12), LAGGING), (12, None));
        let with_users = DatabasePosition { may_refuse_puts: true, ..LAGGING };
        assert_eq!(alone(&log(&[PlainPut], 11), with_users), (11, None));
    }

    #[test]
    fn an_uncommitted_change_is_missing_only_if_its_leader_was_killed() {
        assert_eq!(alone(&log(&[PlainPut], 10), EXACT), (10, None));
        assert_eq!(alone(&killed(log(&[PlainPut], 10)), EXACT), (10, Some(11)));
    }

    #[test]
    fn a_killed_leader_has_acknowledged_only_its_own_entries_on_a_majority() {
        let follower = Progress::of(&log(&[PlainPut, PlainPut], 10), EXACT);
        let end =
            |last_index, term, is_killed_leader| LogEnd { last_index, term, is_killed_leader };
        let missing = |applied, others: [LogEnd; 2]| {
            follower.first_missing(applied, &[follower.end, others[0], others[1]])
        };
        assert_eq!(missing(10, [end(5, 2, false), end(11, 2, true)]), Some(11));
        assert_eq!(missing(11, [end(5, 2, false), end(11, 2, true)]), None, "12 is on one log");
        assert_eq!(missing(10, [end(5, 1, true), end(12, 2, false)]), None, "it led before");
        assert_eq!(missing(12, [end(5, 2, false), end(12, 2, true)]), None, "another has them");
    }

    #[test]
    fn a_database_from_before_the_snapshot_needs_that_of_another_member() {
        let old = DatabasePosition { index: 4, ..LAGGING };
        assert_eq!(alone(&log(&[Inert], 11), old), (4, Some(10)));
        let progress = Progress::of(&log(&[Inert], 11), old);
        assert_eq!(progress.first_missing(11, &[progress.end]), None);
    }
}
