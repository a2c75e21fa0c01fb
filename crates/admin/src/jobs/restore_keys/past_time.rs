//! The time in a request to restore keys.
//!
//! Unlike on the command line, a time needs its zone, because the node does not know the caller's.

use chrono::{DateTime, SecondsFormat};
use mainstay_kv::text::quoted;
use mainstay_service::parse_duration;
use mainstay_world::whole_ms;

/// The clock of the caller may be ahead by this much.
const AHEAD_MS: u64 = 60_000;

/// Parses RFC 3339, or a duration before `now_ms`; returns milliseconds since 1970.
pub(super) fn parse(text: &str, now_ms: u64) -> Result<u64, String> {
    let time_ms = match text.trim().strip_suffix("ago") {
        Some(span) => parse_duration(span).and_then(|span| now_ms.checked_sub(whole_ms(span))),
        None => DateTime::parse_from_rfc3339(text.trim())
            .ok()
            .and_then(|time| u64::try_from(time.timestamp_millis()).ok()),
    };
    let text = quoted(text.as_bytes());
    match time_ms {
        Some(time_ms) if time_ms <= now_ms + AHEAD_MS => Ok(time_ms),
        Some(_future) => {
            Err(format!("the time {text} has not come yet: it is {} now", show(now_ms)))
        }
        None => Err(format!(
            "{text} is not a time with its zone; write 2026-12-19T17:30:00Z, \
             2026-12-19T18:30:00+01:00 or 10m ago"
        )),
    }
}

/// A time in the form that [`parse`] reads.
pub(super) fn show(wall_ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(wall_ms.cast_signed()).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    const NOW_MS: u64 = 1_797_701_400_000;

    #[test]
    fn a_time_has_a_zone_and_lies_in_the_past() {
        assert_eq!(show(NOW_MS), "2026-12-19T17:30:00.000Z");
        assert_eq!(parse("2026-12-19 18:30:00+01:00", NOW_MS), Ok(NOW_MS));
        assert_eq!(parse("1h 30m ago", NOW_MS), Ok(NOW_MS - 90 * 60_000));
        for wrong in ["2026-12-19T17:30:00", "2026-12-19", "10m", "2026-12-19T17:32:00Z", ""] {
            assert!(parse(wrong, NOW_MS).is_err(), "{wrong}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_time_is_read_back_and_no_text_gives_a_future_one(
            wall_ms in 0..NOW_MS,
            other in "[0-9]{0,20}[a-z]{0,2}( ago)?",
        ) {
            prop_assert_eq!(parse(&show(wall_ms), NOW_MS), Ok(wall_ms));
            prop_assert!(parse(&other, NOW_MS).unwrap_or(0) <= NOW_MS);
        }
    }
}
