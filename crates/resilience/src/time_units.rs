//! Conversions between durations and the integers in which the patterns keep time.
//!
//! An integer fits into one atomic word, a `Duration` does not. The conversions cannot fail: 64
//! bits hold 584 years in nanoseconds, and longer times are capped.

use std::time::Duration;

/// `time` in nanoseconds, at most `u64::MAX`.
#[inline]
pub(crate) const fn nanos(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos() as u64)
}

/// `time` in whole milliseconds, at most `u64::MAX`.
#[inline]
pub(crate) const fn millis(time: Duration) -> u64 {
    time.as_secs().saturating_mul(1_000).saturating_add(time.subsec_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_beyond_584_years_is_the_longest_one() {
        assert_eq!(nanos(Duration::MAX), u64::MAX);
        assert_eq!(millis(Duration::MAX), u64::MAX);
        assert_eq!(nanos(Duration::new(3, 7)), 3_000_000_007);
        assert_eq!(millis(Duration::from_micros(3_999)), 3);
    }
}
