//! The target of a restore, and where exactly that is among the entries.
//!
//! An entry is atomic, and one entry can make several revisions: one for each lease that ends, and
//! one for its command, or many for a step of an import. A restore never goes beyond the target,
//! because the next entry may be the mistake that is to be undone.

use chrono::{DateTime, SecondsFormat};
use mainstay_kv::{Command, Envelope, Import, Store};

use crate::{
    archive::{point::RestorePoint, segment::ChainEnd},
    restore::clock_skew::WallAndReplicatedTime,
};

/// A point in the history of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum RestoreTarget {
    /// The newest one.
    #[display("the newest point")]
    Newest,
    /// The state at this revision.
    #[display("revision {_0}")]
    Revision(u64),
    /// The state after everything that was written up to this time of the leader's wall clock, in
    /// milliseconds since 1970.
    #[display("{}", time_text(*_0))]
    Time(u64),
    /// A time after the restore has searched the entries for it.
    #[display("{}", time_text(_0.wall_ms))]
    Located(LocatedTime),
}

/// A time, and what is known of its position among the entries.
///
/// The two sequences are usually adjacent. Between others the search saw no entries: they are
/// missing, or were archived later. There the times of bases and entries decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocatedTime {
    pub(super) wall_ms: u64,
    /// The entries up to this sequence were written by then.
    pub(super) last_before: u64,
    /// The entries from this sequence on were written later; `None` if none is known.
    pub(super) first_after: Option<u64>,
}

impl LocatedTime {
    /// Whether the entry with this sequence is known to be later.
    pub(super) fn excludes(&self, sequence: u64) -> bool {
        self.first_after.is_some_and(|first| sequence >= first)
    }

    fn step(&self, store: &Store, envelope: &Envelope) -> ReplayAction {
        let sequence = store.sequence() + 1;
        if sequence <= self.last_before {
            return ReplayAction::Apply;
        }
        let before =
            WallAndReplicatedTime { wall_ms: store.wall_ms(), replicated_ms: store.clock_ms() };
        let next = WallAndReplicatedTime {
            wall_ms: envelope.wall_ms,
            replicated_ms: envelope.stamp.time_ms,
        };
        if before.jumps_back_to(next) || before.skips(self.wall_ms, next) {
            ReplayAction::Unknown
        } else if next.wall_ms <= self.wall_ms && !self.excludes(sequence) {
            ReplayAction::Apply
        } else {
            ReplayAction::Stop
        }
    }

    /// Whether the state at `sequence` is the one between the two known entries.
    fn is_met_at(&self, sequence: u64) -> bool {
        sequence == self.last_before && self.excludes(sequence + 1)
    }
}

/// What to do with the next entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayAction {
    /// Apply it.
    Apply,
    /// Stop before it.
    Stop,
    /// End the leases that end with it, and stop before its command.
    EndLeases,
    /// Fail: its time does not tell whether it is wanted.
    Unknown,
}

impl RestoreTarget {
    /// The time that is wanted, if it is one.
    pub(super) const fn time(self) -> Option<LocatedTime> {
        match self {
            Self::Newest | Self::Revision(_) => None,
            Self::Time(wall_ms) => Some(LocatedTime { wall_ms, last_before: 0, first_after: None }),
            Self::Located(time) => Some(time),
        }
    }

    /// The state at `point`, by its sequence.
    pub(super) const fn exactly(point: &RestorePoint) -> Self {
        let RestorePoint { sequence, wall_ms, .. } = *point;
        let first_after = Some(sequence.saturating_add(1));
        Self::Located(LocatedTime { wall_ms, last_before: sequence, first_after })
    }

    /// Whether the target is in a chain after the one that has its `end` at the point `at`. The
    /// next chain begins at `opening`, if that is known.
    ///
    /// Between the two may lie writes that a forced failover gave up; they are in the ended chain.
    pub(super) fn lies_after(
        self,
        end: &ChainEnd,
        at: &RestorePoint,
        opening: Option<&RestorePoint>,
    ) -> bool {
        match (self, self.time()) {
            (_, Some(time)) => {
                let is_after_end = time.wall_ms >= end.wall_ms && time.wall_ms > at.wall_ms;
                time.last_before > opening.unwrap_or(at).sequence
                    || is_after_end && !time.excludes(at.sequence.saturating_add(1))
            }
            (Self::Revision(wanted), None) => {
                at.revision().is_none_or(|last| wanted > last)
                    && opening.and_then(RestorePoint::revision).is_none_or(|first| wanted >= first)
            }
            (_newest, None) => true,
        }
    }

    /// Whether the target is in a chain that begins at `opening`, or after it.
    pub(super) fn lies_beyond(self, opening: &RestorePoint) -> bool {
        match (self, self.time()) {
            (_, Some(time)) => time.last_before > opening.sequence,
            (Self::Revision(wanted), None) => {
                opening.revision().is_some_and(|first| wanted >= first)
            }
            (_newest, None) => true,
        }
    }

    /// Whether everything up to `point` is wanted.
    pub(super) fn includes(self, point: &RestorePoint) -> bool {
        match self {
            Self::Newest => true,
            Self::Revision(wanted) => point.state.is_some_and(|state| state.revision < wanted),
            Self::Time(_) | Self::Located(_) => {
                self.time().is_some_and(|time| point.sequence <= time.last_before)
            }
        }
    }

    /// What to do with the next entry, which was written in `term`.
    pub(super) fn step(self, store: &Store, envelope: &Envelope, term: u64) -> ReplayAction {
        let wanted = match (self, self.time()) {
            (_, Some(time)) if time.is_met_at(store.sequence()) => return ReplayAction::Stop,
            (_, Some(time)) => return time.step(store, envelope),
            (Self::Revision(wanted), None) => wanted,
            (_newest, None) => return ReplayAction::Apply,
        };
        let left = wanted.saturating_sub(store.revision());
        let before = store.revisions_before(envelope, term);
        let imports_beyond = matches!(
            &envelope.proposal.command,
            Command::Import(Import::Pairs { pairs, .. })
                if pairs.iter().any(|pair| pair.mod_revision > wanted)
        );
        if left == 0 || before > left || imports_beyond {
            ReplayAction::Stop
        } else if before == left {
            ReplayAction::EndLeases
        } else {
            ReplayAction::Apply
        }
    }

    /// Whether a store is the target state already.
    pub(super) fn is_met_by(self, store: &Store) -> bool {
        matches!(self, Self::Revision(wanted) if store.revision() >= wanted)
            || self.time().is_some_and(|time| time.is_met_at(store.sequence()))
    }

    /// Whether the target time is exactly that of a point, as an error may have suggested it.
    pub(super) fn is_the_time_of(self, sequence: u64, wall_ms: u64) -> bool {
        self.time().is_some_and(|time| time.wall_ms == wall_ms && sequence >= time.last_before)
    }

    /// Whether the point is reached when a chain has no more entries; `end` is the point of its END.
    pub(super) fn is_reached_at_the_end(self, store: &Store, end: Option<&RestorePoint>) -> bool {
        // Nothing was written since the newest entry, as far as the archive knows.
        let is_last = |time: LocatedTime| {
            store.sequence() >= time.last_before
                && end.map_or(time.first_after.is_none(), |end| store.sequence() >= end.sequence)
        };
        self == Self::Newest || self.time().is_some_and(is_last)
    }
}

/// A time in milliseconds since 1970, as `2026-12-19T17:03:11.250Z`.
#[must_use]
pub(crate) fn time_text(wall_ms: u64) -> String {
    let time = i64::try_from(wall_ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map_or_else(
        || format!("{wall_ms} ms after 1970"),
        |time| time.to_rfc3339_opts(SecondsFormat::Millis, true),
    )
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::{ClockStamp, ENVELOPE_FORMAT, Proposal, Put};

    use super::*;

    fn envelope(time_ms: u64, command: Command) -> Envelope {
        Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: 1, time_ms },
            wall_ms: 1_000 + time_ms,
            proposal: Proposal::unattributed(command),
        }
    }

    fn put(key: &'static str, lease: u64) -> Command {
        let (key, value) = (Bytes::from_static(key.as_bytes()), Some(Bytes::new()));
        Command::Put(Put { key, value, lease: Some(lease), want_previous: false })
    }

    /// A store at revision 4, with two leases that end at 5,000.
    fn store() -> Store {
        let mut store = Store::new();
        let grant = |id| Command::LeaseGrant { id, ttl_ms: 5_000 };
        for command in [grant(1), grant(2), put("a", 1), put("b", 2), put("c", 0)] {
            store.apply(envelope(0, command), 1);
        }
        assert_eq!(store.revision(), 4);
        store
    }

    #[test]
    fn a_restore_to_a_revision_never_goes_beyond_it() {
        let store = store();
        let (soon, late) = (envelope(10, put("d", 0)), envelope(5_000, put("d", 0)));
        let step = |wanted, entry| RestoreTarget::Revision(wanted).step(&store, entry, 1);
        assert_eq!(step(4, &soon), ReplayAction::Stop, "it is reached");
        assert_eq!(step(5, &soon), ReplayAction::Apply);
        // Two leases end with the late entry, before its put makes revision 7.
        assert_eq!(step(4, &late), ReplayAction::Stop);
        assert_eq!(step(5, &late), ReplayAction::Stop, "revision 5 is in the middle of an entry");
        assert_eq!(step(6, &late), ReplayAction::EndLeases);
        assert_eq!(step(7, &late), ReplayAction::Apply);
        let pairs = vec![Import::deletion("a".into(), 5), Import::deletion("b".into(), 6)];
        let imported = envelope(10, Command::Import(Import::Pairs { after_revision: 4, pairs }));
        assert_eq!(step(5, &imported), ReplayAction::Stop);
        assert_eq!(step(6, &imported), ReplayAction::Apply);
    }

    #[test]
    fn everything_written_up_to_a_time_is_restored() {
        let store = store();
        let entry = envelope(10, put("d", 0));
        assert_eq!(RestoreTarget::Time(1_009).step(&store, &entry, 1), ReplayAction::Stop);
        assert_eq!(RestoreTarget::Time(1_010).step(&store, &entry, 1), ReplayAction::Apply);
    }

    #[test]
    fn a_jump_of_the_clock_among_entries_that_the_search_has_not_seen_is_not_guessed_at() {
        const MONTH_MS: u64 = 30 * 24 * 3_600 * 1_000;
        let mut store = store();
        let ahead = Envelope { wall_ms: MONTH_MS, ..envelope(10, put("d", 0)) };
        assert_eq!(RestoreTarget::Time(2_000).step(&store, &ahead, 1), ReplayAction::Unknown);
        store.apply(ahead, 1);
        let behind = envelope(20, put("e", 0));
        assert_eq!(
            RestoreTarget::Time(MONTH_MS + 5).step(&store, &behind, 1),
            ReplayAction::Unknown
        );
    }
}
