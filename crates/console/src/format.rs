//! Numbers, times and bytes as text for people.

use std::fmt::Write as _;

use chrono::{DateTime, SecondsFormat};
pub(super) use mainstay_client::diagnosis::text::{age, duration, seconds};

/// The time since `at_ms`, in whole seconds at least.
pub(super) fn since(now_ms: u64, at_ms: u64) -> String {
    age(now_ms.saturating_sub(at_ms))
}

/// Milliseconds since 1970 in RFC 3339, to the second.
pub(super) fn rfc3339(at_ms: u64) -> String {
    // The format ends with the year 9999; a later time means a wrong clock.
    const LAST_MS: u64 = 253_402_300_799_000;
    let time = DateTime::from_timestamp_millis(at_ms.min(LAST_MS).cast_signed());
    time.unwrap_or_default().to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// A size in binary units.
pub(super) fn size(bytes: u64) -> String {
    let mut units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter();
    match units.find(|(shift, _unit)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{} {unit}", short(bytes as f64 / 2_f64.powi(shift))),
        None => counted(bytes, "byte"),
    }
}

/// A count with separators between the thousands.
pub(super) fn number(count: u64) -> String {
    match count {
        0..1_000 => count.to_string(),
        _ => format!("{},{:03}", number(count / 1_000), count % 1_000),
    }
}

/// A count with its noun, whose plural ends in `s`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

/// A measurement with two or three digits, as far as they matter.
pub(super) fn short(value: f64) -> String {
    match value {
        ..0.005 => "0".to_owned(),
        10_000.0.. => format!("{:.0}k", value / 1_000.0),
        10.0.. => format!("{value:.0}"),
        1.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// A clause as a sentence. The first word stays as it is, because it may be a name.
pub(super) fn sentence(clause: &str) -> String {
    format!("{}.", clause.trim_end_matches('.'))
}

/// A word of the API, such as `taking_over`, as the beginning of a label.
pub(super) fn label(word: &str) -> String {
    let mut label = word.replace('_', " ");
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    label
}

/// Any bytes in one line of about `bytes_max` bytes at most; what is not text is written as `\xNN`.
pub(super) fn legible(bytes: &[u8], bytes_max: usize) -> String {
    let mut text = String::new();
    // No character is longer than four bytes, so one that is cut here is not shown.
    for chunk in bytes[..bytes.len().min(bytes_max + 4)].utf8_chunks() {
        for character in chunk.valid().chars() {
            match character.is_control() {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            write!(text, "\\x{byte:02x}").expect("a string takes all that is written");
        }
    }
    match clip(&text, bytes_max) {
        shown if shown.len() < text.len() => format!("{shown}…"),
        _ => text,
    }
}

/// The beginning of `text` that has at most `bytes_max` bytes once it is escaped for HTML.
pub(super) fn clip(text: &str, bytes_max: usize) -> &str {
    let mut bytes = 0;
    let end = text.char_indices().find(|(_at, character)| {
        bytes += if "\"&<>".contains(*character) { "&quot;".len() } else { character.len_utf8() };
        bytes > bytes_max
    });
    end.map_or(text, |(at, _character)| &text[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_sizes_are_shown_in_readable_units() {
        assert_eq!([9, 5_000].map(|now_ms| since(now_ms, 10)), ["1 s", "4 s"]);
        let sizes = [1, 1_200, 2 << 20, 12 << 30].map(size);
        assert_eq!(sizes, ["1 byte", "1.2 KiB", "2.0 MiB", "12 GiB"]);
        assert_eq!([0.0, 0.25, 2.26, 37.4, 52_300.0].map(short), ["0", "0.25", "2.3", "37", "52k"]);
        assert_eq!(rfc3339(u64::MAX), "9999-12-31T23:59:59Z");
    }

    #[test]
    fn bytes_that_are_no_text_are_escaped_and_long_ones_are_cut() {
        assert_eq!(legible(b"a\n\xff\xc3\xa4", 20), "a\\n\\xff\u{e4}");
        assert_eq!(legible("äääää".as_bytes(), 5), "ää…");
        assert_eq!(clip("<<<<", 12), "<<");
    }
}
