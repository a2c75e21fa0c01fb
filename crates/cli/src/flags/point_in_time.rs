//! Parses points in time as people write them.
//!
//! Accepted are RFC 3339 with and without a zone, a blank instead of the `T`, times without
//! seconds, and durations such as `10m ago`. Without a zone, the machine's is meant. An ambiguous
//! text is refused with both interpretations, because the mistake that is to be undone may lie
//! between them.

use chrono::{
    DateTime, Days, FixedOffset, Local, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime,
    SecondsFormat, TimeZone as _, Utc,
};

/// A clock of another machine may be ahead by this much.
const AHEAD_MS: i64 = 60_000;

const FORMS: &str = "write 2026-12-19T17:30:00Z, the same without the Z for the time of this \
                     machine, or 10m ago";

/// Parses a point in time; returns milliseconds since 1970.
pub(crate) fn parse_point_in_time(text: &str) -> Result<u64, String> {
    let local =
        |time: NaiveDateTime| Local.from_local_datetime(&time).map(|time| time.fixed_offset());
    parse(text, Utc::now().timestamp_millis(), local)
}

/// The same at the time `now_ms`, for a machine whose zone is `local`.
fn parse(
    text: &str,
    now_ms: i64,
    local: impl Fn(NaiveDateTime) -> MappedLocalTime<DateTime<FixedOffset>>,
) -> Result<u64, String> {
    let text = text.trim();
    let unknown = || format!("'{text}' is not a point in time; {FORMS}");
    let time_ms = match text.strip_suffix("ago") {
        Some(span) => now_ms.checked_sub(span_ms(span).ok_or_else(unknown)?).ok_or_else(unknown)?,
        None => instant(text, local)?.ok_or_else(unknown)?.timestamp_millis(),
    };
    if time_ms > now_ms.saturating_add(AHEAD_MS) {
        let now = DateTime::from_timestamp_millis(now_ms).unwrap_or_default();
        return Err(format!(
            "'{text}' has not come yet: it is {} now; check the clock of this machine, too",
            now.to_rfc3339_opts(SecondsFormat::Secs, true)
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
fn instant(
    text: &str,
    local: impl Fn(NaiveDateTime) -> MappedLocalTime<DateTime<FixedOffset>>,
) -> Result<Option<DateTime<FixedOffset>>, String> {
    let (date, rest) = match text.find(['T', 't', ' ']) {
        Some(at) => (&text[..at], text[at + 1..].trim()),
        None => (text, ""),
    };
    let Ok(date) = NaiveDate::parse_from_str(date, "%Y-%m-%d") else { return Ok(None) };
    if rest.is_empty() {
        let next = date.checked_add_days(Days::new(1)).unwrap_or(date);
        return Err(format!(
            "'{text}' can be the beginning or the end of that day: write {date}T00:00:00 or \
             {next}T00:00:00"
        ));
    }
    let Some((time, offset)) = split_zone(rest) else { return Ok(None) };
    let time = ["%H:%M:%S%.f", "%H:%M"]
        .into_iter()
        .find_map(|form| NaiveTime::parse_from_str(time.trim_end(), form).ok());
    let Some(time) = time else { return Ok(None) };
    let time = date.and_time(time);
    let found = match offset {
        Some(offset) => offset.from_local_datetime(&time),
        None => local(time),
    };
    let shown = |time: DateTime<FixedOffset>| time.to_rfc3339_opts(SecondsFormat::AutoSi, true);
    match found {
        MappedLocalTime::Single(time) => Ok(Some(time)),
        MappedLocalTime::Ambiguous(first, second) => Err(format!(
            "'{text}' came twice, because clocks were turned back: write {} or {}",
            shown(first),
            shown(second)
        )),
        MappedLocalTime::None => Err(format!(
            "'{text}' never came, because clocks were turned forward: give the time with its zone, \
             such as {time}Z"
        )),
    }
}

/// Splits the zone off a time; `None` if the zone is malformed.
fn split_zone(text: &str) -> Option<(&str, Option<FixedOffset>)> {
    let utc = FixedOffset::east_opt(0)?;
    for name in ["Z", "z", "UTC"] {
        if let Some(time) = text.strip_suffix(name) {
            return Some((time, Some(utc)));
        }
    }
    let Some(at) = text.find(['+', '-']) else { return Some((text, None)) };
    let (time, zone) = text.split_at(at);
    let digits: String = zone[1..].chars().filter(|character| *character != ':').collect();
    let is_sound = digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let (hours, minutes) = if is_sound { digits.split_at(2) } else { return None };
    let seconds = (hours.parse::<i32>().ok()? * 60 + minutes.parse::<i32>().ok()?) * 60;
    let offset = if zone.starts_with('-') { -seconds } else { seconds };
    Some((time, Some(FixedOffset::east_opt(offset)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-19T17:30:00Z
    const NOW_MS: i64 = 1_797_701_400_000;

    /// Central Europe at the end of summer time: 02:00 to 03:00 comes twice on that day, and never
    /// on the day in March when it begins.
    fn zone(time: NaiveDateTime) -> MappedLocalTime<DateTime<FixedOffset>> {
        let at = |hours: i32| {
            let offset = FixedOffset::east_opt(hours * 3_600).expect("a zone");
            offset.from_local_datetime(&time).single().expect("one time")
        };
        let is_within = |day: &str| time.to_string().starts_with(&format!("{day} 02:"));
        if is_within("2026-10-25") {
            MappedLocalTime::Ambiguous(at(2), at(1))
        } else if is_within("2026-03-29") {
            MappedLocalTime::None
        } else {
            MappedLocalTime::Single(at(1))
        }
    }

    fn read(text: &str) -> Result<u64, String> {
        parse(text, NOW_MS, zone)
    }

    #[test]
    fn times_are_accepted_in_common_notations() {
        let now = NOW_MS.unsigned_abs();
        for (text, ago_ms) in [
            ("2026-12-19T17:30:00Z", 0),
            ("2026-12-19 17:30:00.000 UTC", 0),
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
        ] {
            let refusal = read(text).expect_err(text);
            assert!(refusal.contains("10m ago"), "{text}: {refusal}");
        }
    }
}
