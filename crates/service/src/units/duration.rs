//! Parses the durations that people write, in options and on command lines.

use std::time::Duration;

/// The longest duration: its milliseconds fit into 64 bits, and it can be added to the present.
const DURATION_MAX: Duration = Duration::from_millis(u64::MAX);

/// Parses a sum of numbers with units, such as `500ms`, `1h30m`, `1.5h` or `2 days`. `None` for
/// other text, and for a duration that is too long.
///
/// The units are humantime's, except `M`: it means a month, and would be mistaken for a minute.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    // Go, and so etcd, also accepts a plus sign and the Greek mu in place of the micro sign.
    let text = text.trim().replace('\u{3bc}', "\u{b5}");
    let text = text.strip_prefix('+').unwrap_or(&text);
    let is_one_term =
        |byte: &u8, next: &u8| !byte.is_ascii_alphabetic() || next.is_ascii_alphabetic();
    // humantime gets one term at a time, because its own sum panics near the largest duration.
    let terms =
        text.as_bytes().chunk_by(is_one_term).map(|term| parse_term(str::from_utf8(term).ok()?));
    terms.reduce(|sum, term| sum?.checked_add(term?))?.filter(|sum| *sum <= DURATION_MAX)
}

/// Parses one number with its unit.
fn parse_term(term: &str) -> Option<Duration> {
    let (number, unit) = term.split_at(term.find(char::is_alphabetic)?);
    let number = number.trim();
    if unit == "M" || !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return None;
    }
    if !number.contains('.') {
        return humantime::parse_duration(term).ok();
    }
    // humantime refuses some of Go's fractions: `.5h`, `1.h` and `0.001h`.
    let unit = humantime::parse_duration(&format!("1{unit}")).ok()?;
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit.as_secs_f64()).ok()
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn the_spellings_of_go_and_of_humantime_are_accepted() {
        for text in [
            "1h30m",
            "1.5h",
            "+90m",
            ".5h1h",
            "30m1.h",
            "0.001h5396.4s",
            "5400000ms",
            "5399s1000000\u{b5}s",
            "5399s1000000\u{3bc}s",
            " 1 hour 30 min ",
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_secs(5_400)), "{text}");
        }
    }

    #[test]
    fn ambiguous_text_and_overflows_are_refused() {
        for text in [
            "",
            "5",
            "h",
            ".h",
            "-1s",
            "1M",
            "1 30s",
            "1h30",
            "1.2.3h",
            "1e3s",
            "18446744073709552s",
            "99999999999999999999s",
            "9999999999999999999.5h",
            "18446744073709551615s1000ms",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn terms_add_up_exactly(hours: u32, minutes: u32, seconds: u32, ms: u32) {
            let minutes_in_all = u64::from(hours) * 60 + u64::from(minutes);
            let wanted = (minutes_in_all * 60 + u64::from(seconds)) * 1_000 + u64::from(ms);
            let parsed = parse_duration(&format!("{hours}h{minutes}m{seconds}s{ms}ms"));
            prop_assert_eq!(parsed, Some(Duration::from_millis(wanted)));
        }

        #[test]
        fn a_fraction_is_exact(thousandths in 0..1_000_000_u64) {
            let text = format!("{}.{:03}h", thousandths / 1_000, thousandths % 1_000);
            prop_assert_eq!(parse_duration(&text), Some(Duration::from_millis(thousandths * 3_600)));
        }

        #[test]
        fn no_text_panics_or_exceeds_the_maximum(text in "([0-9. ]{0,21}(ns|ms|s|h|y|\\PC)){0,4}") {
            prop_assert!(parse_duration(&text).is_none_or(|parsed| parsed <= DURATION_MAX));
        }
    }
}
