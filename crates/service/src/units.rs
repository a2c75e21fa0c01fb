//! Parses the sizes and times that people write in options and settings.
//!
//! A plain number has the unit in the name of its option. Ranges are checked by the caller.

use std::time::Duration;

use bytesize::ByteSize;
use fundu::{CustomDurationParser, CustomTimeUnit, TimeUnit};

/// The unit in which an option or a setting counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Milliseconds,
    /// Days of 24 hours.
    Days,
}

impl Unit {
    /// The unit that a name such as `quota_bytes` or `lease_ttl_ms_min` states.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        name.split('_').find_map(|word| match word {
            "bytes" => Some(Self::Bytes),
            "ms" => Some(Self::Milliseconds),
            "days" => Some(Self::Days),
            _ => None,
        })
    }

    /// How an amount is written.
    #[must_use]
    pub const fn expected(self) -> &'static str {
        match self {
            Self::Bytes => "a whole number of bytes, or a size such as 512MiB or 2GB",
            Self::Milliseconds => "a whole number of milliseconds, or a time such as 500ms or 10m",
            Self::Days => "a whole number of days, or a time such as 7d or 2w",
        }
    }

    /// The amount in this unit. A time is never rounded, because 0 often means "never".
    #[must_use]
    pub fn parse(self, text: &str) -> Option<u64> {
        match self {
            Self::Bytes => parse_size(text),
            Self::Milliseconds => whole(text, Duration::from_millis(1)),
            Self::Days => whole(text, Duration::from_secs(24 * 60 * 60)),
        }
    }
}

/// A whole number of bytes, or a size with a unit.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    text.parse().ok().or_else(|| {
        // bytesize reads "1.5" as one byte, and saturates at the largest size.
        let bytes = text.parse::<ByteSize>().ok()?.as_u64();
        (text.ends_with(char::is_alphabetic) && bytes < u64::MAX).then_some(bytes)
    })
}

fn whole(text: &str, unit: Duration) -> Option<u64> {
    let text = text.trim();
    text.parse().ok().or_else(|| {
        let (time, unit) = (parse_duration(text)?.as_nanos(), unit.as_nanos());
        u64::try_from(time / unit).ok().filter(|_count| time % unit == 0)
    })
}

/// The longest duration: its milliseconds fit into 64 bits, and it can be added to the present.
const DURATION_MAX: Duration = Duration::from_millis(u64::MAX);

/// Go's units, days, weeks, and their names. Months and years have no fixed length, and `M` would
/// be mistaken for a minute.
const UNITS: [(TimeUnit, &[&str]); 8] = [
    (TimeUnit::NanoSecond, &["ns", "nsec"]),
    (TimeUnit::MicroSecond, &["us", "\u{b5}s", "\u{3bc}s", "usec"]),
    (TimeUnit::MilliSecond, &["ms", "msec", "millis"]),
    (TimeUnit::Second, &["s", "sec", "secs", "second", "seconds"]),
    (TimeUnit::Minute, &["m", "min", "mins", "minute", "minutes"]),
    (TimeUnit::Hour, &["h", "hr", "hrs", "hour", "hours"]),
    (TimeUnit::Day, &["d", "day", "days"]),
    (TimeUnit::Week, &["w", "wk", "wks", "week", "weeks"]),
];

/// Parses a sum of numbers with units, such as `500ms`, `1h30m`, `1.5h` or `2 days`. `None` for
/// other text, and for a duration that is too long.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.trim();
    let parser = CustomDurationParser::builder()
        .time_units(&UNITS.map(|(unit, names)| CustomTimeUnit::with_default(unit, names)))
        .parse_multiple(None)
        .allow_time_unit_delimiter()
        .disable_exponent()
        .disable_infinity()
        .build();
    let duration = Duration::try_from(parser.parse(text).ok()?).ok()?;
    (duration <= DURATION_MAX && has_a_unit_for_each_number(text)).then_some(duration)
}

/// The parser takes a number without a unit for seconds, which is not what `1h30` or `1 500ms` mean.
fn has_a_unit_for_each_number(text: &str) -> bool {
    let is_one_number = |part: &str| part.is_empty() || part.trim().parse::<f64>().is_ok();
    text.ends_with(char::is_alphabetic) && text.split(char::is_alphabetic).all(is_one_number)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::{Unit::*, *};

    #[test]
    fn an_amount_is_converted_to_the_unit_of_its_name() {
        for (name, text, expected) in [
            ("quota_bytes", "4096", 4_096),
            ("quota_bytes", "8GiB", 8 << 30),
            ("quota_bytes", "8Gi", 8 << 30),
            ("quota_bytes", "1G", 1_000_000_000),
            ("value_bytes_max", " 1.5 mib ", 3 << 19),
            ("scrub_bytes_per_second", "256 MB", 256_000_000),
            ("heartbeat_ms", "50", 50),
            ("lease_ttl_ms_min", "0.1s", 100),
            ("compaction_age_ms", "1h30m", 5_400_000),
            ("archive_days", "3", 3),
            ("archive_days", "48h", 2),
            ("archive_daily_days", "2w", 14),
        ] {
            let unit = Unit::of_name(name).expect(name);
            assert_eq!(unit.parse(text), Some(expected), "{name} = {text}");
        }
        assert_eq!(Unit::of_name("txn_operations_max"), None);
    }

    #[test]
    fn another_kind_of_unit_a_remainder_and_an_overflow_are_refused() {
        for (unit, texts) in [
            (
                Bytes,
                &["", "GiB", "-1", "-1G", "+1G", "1.5", "1,5G", "10s", "1e3", "99999999999GiB"][..],
            ),
            (Milliseconds, &["", "-1", "1.5", "500us", "1M", "1GiB", "1h30", "18446744073709552s"]),
            (Days, &["12h", "1.5", "1.5d", "1month"]),
        ] {
            for text in texts {
                assert_eq!(unit.parse(text), None, "{unit:?} {text}");
            }
        }
    }

    #[test]
    fn the_spellings_of_go_and_the_names_of_units_are_accepted() {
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
            "0.0625 days",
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
            "1month",
            "1y",
            "1,000ms",
            "1h-30m",
            "1h m",
            "inf",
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

    #[test]
    fn huge_text_is_read_or_rejected_without_a_panic() {
        assert_eq!(parse_duration(&format!("{}w", "9".repeat(100_000))), None);
        assert_eq!(parse_duration(&"18446744073709551615w".repeat(1_000)), None);
        let one = format!("{0}1.{0}s", "0".repeat(100_000));
        assert_eq!(parse_duration(&one), Some(Duration::from_secs(1)));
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
