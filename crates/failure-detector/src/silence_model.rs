//! The probability model of a silence: a normal body and an exponential tail.
//!
//! Heartbeats are delayed in two ways. Timers and networks jitter: on-time intervals have a mean
//! and a deviation, and the probability that such an interval exceeds a given silence is the upper
//! tail of a normal distribution (Hayashibara and others, "The phi accrual failure detector", SRDS
//! 2004). Occasionally, a heartbeat is lost, a process is not scheduled, or a queue is blocked: a
//! share of the intervals is late, and their lateness beyond the period is modelled as exponential.
//! (Cassandra models the whole interval as exponential, which makes its level 8 a timeout of 18
//! periods.)
//!
//! ```text
//! x      = silence - max(mean, period) - acceptable pause
//! chance = max( Q(x / deviation),  share * exp(-x / scale) )
//! phi    = -log10(chance)
//! ```
//!
//! Using the greater probability instead of the sum changes phi by at most log10(2) = 0.3, and
//! gives a closed formula in both directions: phi of a silence, and the silence for a phi.
//!
//! A window contains few late intervals or none, so their share and scale are estimated with a
//! prior, and the scale is bounded: otherwise a few outliers would cause timeouts of seconds. The
//! resulting timeouts are between 3 and 10 periods for level 8, and between 6 and 20 for level 16.

use std::f64::consts::LN_10;

use crate::{
    interval_window::IntervalWindow,
    nanos::whole_nanos,
    normal_tail::{PHI_MAX, deviations_of_phi, phi_of_deviations},
};

/// The minimum deviation, in periods. It avoids a division by zero on a perfect network, and no
/// real network stays perfect.
const DEVIATION_MIN: f64 = 0.1;

/// The bounds of the acceptable pause, in periods: a single missing heartbeat is always tolerated.
const PAUSE_MIN: u64 = 1;
const PAUSE_MAX: u64 = 2;

/// The acceptable pause as a multiple of the smoothed jitter, as in TCP's retransmission timer (RFC
/// 6298).
const PAUSE_PER_JITTER: u64 = 4;

/// The bounds of the tail's scale, in periods. The upper one corresponds to 5 % independent loss,
/// where the probability falls by a factor of 20 with every period.
const SCALE_MIN: f64 = 0.15;
const SCALE_MAX: f64 = 1.0 / 3.0;

/// The prior of the tail's scale, in deviations of the body: a network with jitter also has bursts.
const SCALE_PER_DEVIATION: f64 = 1.2;

/// The weight of this prior, in late intervals.
const SCALE_PRIOR: f64 = 20.0;

/// The model of one peer's silences, in nanoseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SilenceModel {
    /// The mean of the on-time intervals, at least the period.
    pub(crate) mean: u64,
    /// The acceptable pause: how much longer than the mean a silence may be without increasing phi.
    pub(crate) pause: u64,
    /// The standard deviation of the on-time intervals, at least a tenth of the period.
    pub(crate) deviation: f64,
    /// The scale of the tail: the mean lateness of late intervals.
    pub(crate) scale: f64,
    /// The natural logarithm of the share of late intervals.
    pub(crate) share_ln: f64,
}

impl SilenceModel {
    /// Updates the parameters that change with every heartbeat. `jitter` is the smoothed deviation
    /// from the period, and `lag` the scheduling lag that the sender reported, both in nanoseconds.
    #[inline]
    pub(crate) fn center(
        &mut self,
        window: &IntervalWindow,
        counts: &CachedCounts,
        jitter: u64,
        lag: u64,
    ) {
        let period = window.period();
        let pause = jitter.saturating_mul(PAUSE_PER_JITTER).max(lag);
        self.pause = pause.clamp(period * PAUSE_MIN, period * PAUSE_MAX);
        let mean = (u128::from(window.sum()) * u128::from(counts.mean_factor)) >> u64::BITS;
        self.mean = u64::try_from(mean).unwrap_or(u64::MAX).max(period);
    }

    /// Updates the parameters that change only when the network is not quiet or the number of late
    /// intervals changes.
    pub(crate) fn shape(&mut self, window: &IntervalWindow, counts: &CachedCounts) {
        let period = float(window.period());
        let deviation = float_wide(window.spread()).sqrt() * counts.per_on_time;
        self.deviation = greater(deviation, DEVIATION_MIN * period);
        let prior = greater(SCALE_PER_DEVIATION * self.deviation, SCALE_MIN * period);
        let scale = (prior * SCALE_PRIOR + float(window.excess())) * counts.per_late;
        let scale_max = SCALE_MAX * period;
        self.scale = if scale < scale_max { scale } else { scale_max };
        self.share_ln = counts.share_ln;
    }

    /// Phi of a silence in nanoseconds: from 0 to [`PHI_MAX`], increasing with the silence.
    pub(crate) fn phi(&self, silence: u64) -> f64 {
        let excess = silence as f64 - float(self.expected());
        let body = phi_of_deviations(excess / self.deviation);
        let tail = (excess / self.scale - self.share_ln) / LN_10;
        body.min(tail).clamp(0.0, PHI_MAX)
    }

    /// The longest silence in nanoseconds at which phi does not yet grow.
    #[inline]
    pub(crate) fn expected(&self) -> u64 {
        self.mean + self.pause
    }

    /// How many nanoseconds after [`expected`](Self::expected) phi reaches the threshold.
    pub(crate) fn margin(&self, threshold: &Threshold) -> u64 {
        let body = self.deviation * threshold.deviations;
        let tail = self.scale * (threshold.exponent + self.share_ln);
        whole_nanos(greater(body, tail))
    }
}

/// Values derived from the numbers of late and on-time intervals. They are cached, because these
/// numbers seldom change in a full window, and computing a logarithm and two divisions would take
/// half the time of a heartbeat.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CachedCounts {
    late: u64,
    on_time: u64,
    excess: u64,
    /// The natural logarithm of the share of late intervals, estimated as (late + 1/2) / (all + 1)
    /// (Krichevsky and Trofimov), which is never zero.
    share_ln: f64,
    /// The reciprocal of the number of on-time intervals; zero if there are none.
    per_on_time: f64,
    /// The same times 2^64, rounded down, to compute the mean with an integer multiplication.
    mean_factor: u64,
    /// The reciprocal of the number of late intervals plus the weight of the prior.
    per_late: f64,
    /// The spread up to which the deviation stays at its minimum.
    pub(crate) quiet: u128,
}

impl CachedCounts {
    /// Computes the values for a window.
    pub(crate) fn new(window: &IntervalWindow) -> Self {
        let (late, on_time) = (window.late(), window.on_time());
        Self {
            late,
            on_time,
            excess: window.excess(),
            share_ln: libm::log((float(late) + 0.5) / (float(late + on_time) + 1.0)),
            per_on_time: if on_time == 0 { 0.0 } else { 1.0 / float(on_time) },
            mean_factor: u64::MAX.checked_div(on_time).unwrap_or(0),
            per_late: 1.0 / (SCALE_PRIOR + float(late)),
            quiet: u128::from(whole_nanos(DEVIATION_MIN * float(on_time * window.period()))).pow(2),
        }
    }

    /// Whether the values still match the window.
    #[inline]
    pub(crate) fn matches(&self, window: &IntervalWindow) -> bool {
        self.late == window.late()
            && self.on_time == window.on_time()
            && self.excess == window.excess()
    }
}

/// Converts times and counts to floats. All are below 63 bits, and converting a signed integer is
/// faster.
#[inline]
fn float(whole: u64) -> f64 {
    whole as i64 as f64
}

/// The same for a spread, which needs more bits for long periods on a bad network.
#[inline]
fn float_wide(whole: u128) -> f64 {
    #[expect(clippy::cast_possible_truncation, reason = "both halves of 126 bits are taken")]
    let (high, low) = ((whole >> 63) as u64, whole as u64 & (u64::MAX >> 1));
    if high == 0 { float(low) } else { float(high) * (1_u64 << 63) as f64 + float(low) }
}

/// The greater of two numbers. `f64::max` takes twice as long because it checks for NaN, which does
/// not occur here.
#[inline]
fn greater(a: f64, b: f64) -> f64 {
    if a > b { a } else { b }
}

/// A threshold, with precomputed values for finding the silence at which phi reaches it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Threshold {
    /// The threshold as phi.
    pub(crate) phi: f64,
    /// The number of standard deviations at which the phi of the body reaches it.
    deviations: f64,
    /// The threshold in natural logarithms.
    exponent: f64,
}

impl Threshold {
    /// A threshold for a phi from 1 to [`PHI_MAX`].
    pub(crate) fn new(phi: f64) -> Self {
        Self { phi, deviations: deviations_of_phi(phi), exponent: phi * LN_10 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PERIOD: u64 = 50_000_000;

    fn model_of(intervals: &[u64], jitter: u64, lag: u64) -> SilenceModel {
        let mut window = IntervalWindow::new(PERIOD);
        for interval in intervals {
            window.push(*interval);
        }
        let mut model = SilenceModel::default();
        let counts = CachedCounts::new(&window);
        model.center(&window, &counts, jitter, lag);
        model.shape(&window, &counts);
        model
    }

    fn silence(model: &SilenceModel, phi: f64) -> u64 {
        model.expected() + model.margin(&Threshold::new(phi))
    }

    /// The silences at levels 8 and 16, in periods.
    fn levels(model: &SilenceModel) -> (f64, f64) {
        let periods = |phi| silence(model, phi) as f64 / PERIOD as f64;
        (periods(8.0), periods(16.0))
    }

    #[test]
    fn a_clean_network_suspects_after_four_periods_and_fails_after_seven() {
        let (suspect, failed) = levels(&model_of(&[PERIOD; 200], 0, 0));
        assert!((3.5..4.0).contains(&suspect), "{suspect}");
        assert!((6.0..7.0).contains(&failed), "{failed}");
    }

    #[test]
    fn a_perfect_network_does_not_divide_by_zero() {
        let model = model_of(&[PERIOD; 400], 0, 0);
        assert_eq!(model.deviation, 0.1 * PERIOD as f64);
        assert!(model.phi(PERIOD).is_finite());
    }

    #[test]
    fn the_mean_is_never_below_the_period() {
        // Many queued heartbeats that arrive at once must not shorten the next timeout.
        assert_eq!(model_of(&[1_000; 200], 0, 0).mean, PERIOD);
    }

    #[test]
    fn the_greater_probability_is_within_log_two_of_the_sum_of_both() {
        let model = model_of(&[[PERIOD; 19].as_slice(), &[2 * PERIOD]].concat().repeat(10), 0, 0);
        for silence in (0..20).map(|n| n * PERIOD / 2) {
            let excess = silence as f64 - model.expected() as f64;
            let body = 0.5 * libm::erfc(excess / model.deviation / 2_f64.sqrt());
            let tail = (model.share_ln - excess / model.scale).exp().min(1.0);
            let sum = -(body + tail).min(1.0).log10();
            let difference = model.phi(silence) - sum;
            assert!((-1e-9..0.302).contains(&difference), "{difference} at {silence}");
        }
    }

    #[test]
    fn ten_lost_heartbeats_lengthen_the_timeout_more_than_one_does() {
        let clean = levels(&model_of(&[PERIOD; 200], 0, 0)).0;
        let one = levels(&model_of(&[[PERIOD; 199].as_slice(), &[2 * PERIOD]].concat(), 0, 0)).0;
        let ten = [[PERIOD; 19].as_slice(), &[2 * PERIOD]].concat().repeat(10);
        let ten = levels(&model_of(&ten, 0, 0)).0;
        assert!(clean < one && one < ten, "{clean}, {one}, {ten}");
        assert!(ten > 6.5, "at 5 % loss, 10^-8 takes more than six losses in a row: {ten}");
    }

    #[test]
    fn the_pause_follows_jitter_and_the_lag_that_the_sender_announces_within_two_periods() {
        let pause = |jitter, lag| model_of(&[PERIOD; 200], jitter, lag).pause;
        assert_eq!(pause(0, 0), PERIOD);
        assert_eq!(pause(PERIOD / 4 + 1, 0), PERIOD + 4);
        assert_eq!(pause(0, PERIOD * 3 / 2), PERIOD * 3 / 2);
        assert_eq!(pause(u64::MAX, u64::MAX), PERIOD * 2);
    }

    proptest! {
        #[test]
        fn levels_are_bounded_whatever_arrives(
            intervals in proptest::collection::vec(
                prop_oneof![0..PERIOD * 3, Just(PERIOD * 3 / 2), any::<u64>()],
                0..400,
            ),
            jitter in any::<u64>(),
            lag in any::<u64>(),
        ) {
            let (suspect, failed) = levels(&model_of(&intervals, jitter, lag));
            prop_assert!((3.0..=10.0).contains(&suspect), "level 8 after {suspect} periods");
            prop_assert!((6.0..=20.0).contains(&failed), "level 16 after {failed} periods");
        }

        #[test]
        fn phi_grows_with_the_silence_and_is_never_nan(
            intervals in proptest::collection::vec(0..PERIOD * 30, 0..400),
            jitter in 0..PERIOD * 3,
            mut silences in proptest::collection::vec(
                prop_oneof![0..PERIOD * 30, any::<u64>()], 2..50),
        ) {
            let model = model_of(&intervals, jitter, 0);
            silences.sort_unstable();
            let phis: Vec<f64> = silences.iter().map(|silence| model.phi(*silence)).collect();
            prop_assert!(phis.is_sorted(), "{phis:?} at {silences:?}");
            prop_assert!(phis.iter().all(|phi| (0.0..=PHI_MAX).contains(phi)));
        }

        #[test]
        fn the_silence_computed_for_a_phi_yields_that_phi(
            intervals in proptest::collection::vec(0..PERIOD * 30, 0..400),
            jitter in 0..PERIOD * 3,
            phi in 1.0..256.0_f64,
        ) {
            let model = model_of(&intervals, jitter, 0);
            let found = model.phi(silence(&model, phi));
            prop_assert!((found - phi).abs() < 1e-5, "{found}, not {phi}");
        }
    }
}
