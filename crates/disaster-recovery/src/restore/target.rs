//! The wanted point of a restore, and where exactly that is among the entries.
//!
//! An entry is atomic, and one entry can make several revisions: one for each lease that ends, and
//! one for its command. A restore never goes beyond the wanted point, because the next entry may be
//! the mistake that is to be undone.

use std::fmt;

use mainstay_kv::{Envelope, Store};

use crate::{point::Point, restore::failure::time_text};

/// A point in the history of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The newest one.
    Newest,
    /// The state at this revision.
    Revision(u64),
    /// The state after everything that was written up to this time of the leader's wall clock, in
    /// milliseconds since 1970.
    Time(u64),
}

/// What to do with the next entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Apply it.
    Apply,
    /// Stop before it.
    Stop,
    /// End the leases that end with it, and stop before its command.
    EndLeases,
}

impl Target {
    /// Whether everything up to `point` is wanted.
    pub(super) fn includes(self, point: &Point) -> bool {
        match self {
            Self::Newest => true,
            Self::Revision(wanted) => point.state.is_some_and(|state| state.revision < wanted),
            Self::Time(wanted) => point.wall_ms <= wanted,
        }
    }

    /// What to do with the next entry, which was written in `term`.
    pub(super) fn step(self, store: &Store, envelope: &Envelope, term: u64) -> Step {
        let wanted = match self {
            Self::Newest => return Step::Apply,
            Self::Time(wanted) if envelope.wall_ms <= wanted => return Step::Apply,
            Self::Time(_passed) => return Step::Stop,
            Self::Revision(wanted) => wanted,
        };
        let left = wanted.saturating_sub(store.revision());
        let before = store.revisions_before(envelope, term);
        if left == 0 || before > left {
            Step::Stop
        } else if before == left {
            Step::EndLeases
        } else {
            Step::Apply
        }
    }

    /// Whether a store is the wanted state already.
    pub(super) fn is_met_by(self, store: &Store) -> bool {
        matches!(self, Self::Revision(wanted) if store.revision() >= wanted)
    }

    /// Whether the point is reached when there are no more entries.
    pub(super) fn is_reached_at_the_end(self, store: &Store) -> bool {
        match self {
            // Nothing was written since the newest entry, as far as the archive knows.
            Self::Newest | Self::Time(_) => true,
            Self::Revision(wanted) => store.revision() >= wanted,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newest => formatter.write_str("the newest point"),
            Self::Revision(revision) => write!(formatter, "revision {revision}"),
            Self::Time(wall_ms) => formatter.write_str(&time_text(*wall_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::{Command, ENVELOPE_FORMAT, Proposal, Put, Stamp};

    use super::*;

    fn envelope(time_ms: u64, command: Command) -> Envelope {
        Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: Stamp { term: 1, time_ms },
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
        let step = |wanted, entry| Target::Revision(wanted).step(&store, entry, 1);
        assert_eq!(step(4, &soon), Step::Stop, "it is reached");
        assert_eq!(step(5, &soon), Step::Apply);
        // Two leases end with the late entry, before its put makes revision 7.
        assert_eq!(step(4, &late), Step::Stop);
        assert_eq!(step(5, &late), Step::Stop, "revision 5 is in the middle of an entry");
        assert_eq!(step(6, &late), Step::EndLeases);
        assert_eq!(step(7, &late), Step::Apply);
    }

    #[test]
    fn everything_written_up_to_a_time_is_restored() {
        let store = store();
        let entry = envelope(10, put("d", 0));
        assert_eq!(Target::Time(1_009).step(&store, &entry, 1), Step::Stop);
        assert_eq!(Target::Time(1_010).step(&store, &entry, 1), Step::Apply);
    }
}
