//! How far the log should have come by now, and for how long a follower has made no progress.
//!
//! Pure: the caller supplies the time and the indexes.

use std::{collections::VecDeque, time::Duration};

use mainstay_world::Instant;

/// The end of the leader's log over time.
#[derive(Debug, Default)]
pub(crate) struct LogEnds {
    /// The ends that are not overdue yet, and when each was first seen; in ascending order.
    recent: VecDeque<(Instant, u64)>,
    overdue: u64,
}

impl LogEnds {
    /// Records that the leader's log ends at the index `end`. Entries that the leader has had for
    /// `lag_max` become overdue: every healthy node should have applied them by then.
    pub(crate) fn observe(&mut self, now: Instant, end: u64, lag_max: Duration) {
        // The log can become shorter: a new leader may lack uncommitted entries of its predecessor.
        // No recorded index may then lie beyond the new end.
        self.overdue = self.overdue.min(end);
        self.recent.iter_mut().for_each(|(_at, earlier)| *earlier = end.min(*earlier));
        if end > self.recent.back().map_or(self.overdue, |(_at, newest)| *newest) {
            self.recent.push_back((now, end));
        }
        let is_overdue = |(seen_at, _end): &mut (Instant, u64)| now.since(*seen_at) >= lag_max;
        while let Some((_seen_at, oldest_end)) = self.recent.pop_front_if(is_overdue) {
            self.overdue = oldest_end;
        }
    }

    /// The last entry that every healthy node has applied by now.
    pub(crate) const fn overdue(&self) -> u64 {
        self.overdue
    }
}

/// What the leader knows of one follower at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FollowerSample {
    /// The last entry that it has acknowledged.
    pub(crate) matched: Option<u64>,
    /// How often it has reported that an append or a snapshot is still arriving.
    pub(crate) progress_reports: u64,
    /// Whether it lacks entries, or the connection for them has failed.
    pub(crate) is_waited_for: bool,
    /// Whether it responds to heartbeats.
    pub(crate) responds: bool,
    /// Whether its disk is stalled or nearly full.
    pub(crate) has_disk_fault: bool,
}

/// The progress of one follower.
#[derive(Debug, Default)]
pub(crate) struct FollowerProgress {
    last: FollowerSample,
    stalled_since: Option<Instant>,
    responding_since: Option<Instant>,
    last_disk_fault: Option<Instant>,
}

impl FollowerProgress {
    /// Updates from a new `sample` since when this follower has been stalled, since when it has
    /// responded to heartbeats, and when it last had a disk fault.
    ///
    /// A follower is stalled while the leader waits for it and sees no progress. Progress is an
    /// acknowledgement of entries, or a report that data is still arriving.
    pub(crate) fn observe(&mut self, now: Instant, sample: FollowerSample) {
        let has_moved = sample.matched > self.last.matched
            || sample.progress_reports != self.last.progress_reports;
        // A follower that responds again starts with no stall: its downtime is no evidence of a bad
        // link.
        let is_back = sample.responds && !self.last.responds;
        let since = if has_moved || is_back { now } else { self.stalled_since.unwrap_or(now) };
        self.stalled_since = sample.is_waited_for.then_some(since);
        self.responding_since = sample.responds.then(|| self.responding_since.unwrap_or(now));
        if sample.has_disk_fault {
            self.last_disk_fault = Some(now);
        }
        self.last = sample;
    }

    /// Since when the leader has waited for this follower without any progress; `None` unless that
    /// has lasted for `limit`.
    pub(crate) fn stalled_since(&self, now: Instant, limit: Duration) -> Option<Instant> {
        self.stalled_since.filter(|since| now.since(*since) >= limit)
    }

    /// Whether the follower's disk has been stalled or nearly full within the last `time`.
    pub(crate) fn has_had_disk_fault(&self, now: Instant, time: Duration) -> bool {
        self.last_disk_fault.is_some_and(|at| now.since(at) < time)
    }

    /// Whether the follower has responded to heartbeats throughout the last `time`.
    pub(crate) fn has_responded_for(&self, now: Instant, time: Duration) -> bool {
        self.responding_since.is_some_and(|since| now.since(since) >= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);

    /// The overdue index after each of these ends, which are a second apart.
    fn overdue<const N: usize>(ends: [u64; N]) -> [u64; N] {
        let (mut log, mut now) = (LogEnds::default(), Instant::now());
        ends.map(|end| {
            now += Duration::from_secs(1);
            log.observe(now, end, LIMIT);
            log.overdue()
        })
    }

    #[test]
    fn an_entry_is_overdue_when_the_leader_has_had_it_for_the_limit() {
        assert_eq!(overdue([5, 5, 8, 9, 9, 9, 9]), [0, 0, 0, 5, 5, 8, 9]);
    }

    #[test]
    fn entries_that_a_new_leader_lacks_are_not_overdue_and_the_others_stay_so() {
        assert_eq!(overdue([9, 12, 12, 12, 7, 8, 8, 8, 8]), [0, 0, 0, 9, 7, 7, 7, 7, 8]);
    }

    /// Whether the follower is stalled after each second: `.` without progress, `a` with an
    /// acknowledgement, `p` with a part of an append, `i` while idle, `x` while it is away, and `d`
    /// with a disk fault. A stall is `S`, or `D` if the disk may explain it.
    fn stalled(seconds: &str) -> String {
        let (mut progress, mut now) = (FollowerProgress::default(), Instant::now());
        let mut sample = FollowerSample::default();
        let mut observe = |second| {
            now += Duration::from_secs(1);
            sample.matched = Some(sample.matched.unwrap_or(0) + u64::from(second == 'a'));
            sample.progress_reports += u64::from(second == 'p');
            (sample.is_waited_for, sample.responds) = (second != 'i', second != 'x');
            sample.has_disk_fault = second == 'd';
            progress.observe(now, sample);
            match progress.stalled_since(now, LIMIT) {
                Some(_since) if progress.has_had_disk_fault(now, LIMIT) => 'D',
                Some(_since) => 'S',
                None => '.',
            }
        };
        seconds.chars().map(&mut observe).collect()
    }

    #[test]
    fn a_follower_is_stalled_only_while_nothing_moves() {
        assert_eq!(stalled("iiii.....a...."), ".......SS...SS");
        assert_eq!(stalled("..pppppp..a..i"), "..............");
    }

    #[test]
    fn a_link_gets_the_whole_time_again_after_a_disk_fault() {
        assert_eq!(stalled("ddddd...."), "...DDDDSS");
    }

    #[test]
    fn a_follower_that_comes_back_gets_the_whole_time_again() {
        assert_eq!(stalled("xxxxx...."), "...SS...S");
    }
}
