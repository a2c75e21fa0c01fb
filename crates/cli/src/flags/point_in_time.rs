//! Parses points in time as people write them.
//!
//! Accepted are RFC 3339 with and without a zone, a blank instead of the `T`, times without
//! seconds, and durations such as `10m ago`. Without a zone, the machine's is meant. An ambiguous
//! text is refused with both interpretations, because the mistake that is to be undone may lie
//! between them.

use jiff::{
    Timestamp,
    civil::DateTime,
    fmt::temporal::Pieces,
    tz::{AmbiguousOffset, Offset, TimeZone},
};

/// A clock of another machine may be ahead by this much.
const AHEAD_MS: i64 = 60_000;

const FORMS: &str = "write 2026-12-19T17:30:00Z, the same without the Z for the time of this \
                     machine, or 10m ago";

/// Parses a point in time; returns milliseconds since 1970.
pub(crate) fn parse_point_in_time(text: &str) -> Result<u64, String> {
    // A machine that has no zone, such as a minimal container, runs in UTC.
    let is_named = std::env::var_os("TZ").is_some();
    let zone = TimeZone::try_system().ok().or((!is_named).then_some(TimeZone::UTC));
    parse(text, Timestamp::now(), zone.as_ref())
}

/// The same at the time `now`, for a machine whose zone is `local`; `None` if that is unknown.
fn parse(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<u64, String> {
    let now_ms = now.as_millisecond();
    let text = text.trim();
    let unknown = || format!("'{text}' is not a point in time; {FORMS}");
    let time_ms = match text.strip_suffix("ago") {
        Some(span) => now_ms.checked_sub(span_ms(span).ok_or_else(unknown)?).ok_or_else(unknown)?,
        None => instant(text, local)?.ok_or_else(unknown)?.as_millisecond(),
    };
    if time_ms > now_ms.saturating_add(AHEAD_MS) {
        return Err(format!(
            "'{text}' has not come yet: it is {now:.0} now; check the clock of this machine, too"
        ));
    }
    u64::try_from(time_ms).map_err(|_before_1970| unknown())
}

/// A duration of one or more parts, such as `1h 30m`, in milliseconds.
fn span_ms(text: &str) -> Option<i64> {
    let span = mainstay_node::parse_duration(text)?;
    i64::try_from(span.as_millis()).ok().filter(|ms| *ms > 0)
}

/// Parses a date with a time; `None` if it is something else.
fn instant(text: &str, local: Option<&TimeZone>) -> Result<Option<Timestamp>, String> {
    let pieces = Pieces::parse(text).ok().filter(|it| it.time_zone_annotation().is_none());
    let Some(pieces) = pieces else { return Ok(None) };
    let date = pieces.date();
    let Some(time) = pieces.time() else {
        let next = date.tomorrow().unwrap_or(date);
        return Err(format!(
            "'{text}' can be the beginning or the end of that day: write {date}T00:00:00 or \
             {next}T00:00:00"
        ));
    };
    // ISO 8601 reads `17-15` as 17:00 in the zone -15:00.
    if !text.contains(':') {
        return Ok(None);
    }
    let time = date.to_datetime(time);
    let offset = pieces.to_numeric_offset().map_or_else(|| local_offset(text, time, local), Ok)?;
    Ok(offset.to_timestamp(time).ok())
}

/// The offset that the zone `local` had at `time`, which was written as `text`.
fn local_offset(text: &str, time: DateTime, local: Option<&TimeZone>) -> Result<Offset, String> {
    let advice = format!("give the time with its zone, such as {time}Z");
    let local = local.ok_or_else(|| {
        format!("'{text}' has no zone, and this machine does not know the one in TZ: {advice}")
    })?;
    let shown = |offset| Pieces::from(time).with_offset::<Offset>(offset);
    match local.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => Ok(offset),
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "'{text}' came twice, because clocks were turned back: write {} or {}",
            shown(before),
            shown(after)
        )),
        AmbiguousOffset::Gap { .. } => {
            Err(format!("'{text}' never came, because clocks were turned forward: {advice}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::output::format::{show_time, show_write_time};

    /// 2026-12-19T17:30:00Z
    const NOW_MS: i64 = 1_797_701_400_000;

    fn now() -> Timestamp {
        Timestamp::from_millisecond(NOW_MS).expect("a time")
    }

    /// Reads a time in Central Europe, where 02:00 to 03:00 comes twice at the end of summer time,
    /// and never on the day in March when it begins.
    fn read(text: &str) -> Result<u64, String> {
        parse(text, now(), Some(&TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone")))
    }

    #[test]
    fn in_an_unknown_zone_only_a_time_with_its_zone_is_read() {
        let error = parse("2026-12-19 17:30", now(), None).expect_err("has no zone");
        assert!(error.contains("TZ") && error.contains("2026-12-19T17:30:00Z"), "{error}");
        assert_eq!(parse("2026-12-19T17:30Z", now(), None), Ok(NOW_MS.unsigned_abs()));
    }

    #[test]
    fn times_are_accepted_in_common_notations() {
        let now = NOW_MS.unsigned_abs();
        for (text, ago_ms) in [
            ("2026-12-19T17:30:00Z", 0),
            ("2026-12-19T18:30+01:00", 0),
            ("2026-12-19t18:30:00+01:00", 0),
            ("2026-12-19T12:00:00-0530", 0),
            ("2026-12-19T18:30:00", 0),
            ("2026-12-19 18:30", 0),
            (" 2026-12-19 17:29:59.750Z", 250),
            ("10m ago", 600_000),
            ("1h 30m ago", 5_400_000),
            ("2d ago", 172_800_000),
            ("1.5h ago", 5_400_000),
            ("10 min ago", 600_000),
            ("2 days 1 hour ago", 176_400_000),
        ] {
            assert_eq!(read(text), Ok(now - ago_ms), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_time_is_refused_with_both_interpretations() {
        let twice = read("2026-10-25 02:30").expect_err("came twice");
        assert!(
            twice.contains("2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"),
            "{twice}"
        );
        let day = read("2026-12-18").expect_err("a whole day");
        assert!(day.contains("2026-12-18T00:00:00 or 2026-12-19T00:00:00"), "{day}");
        let never = read("2026-03-29 02:30").expect_err("never came");
        assert!(never.contains("never came"), "{never}");
        assert!(read("2026-10-25T02:30:00+01:00").is_ok(), "with its zone it is one time");
    }

    #[test]
    fn future_and_malformed_times_are_refused_with_a_hint() {
        let future = read("2026-12-19T17:32:00Z").expect_err("has not come");
        assert!(future.contains("it is 2026-12-19T17:30:00Z now"), "{future}");
        for text in [
            "",
            "ago",
            "0s ago",
            "10 ago",
            "10x ago",
            "yesterday",
            "17:30",
            "19.12.2026 17:30",
            "2026-13-01T00:00:00Z",
            "2026-12-19T25:00:00Z",
            "2026-12-19T17:30:00+1",
            "1960-01-01T00:00:00Z",
            "99999999999999999999d ago",
            "2026-12-19Tü",
            "2026-12-18 17-15",
            "2026-12-18 17:30 EST",
            "2026-12-18T17:30[Asia/Tokyo]",
        ] {
            let refusal = read(text).expect_err(text);
            assert!(refusal.contains("10m ago"), "{text}: {refusal}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_printed_time_is_read_back_in_a_zone_other_than_utc(ms in 0..NOW_MS.unsigned_abs()) {
            prop_assert_eq!(read(&show_write_time(ms)), Ok(ms));
            prop_assert_eq!(read(&show_time(ms)), Ok(ms - ms % 1_000));
        }

        #[test]
        fn no_text_panics_or_gives_a_future_time(
            text in "[-+]?[0-9]{4,6}-[01][0-9]-[0-3][0-9][T ][0-9:.]{0,14}(Z|[-+][0-9:]{0,6})?|\\PC{0,30}",
        ) {
            prop_assert!(read(&text).unwrap_or(0) <= (NOW_MS + AHEAD_MS).unsigned_abs());
        }
    }
}
