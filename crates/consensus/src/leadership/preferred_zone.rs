//! Decides when leadership returns to the preferred zone.
//!
//! A voter of that zone must have been ready without a break for [`READY_FOR`]. After a return that
//! was refused or did not last, the next one waits, twice as long each time. Every node follows
//! where the leader is, because any of them may lead next.
//!
//! Pure: the caller supplies the time, the leader's place and the voters that are ready.

use std::{collections::BTreeMap, time::Duration};

/// For how long a voter must have been ready.
const READY_FOR: Duration = Duration::from_secs(30);

/// A return has lasted if the leader stays in the zone for this long.
const LASTING: Duration = Duration::from_secs(10 * 60);

/// The pause after the first failed return, and the longest one.
const BACKOFF_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(60 * 60);

/// Changes whenever a voter was restarted or suspected, even between two checks.
pub(crate) type Continuity = (u64, u64);

/// The state of the returns to the preferred zone.
#[derive(Debug, Default)]
pub(crate) struct ZoneReturn {
    /// Whether the last known leader was outside the zone.
    is_away: bool,
    /// When leadership returned, if it is in the zone and was seen to return.
    returned_at: Option<Duration>,
    backoff: Duration,
    not_before: Duration,
    ready_since: BTreeMap<u64, (Continuity, Duration)>,
}

impl ZoneReturn {
    /// Records whether the leader is in the zone.
    pub(crate) fn follow_leader(&mut self, now: Duration, is_in_zone: bool) {
        let was_away = std::mem::replace(&mut self.is_away, !is_in_zone);
        if is_in_zone {
            self.ready_since.clear();
            self.returned_at = self.returned_at.or(was_away.then_some(now));
        } else if let Some(returned_at) = self.returned_at.take() {
            if now.saturating_sub(returned_at) < LASTING {
                self.back_off(now);
            } else {
                self.backoff = Duration::ZERO;
            }
        }
    }

    /// Takes the voters of the zone that are ready now, the best first. Returns the one that should
    /// lead, if it is time for that.
    pub(crate) fn choose(&mut self, now: Duration, ready: &[(u64, Continuity)]) -> Option<u64> {
        self.ready_since.retain(|id, (continuity, _since)| ready.contains(&(*id, *continuity)));
        for (id, continuity) in ready {
            self.ready_since.entry(*id).or_insert((*continuity, now));
        }
        let has_lasted = |id: &u64| now.saturating_sub(self.ready_since[id].1) >= READY_FOR;
        ready
            .iter()
            .map(|(id, _continuity)| *id)
            .find(has_lasted)
            .filter(|_| now >= self.not_before)
    }

    /// Records a return that was refused or did not last.
    pub(crate) fn back_off(&mut self, now: Duration) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.not_before = now + self.backoff;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READY: [(u64, Continuity); 1] = [(1, (7, 0))];

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Lets leadership leave the zone at `from`, and returns the seconds until it is back.
    fn time_away(zone: &mut ZoneReturn, from: u64) -> u64 {
        zone.follow_leader(s(from), false);
        let mut checks = (0..10_000).step_by(5);
        let away = checks.find(|away| zone.choose(s(from + away), &READY).is_some());
        let away = away.expect("leadership returns");
        zone.follow_leader(s(from + away), true);
        away
    }

    #[test]
    fn a_voter_must_have_been_ready_without_a_break() {
        let mut zone = ZoneReturn::default();
        assert_eq!(zone.choose(s(0), &READY), None);
        assert_eq!(zone.choose(s(25), &[]), None);
        assert_eq!(zone.choose(s(30), &READY), None);
        let restarted = [(2, (5, 0)), (1, (8, 0))];
        assert_eq!(zone.choose(s(60), &restarted[1..]), None);
        assert_eq!(zone.choose(s(85), &restarted), None);
        assert_eq!(zone.choose(s(90), &restarted), Some(1));
    }

    #[test]
    fn each_return_that_does_not_last_doubles_the_pause_and_one_that_lasts_resets_it() {
        let (mut zone, mut now) = (ZoneReturn::default(), 0);
        zone.follow_leader(s(0), true);
        let pauses = [5, 5, 5, 5, 5, 5, 5, 599, 5, 600, 5].map(|stay| {
            let away = time_away(&mut zone, now + stay);
            now += stay + away;
            away
        });
        assert_eq!(pauses, [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600, 30, 60]);
    }
}
