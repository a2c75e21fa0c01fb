//! Estimates when a resource runs out, from samples of its headroom.
//!
//! Spans from six minutes to two days are each cut into six parts, of which only the lowest headroom
//! counts, so a sawtooth within a part is invisible. The rate is the median of the steps between the
//! parts, and all but one must fall, so a single import is none. A span looks at most six times its
//! length ahead, and says nothing if it lies on the edge of a sawtooth that was seen before.
//!
//! Pure: the caller supplies the time and the samples.

use std::{collections::VecDeque, time::Duration};

const MINUTE: Duration = Duration::from_secs(60);

/// The number of parts of a span, and their lengths in minutes for each span.
const PARTS: usize = 6;
const PART_MINUTES: [usize; 9] = [1, 2, 5, 10, 20, 40, 120, 240, 480];

/// The minutes that are kept: the longest span.
const MINUTES_MAX: usize = PARTS * PART_MINUTES[PART_MINUTES.len() - 1];

/// How many parts ahead a span may look.
const HORIZON_PARTS: f64 = 36.0;

/// The nearest estimate of this many minutes is reported, so that an alert does not flap.
const HELD_MINUTES: usize = 10;

/// When a resource runs out.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Estimate {
    pub(crate) runs_out_in: Duration,
    /// The headroom at its recent lowest.
    pub(crate) left: f64,
    /// By how much that falls in an hour.
    pub(crate) per_hour: f64,
    /// The length of the span.
    pub(crate) observed: Duration,
    /// The estimate is withdrawn at once above this headroom.
    valid_up_to: f64,
}

/// The lowest and the highest headroom of a period.
#[derive(Debug, Clone, Copy)]
struct Extremes {
    low: f64,
    high: f64,
}

impl Extremes {
    const fn with(self, other: Self) -> Self {
        Self { low: self.low.min(other.low), high: self.high.max(other.high) }
    }
}

/// The headroom of one resource over time; it is negative beyond the limit.
#[derive(Debug, Default)]
pub(crate) struct Trend {
    minutes: VecDeque<Extremes>,
    /// The present minute, and its end.
    open: Option<(Extremes, Duration)>,
    estimates: VecDeque<Option<Estimate>>,
}

impl Trend {
    /// Adds a sample; there should be several in a minute.
    pub(crate) fn record(&mut self, now: Duration, headroom: f64) {
        let sample = Extremes { low: headroom, high: headroom };
        self.open = Some(match self.open {
            None => (sample, now + MINUTE),
            Some((minute, end)) if now < end => (minute.with(sample), end),
            Some((minute, end)) => {
                self.end_minute(minute, headroom);
                // After a pause of the process, the missing minutes are left out.
                (sample, if now < end + MINUTE { end + MINUTE } else { now + MINUTE })
            }
        });
        for estimate in &mut self.estimates {
            estimate.take_if(|estimate| headroom > estimate.valid_up_to);
        }
    }

    /// When the resource runs out; `None` without enough evidence that it does.
    pub(crate) fn estimate(&self) -> Option<Estimate> {
        self.estimates.iter().rev().flatten().copied().min_by_key(|it| it.runs_out_in)
    }

    fn end_minute(&mut self, minute: Extremes, headroom: f64) {
        if self.minutes.len() == MINUTES_MAX {
            self.minutes.pop_front();
        }
        self.minutes.push_back(minute);
        let minutes = &*self.minutes.make_contiguous();
        let estimates = PART_MINUTES.iter().filter_map(|part| of_span(minutes, *part, headroom));
        let nearest = estimates.min_by_key(|estimate| estimate.runs_out_in);
        if self.estimates.len() == HELD_MINUTES {
            self.estimates.pop_front();
        }
        self.estimates.push_back(nearest);
    }
}

/// The estimate from the newest span whose parts have `part_minutes`.
fn of_span(minutes: &[Extremes], part_minutes: usize, headroom: f64) -> Option<Estimate> {
    let start = minutes.len().checked_sub(PARTS * part_minutes)?;
    let parts = minutes[start..].chunks(part_minutes);
    let parts = parts.filter_map(|part| part.iter().copied().reduce(Extremes::with));
    let parts: [Extremes; PARTS] = parts.collect::<Vec<_>>().try_into().ok()?;
    let [first, .., previous, last] = parts;
    let fall = fall_per_part(&parts)?;
    // Room was made during the last part.
    let is_outdated = headroom > previous.high + fall;
    if is_outdated
        || last.low.abs() > fall * HORIZON_PARTS
        || is_sawtooth(minutes, start, first.low, last.low)
    {
        return None;
    }
    let (left, part) = (last.low.max(0.0), MINUTE.mul_f64(part_minutes as f64));
    Some(Estimate {
        runs_out_in: part.mul_f64(left / fall),
        left,
        per_hour: fall * 60.0 / part_minutes as f64,
        observed: part.mul_f64(PARTS as f64),
        valid_up_to: 2.0 * last.high.max(0.0),
    })
}

/// By how much the lowest headroom falls from part to part, if it does so steadily.
fn fall_per_part(parts: &[Extremes; PARTS]) -> Option<f64> {
    let mut steps: Vec<f64> = parts.windows(2).map(|pair| pair[0].low - pair[1].low).collect();
    steps.sort_by(f64::total_cmp);
    let median = steps[steps.len() / 2];
    // The rate must also hold from each earlier part to the present, which a sawtooth's does not.
    let [earlier @ .., _previous, last] = parts;
    let since = |(at, part): (usize, &Extremes)| (part.low - last.low) / (PARTS - 1 - at) as f64;
    let fall = earlier.iter().enumerate().map(since).fold(median, f64::min);
    (fall > 0.0 && steps[1] >= median / 2.0).then_some(fall)
}

/// Whether the headroom, which fell `from` one level `to` another since the minute `start`, was
/// about as low before and recovered. Nothing excuses the last tenth of the headroom.
fn is_sawtooth(minutes: &[Extremes], start: usize, from: f64, to: f64) -> bool {
    let half_of_fall = (from - to) / 2.0;
    let (mut highest_since, mut recovery_in_span) = (f64::NEG_INFINITY, 0.0_f64);
    for (at, minute) in minutes.iter().enumerate().rev() {
        let recovery = highest_since - minute.low;
        if at >= start {
            recovery_in_span = recovery_in_span.max(recovery);
        } else if recovery >= half_of_fall {
            // The span lies either on one edge, or across teeth whose heights vary.
            let is_on_edge = recovery > 2.0 * recovery_in_span;
            let tolerance = if is_on_edge { recovery / 4.0 } else { half_of_fall };
            if to >= (minute.low - tolerance).max(highest_since / 10.0) {
                return true;
            }
        }
        highest_since = highest_since.max(minute.high);
    }
    false
}

#[cfg(test)]
mod tests {
    use mainstay_world::Rng;

    use super::*;

    const HOUR: f64 = 60.0;

    /// The minutes until a resource of 1,000 units runs out, as estimated at the end of each minute.
    fn estimates(minutes: u32, mut used: impl FnMut(f64) -> f64) -> Vec<Option<f64>> {
        let mut trend = Trend::default();
        let estimate = |minute: u32| {
            for second in [0, 20, 40].map(|second| minute * 60 + second) {
                let headroom = 1_000.0 - used(f64::from(second) / 60.0);
                trend.record(Duration::from_secs(second.into()), headroom);
            }
            trend.estimate().map(|estimate| estimate.runs_out_in.as_secs_f64() / 60.0)
        };
        (0..minutes).map(estimate).collect()
    }

    /// Rises from 0 to 1 in each period.
    fn sawtooth(minute: f64, period: f64) -> f64 {
        (minute / period).fract()
    }

    #[track_caller]
    fn assert_silent(estimates: &[Option<f64>], what: &str) {
        let first = estimates.iter().enumerate().find(|(_minute, it)| it.is_some());
        assert_eq!(first, None, "{what}");
    }

    #[test]
    fn steady_growth_is_foreseen_once_a_sixth_of_the_time_left_was_observed() {
        let slow = estimates(27 * 60, |minute| 1_000.0 * minute / (27.0 * HOUR));
        assert_silent(&slow[..240], "less than four hours do not tell about a day");
        for (minute, estimate) in (0..).zip(&slow).skip(240) {
            let error = estimate.expect("is foreseen") - (27.0 * HOUR - f64::from(minute));
            assert!(error.abs() < 2.0, "{error} at {minute}");
        }
        let fast = estimates(7, |minute| 50.0 * minute);
        assert!(fast[6].is_some_and(|left| (13.0..15.0).contains(&left)), "{fast:?}");
    }

    #[test]
    fn growth_below_a_noisy_sawtooth_is_foreseen_by_its_peaks_without_a_break() {
        for period in [5.0, 17.0, HOUR] {
            let mut rng = Rng::new(3);
            // The peaks reach the limit after 30 hours.
            let found = estimates(29 * 60, |minute| {
                let noise = rng.below(100) as f64 / 100.0;
                300.0 + minute / 3.0 + 100.0 * sawtooth(minute, period) + noise
            });
            for (minute, estimate) in (0..).zip(&found).skip(13 * 60) {
                let truth = 30.0 * HOUR - f64::from(minute);
                // The samples miss the tip of a tooth, by up to 20 minutes of growth.
                let is_near =
                    |left: f64| (0.5 * truth..1.2 * truth + period + 20.0).contains(&left);
                assert!(estimate.is_some_and(is_near), "{period}: {estimate:?} at {minute}");
            }
        }
    }

    #[test]
    fn a_sawtooth_that_was_seen_once_is_no_trend_whatever_its_period() {
        for period in [2_u32, 5, 13, 60, 200, 480] {
            let length = f64::from(period);
            let found = estimates(period * 4 + 60, |minute| {
                let height = if sawtooth(minute, 2.0 * length) < 0.5 { 400.0 } else { 420.0 };
                200.0 + height * sawtooth(minute, length)
            });
            let seen_once = period as usize + HELD_MINUTES + 1;
            assert_silent(&found[seen_once..], &format!("a period of {period}"));
        }
    }

    #[test]
    fn teeth_of_random_height_are_no_trend() {
        let mut rng = Rng::new(9);
        let heights: Vec<f64> = (0..100).map(|_tooth| rng.between(360..=440) as f64).collect();
        let mut heights = heights.iter().flat_map(|height| [height; 7 * 3]);
        let found = estimates(700, |minute| {
            450.0 + heights.next().expect("has one for each sample") * sawtooth(minute, 7.0)
        });
        assert_silent(&found[60..], "the peaks only vary");
    }

    #[test]
    fn a_compaction_that_stops_is_noticed_before_the_limit() {
        let found = estimates(4 * 60 + 40, |minute| {
            200.0
                + 400.0
                    * if minute < 3.0 * HOUR { sawtooth(minute, HOUR) } else { minute / HOUR - 3.0 }
        });
        assert_silent(&found[80..4 * 60], "it compacts");
        assert!(found.last().expect("has minutes").is_some_and(|left| left < 25.0), "{found:?}");
    }

    #[test]
    fn one_import_noise_and_shrinking_use_are_no_trend() {
        let mut rng = Rng::new(5);
        for duration in [0.1, 1.0, 2.0] {
            let found = estimates(10 * 60, |minute| {
                let imported = ((minute - 100.5) / duration).clamp(0.0, 1.0);
                100.0 + 800.0 * imported + rng.below(10) as f64 + minute / 1_000.0
            });
            assert_silent(&found, &format!("an import of {duration} min"));
        }
        assert_silent(&estimates(600, |minute| 990.0 - minute), "it shrinks");
        assert_silent(&estimates(600, |_minute| 1_000.0), "it is constant");
    }

    #[test]
    fn a_forecast_ends_at_once_with_a_cleanup_and_soon_after_the_growth() {
        let cleaned = estimates(40, |minute| if minute < 30.0 { 30.0 * minute } else { 100.0 });
        assert!(cleaned[29].is_some(), "{cleaned:?}");
        assert_silent(&cleaned[30..], "room was made");
        let stopped = estimates(90, |minute| 30.0 * minute.min(30.0));
        assert_silent(&stopped[60..], "the growth has ended");
    }
}
