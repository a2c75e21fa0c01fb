//! Decides which objects of a chain are not needed to restore any retained point.
//!
//! Every point of the last days can be restored; before that, one base a day is kept. The decision
//! depends only on what is listed and on the time, and keeps whatever the same decision at an
//! earlier time, or on another node, would have kept for a point that is still wanted. So nodes may
//! clean up at the same time.

use std::collections::BTreeSet;

use crate::names::BaseName;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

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
        Self { every_point_days: 7, daily_base_days: 30 }
    }
}

/// The objects that can be deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Surplus {
    /// Bases, the oldest first.
    pub bases: Vec<BaseName>,
    /// The base from which the oldest wanted point is restored. The segments before its
    /// [`next_segment`](crate::Base::next_segment) are surplus, except the newest of all, which
    /// holds the place of the next number, and is the mark END if there is one.
    pub oldest_needed: Option<BaseName>,
}

impl RetentionRule {
    /// The objects that are not needed at the time `now_ms`; `bases` must be sorted.
    #[must_use]
    pub fn surplus(&self, bases: &[BaseName], now_ms: u64) -> Surplus {
        let before = |days: u64| now_ms.saturating_sub(days.saturating_mul(DAY_MS));
        let window = before(self.every_point_days);
        // The newest base from before the window: its oldest points are restored from there.
        let Some(needed) = bases.iter().rposition(|base| base.wall_ms <= window) else {
            return Surplus::default();
        };
        let oldest_daily = before(self.daily_base_days.max(self.every_point_days));
        let mut days = BTreeSet::new();
        let (older, _needed) = bases.split_at(needed);
        let surplus = older.iter().filter(|base| {
            // The first base of a day stays the first, whatever is added or deleted later.
            let is_first_of_its_day = days.insert(base.wall_ms / DAY_MS);
            base.wall_ms < oldest_daily || !is_first_of_its_day
        });
        Surplus { bases: surplus.copied().collect(), oldest_needed: Some(bases[needed]) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn base(hours: u64) -> BaseName {
        BaseName { index: hours * 100, wall_ms: hours * DAY_MS / 24, upload: 1 }
    }

    fn hours(bases: &[BaseName]) -> Vec<u64> {
        bases.iter().map(|base| base.index / 100).collect()
    }

    #[test]
    fn the_window_keeps_the_base_before_it_and_older_days_keep_one() {
        let rule = RetentionRule { every_point_days: 2, daily_base_days: 4 };
        let bases: Vec<_> = [1, 30, 40, 60, 70, 80, 100, 130].map(base).into();
        let surplus = rule.surplus(&bases, 130 * DAY_MS / 24);
        // The window begins at hour 82 and the daily bases at hour 34.
        assert_eq!(surplus.oldest_needed, Some(base(80)));
        assert_eq!(hours(&surplus.bases), [1, 30, 40, 70]);
        assert_eq!(rule.surplus(&bases[5..], 0), Surplus::default());
    }

    proptest! {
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
            let first = rule.surplus(&bases, at(earlier));
            let second = rule.surplus(&bases, at(now));
            let gone = |base: &BaseName| first.bases.contains(base) || second.bases.contains(base);
            let window = at(now).saturating_sub(3 * DAY_MS);
            let for_oldest = bases.iter().rfind(|base| base.wall_ms <= window);
            for base in bases.iter().filter(|base| base.wall_ms > window).chain(for_oldest) {
                prop_assert!(!gone(base), "{base} is needed");
            }
            // Cleaning up again finds nothing.
            let left: Vec<_> = bases.iter().filter(|base| !gone(base)).copied().collect();
            prop_assert_eq!(rule.surplus(&left, at(now)).bases, []);
        }
    }
}
