//! Decides which objects of a chain are not needed to restore any retained point.
//!
//! Every point of the last days can be restored; before that, one base a day is kept. The decision
//! depends only on what is listed and on the time, and keeps whatever the same decision at an
//! earlier time, or on another node, would have kept for a point that is still retained. So nodes
//! may clean up at the same time.
//!
//! The times in the names, and the present time, may come from a wrong clock. So an age is not the
//! difference of two times but the sum of the steps from base to base, in which a jump does not
//! count; see [`age_ms`].

use mainstay_kv::PairRules;

use crate::archive::object_names::BaseSnapshotName;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The longest step from one base to the next that is taken as time that has passed. A cluster that
/// is written to has a base every day, unless it is large and its writes are few.
const STEP_MS_MAX: u64 = 2 * DAY_MS;

/// The number of jumps that count for nothing even if the clock never came back.
const JUMPS_IGNORED: u64 = 2;

/// How long archived objects are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetentionRule {
    /// Every point of this many days can be restored.
    pub every_point_days: u64,
    /// One base of each day is kept for this many days.
    pub daily_base_days: u64,
}

impl Default for RetentionRule {
    fn default() -> Self {
        Self {
            every_point_days: PairRules::ARCHIVE_DAYS_DEFAULT,
            daily_base_days: PairRules::ARCHIVE_DAILY_DAYS_DEFAULT,
        }
    }
}

/// The objects that can be deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ExpiredObjects {
    /// Bases, the oldest first.
    pub(crate) bases: Vec<BaseSnapshotName>,
    /// The base from which the oldest retained point is restored. The segments before its
    /// [`next_segment`](crate::Base::next_segment) are expired, except the newest of all, which
    /// shows which number comes next, and is the mark END if there is one.
    pub(crate) oldest_needed: Option<BaseSnapshotName>,
}

impl RetentionRule {
    /// The objects that are not needed at the time `now_ms`; `bases` must be sorted.
    pub(crate) fn expired(&self, bases: &[BaseSnapshotName], now_ms: u64) -> ExpiredObjects {
        let ages = ages_ms(bases, now_ms);
        let days = |days: u64| Some(days.saturating_mul(DAY_MS));
        // The newest base from before the window: its oldest points are restored from there.
        let Some(needed) = ages.iter().rposition(|age| *age >= days(self.every_point_days)) else {
            return ExpiredObjects::default();
        };
        let daily_age_max = days(self.daily_base_days.max(self.every_point_days));
        let mut previous_day = None;
        let expired = bases[..needed].iter().zip(ages).filter(|(base, age)| {
            // The first base of a day stays the first, whatever is added or deleted later.
            let day = base.wall_ms / DAY_MS;
            previous_day.replace(day) == Some(day) || *age > daily_age_max
        });
        let expired = expired.map(|(base, _age)| *base).collect();
        ExpiredObjects { bases: expired, oldest_needed: Some(bases[needed]) }
    }
}

/// How old the first of `bases`, which must be sorted, is at least; 0 if there is none.
///
/// A step of more than two days is a jump of the clock, or a time without writes. It counts for
/// nothing, so a clock that is wrong by more than that makes nothing older, and one that is wrong by
/// less adds at most its error. For a cluster that is seldom written to, every jump from the third
/// on counts as a day, unless the clock also jumped back.
pub(crate) fn age_ms(bases: &[BaseSnapshotName], now_ms: u64) -> u64 {
    ages_ms(bases, now_ms).first().copied().flatten().unwrap_or(0)
}

/// The [`age_ms`] of each base; `None` while it and all later ones lie in the future.
fn ages_ms(bases: &[BaseSnapshotName], now_ms: u64) -> Vec<Option<u64>> {
    let (mut later_ms, mut forward_ms, mut back_ms) = (now_ms, 0_u64, 0_u64);
    let (mut jumps, mut has_jumped_back) = (0_u64, false);
    let mut ages = vec![None; bases.len()];
    let mut age_max = None;
    for (base, age) in bases.iter().zip(&mut ages).rev() {
        match (later_ms.abs_diff(base.wall_ms), later_ms >= base.wall_ms) {
            (step_ms @ 0..=STEP_MS_MAX, true) => forward_ms += step_ms,
            (step_ms @ 0..=STEP_MS_MAX, false) => back_ms += step_ms,
            (_jump, true) => jumps += 1,
            (_jump, false) => has_jumped_back = true,
        }
        let days = if has_jumped_back { 0 } else { jumps.saturating_sub(JUMPS_IGNORED) };
        let counted = (forward_ms + days * DAY_MS).saturating_sub(back_ms);
        // A base is at least as old as a later one.
        age_max = age_max.max(now_ms.checked_sub(base.wall_ms).map(|shown| shown.min(counted)));
        (*age, later_ms) = (age_max, base.wall_ms);
    }
    ages
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn base(hours: u64) -> BaseSnapshotName {
        BaseSnapshotName { index: hours * 100, wall_ms: hours * DAY_MS / 24, upload: 1 }
    }

    fn hours(bases: &[BaseSnapshotName]) -> Vec<u64> {
        bases.iter().map(|base| base.index / 100).collect()
    }

    #[test]
    fn the_window_keeps_the_base_before_it_and_older_days_keep_one() {
        let rule = RetentionRule { every_point_days: 2, daily_base_days: 4 };
        let bases: Vec<_> = [1, 30, 40, 60, 70, 80, 100, 130].map(base).into();
        let expired = rule.expired(&bases, 130 * DAY_MS / 24);
        // The window begins at hour 82 and the daily bases at hour 34.
        assert_eq!(expired.oldest_needed, Some(base(80)));
        assert_eq!(hours(&expired.bases), [1, 30, 40, 70]);
        assert_eq!(rule.expired(&bases[5..], 0), ExpiredObjects::default());
    }

    /// A base a day from day 100 on, named by a clock that is off by these numbers of days.
    fn named_with(errors: &[i64]) -> Vec<BaseSnapshotName> {
        let named = |(day, error): (u64, &i64)| BaseSnapshotName {
            wall_ms: day.saturating_add_signed(*error) * DAY_MS,
            ..base(day * 24)
        };
        (100..).zip(errors).map(named).collect()
    }

    #[test]
    fn retention_works_again_after_the_clock_was_wrong() {
        for error in [60, -60] {
            let bases = named_with(&[&[0, 0, error, error][..], &[0; 32]].concat());
            let expired = RetentionRule::default().expired(&bases, 135 * DAY_MS);
            assert_eq!(expired.oldest_needed, Some(bases[28]));
            assert_eq!(expired.bases, bases[..5], "those with wrong names, too");
        }
    }

    #[test]
    fn a_cluster_that_is_written_to_once_a_week_is_cleaned_up() {
        let bases: Vec<_> = (0..40).map(|week| base(week * 7 * 24)).collect();
        let expired = RetentionRule::default().expired(&bases, bases[39].wall_ms);
        assert_eq!((expired.oldest_needed, &expired.bases[..]), (Some(bases[30]), &bases[..7]));
    }

    proptest! {
        #[test]
        fn a_clock_that_is_wrong_by_months_deletes_nothing_that_is_wanted(
            errors in vec(prop_oneof![6 => Just(0_i64), 1 => Just(60), 1 => Just(-90)], 2..50),
        ) {
            let rule = RetentionRule { every_point_days: 3, daily_base_days: 10 };
            // The last one is the present.
            let mut bases = named_with(&errors);
            let now_ms = bases.pop().expect("there are two").wall_ms;
            let true_age = |base: &BaseSnapshotName| 100 + bases.len() as u64 - base.index / 2_400;
            let expired = rule.expired(&bases, now_ms);
            prop_assert!(expired.oldest_needed.iter().all(|base| true_age(base) >= 3));
            prop_assert!(expired.bases.iter().all(|base| true_age(base) > 10));
        }

        #[test]
        fn no_retained_point_loses_its_base_whichever_node_cleans_up_at_any_time(
            gaps in vec(1_u64..40, 1..60),
            now in 0_u64..3_000,
            earlier in 0_u64..3_000,
        ) {
            let rule = RetentionRule { every_point_days: 3, daily_base_days: 10 };
            let mut hour = 0;
            let bases: Vec<_> = gaps.iter().map(|gap| { hour += gap; base(hour) }).collect();
            let at = |hour: u64| hour * DAY_MS / 24;
            let (earlier, now) = (earlier.min(now), now);
            // Two nodes delete, one of them with an older listing and an older clock.
            let first = rule.expired(&bases, at(earlier));
            let second = rule.expired(&bases, at(now));
            let gone = |base: &BaseSnapshotName| first.bases.contains(base) || second.bases.contains(base);
            let window = at(now).saturating_sub(3 * DAY_MS);
            let for_oldest = bases.iter().rfind(|base| base.wall_ms <= window);
            for base in bases.iter().filter(|base| base.wall_ms > window).chain(for_oldest) {
                prop_assert!(!gone(base), "{base} is needed");
            }
            // Cleaning up again finds nothing.
            let left: Vec<_> = bases.iter().filter(|base| !gone(base)).copied().collect();
            prop_assert_eq!(rule.expired(&left, at(now)).bases, []);
        }
    }
}
