//! Decides from the wall times of entries which of them were written by a given time.
//!
//! A wall clock can be wrong, but each entry also has the replicated clock, which never runs faster
//! than true time. So the *offset*, wall time minus replicated time, stays or grows while the wall
//! clocks are right, and a wrong clock shows where it falls. The times of such entries are not
//! trusted; they are bounded by the trusted entries around them and the replicated time between.
//!
//! Clocks that differ by less than [`WALL_SKEW_MS_MAX`] all count as right. A clock that was wrong
//! for all entries cannot be noticed unless it was ahead of the present.
//!
//! Pure: the caller reads the entries, and need not read all of them.

use mainstay_kv::WALL_SKEW_MS_MAX;

/// The longest time without the replicated clock that is taken for an outage or an idle time, and
/// not for a jump of the wall clock: two weeks.
pub(super) const GAP_MS_MAX: u64 = 14 * 24 * 60 * 60 * 1_000;

/// How far the offset varies without a step of the wall clock, and how far leaders may disagree
/// before the time that both have shown is ambiguous.
const JITTER_MS: u64 = 1_000;

const SKEW: i128 = WALL_SKEW_MS_MAX as i128;

/// Both clocks at one moment, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WallAndReplicatedTime {
    pub(super) wall_ms: u64,
    pub(super) replicated_ms: u64,
}

impl WallAndReplicatedTime {
    fn offset(self) -> i128 {
        i128::from(self.wall_ms) - i128::from(self.replicated_ms)
    }

    /// Whether these clocks and the `later` ones cannot both be right.
    pub(super) fn jumps_back_to(self, later: Self) -> bool {
        self.offset() - later.offset() > SKEW
    }

    /// Whether `wall_ms` lies in a gap before `later` that may be a jump of the wall clock.
    pub(super) fn skips(self, wall_ms: u64, later: Self) -> bool {
        let counted_ms = later.replicated_ms.saturating_sub(self.replicated_ms);
        let gap = self.wall_ms.saturating_add(counted_ms)..later.wall_ms.saturating_sub(counted_ms);
        later.offset() - self.offset() > i128::from(GAP_MS_MAX)
            && gap.start < wall_ms
            && wall_ms < gap.end
    }
}

/// Consecutive entries that a leader stamped at the same moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClockReading {
    /// The sequence of the first one.
    pub(super) first: u64,
    /// The sequence of the last one.
    pub(super) last: u64,
    pub(super) term: u64,
    pub(super) clocks: WallAndReplicatedTime,
}

/// The position of a time among readings. Those between the two counts may be before or after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TimeBounds {
    /// The number of readings at the start that are at or before the time.
    pub(super) before: usize,
    /// The readings from this one on are after the time.
    pub(super) after: usize,
    /// Whether the time is known to lie exactly between two readings.
    pub(super) is_certain: bool,
    /// The positions at which readings that are not known yet could change the verdict: `n` is
    /// between the first `n` readings and the others.
    pub(super) open: Vec<usize>,
}

/// Finds `target_ms` among `readings`, which are in the order of the log.
pub(super) fn locate_in_readings(
    readings: &[ClockReading],
    target_ms: u64,
    now_ms: u64,
) -> TimeBounds {
    // A time in the future means that the present time is wrong, or does not matter.
    let is_past = target_ms <= now_ms.saturating_add(WALL_SKEW_MS_MAX);
    let now = readings.last().filter(|_last| is_past);
    let now = now.map(|last| WallAndReplicatedTime { wall_ms: now_ms, ..last.clocks });
    let trusted = trusted(readings, now);
    let times = times(readings, &trusted);
    let before = times.iter().take_while(|(_earliest, latest)| *latest <= target_ms).count();
    let may_be_before = |at: &usize| {
        times[*at].0.saturating_add(if trusted[*at] { JITTER_MS } else { 0 }) <= target_ms
    };
    let after = (before..readings.len()).rfind(may_be_before).map_or(before, |last| last + 1);
    let clocks = |at: usize| readings[at].clocks;
    let are_trusted = |at: usize| at > 0 && trusted.get(at - 1..=at) == Some(&[true, true]);
    let is_skipped = are_trusted(before) && clocks(before - 1).skips(target_ms, clocks(before));
    let steps = (1..readings.len()).filter(|&at| {
        let fall = clocks(at - 1).offset() - clocks(at).offset();
        trusted[at - 1] != trusted[at] || are_trusted(at) && fall > i128::from(JITTER_MS)
    });
    let open = [before, after].into_iter().chain(steps).collect();
    TimeBounds { before, after, is_certain: before == after && !is_skipped, open }
}

/// Whether the wall time of each reading can be trusted.
fn trusted(readings: &[ClockReading], now: Option<WallAndReplicatedTime>) -> Vec<bool> {
    let mut kept: Vec<(usize, i128)> = Vec::new();
    let mut first = 0;
    for same in readings.chunk_by(|one, next| one.clocks.wall_ms == next.clocks.wall_ms) {
        let is_future = now.is_some_and(|now| same[0].clocks.jumps_back_to(now));
        if !is_future && !is_pinned(same) {
            kept.extend((first..).zip(same.iter().map(|reading| reading.clocks.offset())));
        }
        first += same.len();
    }
    let mut at = 1;
    while at < kept.len() {
        if kept[at - 1].1 - kept[at].1 > SKEW {
            let wrong = wrong_around(&kept, at, now);
            at = wrong.start.max(1);
            kept.drain(wrong);
        } else {
            at += 1;
        }
    }
    let mut trusted = vec![false; readings.len()];
    for (at, _offset) in kept {
        trusted[at] = true;
    }
    trusted
}

/// Whether readings have the same wall time although time passed. Earlier versions never let it go
/// back, and repeated the highest one instead.
fn is_pinned(same: &[ClockReading]) -> bool {
    let [first, .., last] = same else { return false };
    first.term != last.term
        || last.clocks.replicated_ms.abs_diff(first.clocks.replicated_ms) > JITTER_MS
}

/// The readings that are wrong, given that the offset falls before the one `at`.
///
/// Either the clock was ahead before, or it is behind afterwards. The wrong side is the one with
/// the same offset on both ends of it; if that does not decide, neither side is trusted.
fn wrong_around(
    kept: &[(usize, i128)],
    at: usize,
    now: Option<WallAndReplicatedTime>,
) -> std::ops::Range<usize> {
    let (high, low) = (kept[at - 1].1, kept[at].1);
    let earlier = (0..at).rfind(|earlier| kept[*earlier].1 <= low + SKEW);
    let later = (at..kept.len()).find(|later| kept[*later].1 >= high - SKEW);
    let is_small = |gap: i128| 2 * gap < high - low;
    let was_ahead = earlier.is_some_and(|earlier| is_small(low - kept[earlier].1));
    let back_at = later.map(|later| kept[later].1).or(now.map(WallAndReplicatedTime::offset));
    let is_behind = back_at.is_some_and(|offset| is_small(offset - high));
    let (start, end) = (earlier.map_or(0, |earlier| earlier + 1), later.unwrap_or(kept.len()));
    match (was_ahead, is_behind) {
        (true, false) => start..at,
        (false, true) => at..end,
        _undecided => start..end,
    }
}

/// The earliest and the latest time at which each reading can have been taken.
fn times(readings: &[ClockReading], trusted: &[bool]) -> Vec<(u64, u64)> {
    let bounds = |order: &mut dyn Iterator<Item = usize>, unknown: u64| {
        let (mut bounds, mut offset) = (vec![unknown; readings.len()], None);
        for at in order {
            let clocks = readings[at].clocks;
            offset = trusted[at].then(|| clocks.offset()).or(offset);
            let time = offset.map(|offset| (offset + i128::from(clocks.replicated_ms)).max(0));
            bounds[at] = time.map_or(unknown, |time| u64::try_from(time).unwrap_or(u64::MAX));
        }
        bounds
    };
    let earliest = bounds(&mut (0..readings.len()), 0);
    let latest = bounds(&mut (0..readings.len()).rev(), u64::MAX);
    // Skew between two trusted clocks can make the bounds cross.
    earliest.into_iter().zip(latest).map(|(one, other)| (one.min(other), one.max(other))).collect()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const DAY: i64 = 24 * 3_600;
    const START: i64 = 20_000 * DAY;

    fn ms(second: i64) -> u64 {
        (START + second).unsigned_abs() * 1_000
    }

    /// Readings of (replicated clock, wall clock), in seconds.
    fn readings(clocks: &[(i64, i64)]) -> Vec<ClockReading> {
        let reading = |(sequence, &(replicated, wall)): (u64, &(i64, i64))| ClockReading {
            first: sequence,
            last: sequence,
            term: 1,
            clocks: WallAndReplicatedTime {
                wall_ms: ms(wall),
                replicated_ms: replicated.unsigned_abs() * 1_000,
            },
        };
        (1..).zip(clocks).map(reading).collect()
    }

    /// The number of readings up to `wanted`, if that is certain.
    fn found(clocks: &[(i64, i64)], wanted: i64, now: i64) -> Option<usize> {
        let verdict = locate_in_readings(&readings(clocks), ms(wanted), ms(now));
        verdict.is_certain.then_some(verdict.before)
    }

    #[test]
    fn times_before_during_and_after_a_wrong_clock_are_found() {
        for error in [60 * DAY, -60 * DAY, 3_600, -3_600] {
            // Each change of the leader takes two seconds that the replicated clock lacks.
            let clocks = [(0, 0), (10, 12 + error), (20, 22 + error), (30, 34), (40, 44)];
            for now in [50, 200 * DAY] {
                let found = [5, 15, 25, 35, 45].map(|wanted| found(&clocks, wanted, now));
                assert_eq!(found, [1, 2, 3, 4, 5].map(Some), "{error} {now}");
            }
            assert_eq!(found(&clocks, 11, 50), None, "the second was written from 10 to 14");
        }
    }

    #[test]
    fn a_time_after_the_last_right_clock_is_unknown() {
        for error in [60 * DAY, -60 * DAY] {
            let clocks = [(0, 0), (10, 10), (20, 20 + error), (30, 30 + error)];
            assert_eq!([5, 15, 25].map(|at| found(&clocks, at, 40)), [Some(1), Some(2), None]);
            assert_eq!(found(&clocks, 25, 40 + error), None, "with the same wrong clock");
        }
    }

    #[test]
    fn an_outage_has_the_state_before_it_unless_it_lasted_for_weeks() {
        let after = |days| [(0, 0), (10, 10), (20, days * DAY), (30, days * DAY + 10)];
        assert_eq!(found(&after(3), DAY, 99 * DAY), Some(2));
        assert_eq!(found(&after(60), DAY, 99 * DAY), None);
        assert_eq!(found(&after(60), 60 * DAY - 5, 99 * DAY), Some(2), "it ran by then");
        assert_eq!(found(&after(60), 5, 99 * DAY), Some(1));
    }

    #[test]
    fn a_time_that_two_leaders_have_shown_is_ambiguous_and_the_others_are_not() {
        let clocks = [(0, 0), (50, 50), (100, 100), (110, 80), (150, 120)];
        assert_eq!([60, 90, 110].map(|at| found(&clocks, at, 200)), [Some(2), None, Some(4)]);
    }

    #[test]
    fn times_that_an_earlier_version_pinned_are_not_trusted() {
        let ahead = 60 * DAY;
        let pinned = [(0, 0), (10, 10 + ahead), (20, 10 + ahead), (30, 10 + ahead)];
        for now in [40, 200 * DAY] {
            assert_eq!([5, 25].map(|at| found(&pinned, at, now)), [Some(1), None]);
        }
        // The clock was behind until the last entry.
        let pinned = [(0, 0), (10, 10), (20, 10), (30, 10), (40, 40)];
        assert_eq!(found(&pinned, 25, 50), Some(3));
    }

    proptest! {
        #[test]
        fn a_time_is_found_where_it_truly_was_or_not_at_all(
            steps in vec((1_i64..100, 0_i64..3, prop_oneof![
                3 => Just(0), 1 => Just(60 * DAY), 1 => Just(-60 * DAY), 1 => -300 * DAY..-30 * DAY,
            ]), 1..30),
            wanted in 0_i64..1_500,
        ) {
            let (mut replicated, mut time) = (0, 0);
            let (mut clocks, mut expected) = (vec![(0, 0)], 1);
            for (counted, lost, error) in steps {
                (replicated, time) = (replicated + counted, time + counted + lost);
                clocks.push((replicated, time + error));
                expected += usize::from(time <= wanted);
            }
            let found = found(&clocks, wanted, time.max(wanted) + 10);
            prop_assert!(found.is_none_or(|found| found == expected), "{found:?} {expected}");
        }
    }
}
