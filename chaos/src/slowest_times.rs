//! The slowest links and disks of a run, and what they add to the bounds of time.

use mainstay_world::Rng;

/// The longest round trip and the longest sync that a seed draws, in milliseconds.
const DRAWN_MS_MAX: u64 = 500;

/// The slowest links and disks of a run, beyond those of a local network.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SlowestTimes {
    /// The round trip between two nodes in milliseconds.
    pub round_trip_ms: u64,
    /// A sync in milliseconds.
    pub sync_ms: u64,
}

impl SlowestTimes {
    /// Slow links, slow disks, or both.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let kinds = rng.below(3);
        let mut draw = |is_slow| if is_slow { rng.between(20..=DRAWN_MS_MAX) } else { 0 };
        Self { round_trip_ms: draw(kinds != 0), sync_ms: draw(kinds != 1) }
    }

    /// What they add to a write through a follower: two round trips, the sync that it finds under
    /// way, and its own.
    pub(crate) const fn write_ms(self) -> u64 {
        2 * (self.round_trip_ms + self.sync_ms)
    }

    /// What they add to a change of leader and the write after it. That takes a lease, a pre-vote,
    /// a vote, two votes on each disk and the first entry of the term; a split vote repeats half.
    pub(crate) const fn failover_ms(self) -> u64 {
        6 * self.write_ms()
    }

    /// What they add to a hand-over. That takes up to eleven syncs in a row: three for the writes
    /// under way, and two for each of three votes, of which two may find a sync under way.
    pub(crate) const fn hand_over_ms(self) -> u64 {
        6 * self.round_trip_ms + 12 * self.sync_ms
    }
}
