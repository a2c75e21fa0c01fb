//! Formats bytes, counts, durations and times for people, and parses durations.

use std::{fmt::Write as _, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use jiff::Timestamp;

/// The encoding for printed keys and values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// As text; characters that are not printable are escaped.
    #[default]
    Text,
    /// As hexadecimal digits.
    Hex,
    /// As standard base64.
    Base64,
}

impl Encoding {
    pub(crate) fn show(self, bytes: &[u8]) -> String {
        match self {
            Self::Text => escaped(bytes),
            Self::Hex => format!("{:x}", Bytes::copy_from_slice(bytes)),
            Self::Base64 => STANDARD.encode(bytes),
        }
    }
}

/// Text on one line. Backslashes and characters that are not printable are escaped, so that
/// different bytes always look different and cannot control the terminal.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    escape(bytes, &[('\\', "\\\\"), ('\n', "\\n"), ('\t', "\\t")])
}

/// Text for a terminal: line breaks and tabs are kept, and other characters that are not printable
/// are escaped. The result is ambiguous, since backslashes are not escaped.
pub(crate) fn legible(bytes: &[u8]) -> String {
    escape(bytes, &[('\n', "\n"), ('\t', "\t")])
}

/// Like [`legible`], but on one line.
pub(crate) fn legible_line(text: &str) -> String {
    escape(text.as_bytes(), &[('\n', "\\n"), ('\t', "\\t")])
}

/// The same JSON document, with JSON's escapes for all characters that are not printable.
pub(crate) fn legible_json(document: &str) -> String {
    let mut text = String::with_capacity(document.len());
    for character in document.chars() {
        if is_visible(character, ' ') {
            text.push(character);
        } else {
            for unit in character.encode_utf16(&mut [0; 2]) {
                write!(text, "\\u{unit:04x}").expect("a string takes all that is written");
            }
        }
    }
    text
}

/// Escapes characters that are not printable, except those that have one of the `replacements`.
fn escape(bytes: &[u8], replacements: &[(char, &str)]) -> String {
    let mut text = String::with_capacity(bytes.len());
    let mut before = ' ';
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match replacements.iter().find(|(replaced, _form)| *replaced == character) {
                Some((_replaced, form)) => text.push_str(form),
                None if is_visible(character, before) => text.push(character),
                None if character == '\r' => text.push_str("\\r"),
                None => push_bytes(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
            before = character;
        }
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

/// Whether `character` is visible when it follows `before`: neither a control character nor one
/// that Unicode defines as invisible (`Default_Ignorable_Code_Point`, line and paragraph
/// separators).
fn is_visible(character: char, before: char) -> bool {
    match character {
        ' '..='~' => true,
        // Joiners and variation selectors affect how the preceding character of other scripts and
        // emoji looks.
        '\u{200c}' | '\u{200d}' | '\u{fe0e}' | '\u{fe0f}' => {
            before > '\u{2ff}' && is_visible(before, ' ')
        }
        '\u{ad}'
        | '\u{34f}'
        | '\u{61c}'
        | '\u{115f}'..='\u{1160}'
        | '\u{17b4}'..='\u{17b5}'
        | '\u{180b}'..='\u{180f}'
        | '\u{200b}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{3164}'
        | '\u{fe00}'..='\u{fe0f}'
        | '\u{feff}'
        | '\u{ffa0}'
        | '\u{fff0}'..='\u{fffb}'
        | '\u{1bca0}'..='\u{1bca3}'
        | '\u{1d173}'..='\u{1d17a}'
        | '\u{e0000}'..='\u{e0fff}' => false,
        other => !other.is_control(),
    }
}

fn push_bytes(text: &mut String, bytes: &[u8]) {
    // Without `write!`, which would take most of the time to print binary values.
    let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
    for byte in bytes {
        text.extend(['\\', 'x', digit(byte >> 4), digit(byte & 0xf)]);
    }
}

/// Parses `500ms`, `10s` or `1h30m`; a number without a unit is in seconds.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let unit = if text.parse::<u64>().is_ok() { "s" } else { "" };
    mainstay_node::parse_duration(&format!("{text}{unit}"))
        .ok_or_else(|| format!("'{text}' is not a duration; write 500ms, 10s, 2m or 1h30m"))
}

/// Formats a duration in the largest unit that divides it.
pub(crate) fn show_ms(ms: u64) -> String {
    match ms {
        0 => "0s".to_owned(),
        _ if ms.is_multiple_of(3_600_000) => format!("{}h", ms / 3_600_000),
        _ if ms.is_multiple_of(60_000) => format!("{}m", ms / 60_000),
        _ if ms.is_multiple_of(1_000) => format!("{}s", ms / 1_000),
        _ => format!("{ms}ms"),
    }
}

/// Formats a time in milliseconds since 1970 as `2026-11-21T12:03:44Z`.
pub(crate) fn show_time(ms: u64) -> String {
    rfc3339(ms, 0)
}

/// Formats the time of a write as `2026-11-21T12:03:44.250Z`. Without its milliseconds, the time
/// would name a point before that write when it is given to `--time`.
pub(crate) fn show_write_time(ms: u64) -> String {
    rfc3339(ms, 3)
}

fn rfc3339(ms: u64, decimals: usize) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| format!("{ms} ms"), |time| format!("{time:.decimals$}"))
}

/// A number with words whose plural is not formed with an `s`.
pub(crate) fn count_irregular(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn bytes_are_shown_on_one_line_and_unambiguously() {
        for (bytes, shown) in [
            (&b"config/a"[..], "config/a"),
            ("grün".as_bytes(), "grün"),
            (b"a\nb\tc\\", "a\\nb\\tc\\\\"),
            (b"\x1b[31m", "\\x1b[31m"),
            ("\u{85}".as_bytes(), "\\xc2\\x85"),
            ("a\u{200b}b".as_bytes(), "a\\xe2\\x80\\x8bb"),
            ("\u{202e}txt.exe".as_bytes(), "\\xe2\\x80\\xaetxt.exe"),
            ("a\u{200d}".as_bytes(), "a\\xe2\\x80\\x8d"),
            ("👩\u{200d}🚀 ❤\u{fe0f}".as_bytes(), "👩\u{200d}🚀 ❤\u{fe0f}"),
            (b"\xff\x00k", "\\xff\\x00k"),
        ] {
            assert_eq!(Encoding::Text.show(bytes), shown);
        }
        assert_eq!(Encoding::Hex.show(b"\x00\xffk"), "00ff6b");
        assert_eq!(Encoding::Base64.show(b"a"), "YQ==");
    }

    #[test]
    fn a_value_on_a_terminal_keeps_its_lines_and_has_control_characters_escaped() {
        let value = b"a: \\d\n\tb\r\n\x1b]0;title\x07\xff";
        assert_eq!(legible(value), "a: \\d\n\tb\\r\n\\x1b]0;title\\x07\\xff");
        assert_eq!(legible_json("\"ä\u{9b}\u{e0001}\""), r#""ä\u009b\udb40\udc01""#);
        assert_eq!(legible_line("n1\n\x1b[2J"), "n1\\n\\x1b[2J");
    }

    /// The inverse of `escaped`.
    fn unescaped(text: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut rest = text;
        while let Some(character) = rest.chars().next() {
            let after = &rest[character.len_utf8()..];
            let (byte, taken) = match (character, after.chars().next()) {
                ('\\', Some('n')) => (b'\n', 1),
                ('\\', Some('r')) => (b'\r', 1),
                ('\\', Some('t')) => (b'\t', 1),
                ('\\', Some('x')) => (u8::from_str_radix(&after[1..3], 16).expect("a byte"), 3),
                ('\\', _) => (b'\\', 1),
                _ => {
                    bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    rest = after;
                    continue;
                }
            };
            bytes.push(byte);
            rest = &after[taken..];
        }
        bytes
    }

    proptest! {
        #[test]
        fn escaped_text_is_one_line_that_stands_for_its_bytes(
            bytes in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..20),
                any::<String>().prop_map(String::into_bytes),
                "[\\\\nx0a\n\r\u{1b}\u{200b}\u{202e}\u{200d}é]{0,12}".prop_map(String::into_bytes),
            ],
        ) {
            let shown = escaped(&bytes);
            prop_assert!(!shown.contains(char::is_control));
            prop_assert_eq!(unescaped(&shown), bytes);
        }
    }

    #[test]
    fn durations_are_read_and_shown() {
        for (text, ms) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("60", 60_000),
            (" 2m ", 120_000),
            ("1h30m", 5_400_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "s", "-1s", "1h30", "99999999999999999999s", "9999999999999999999h"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
        let shown = [500, 10_000, 120_000, 7_200_000, 61_000, 0].map(show_ms);
        assert_eq!(shown, ["500ms", "10s", "2m", "2h", "61s", "0s"]);
    }

    #[test]
    fn times_are_shown_as_dates() {
        for (seconds, shown) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_399, "2000-02-28T23:59:59Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_700_000_000, "2023-11-14T22:13:20Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (1_798_761_599, "2026-12-31T23:59:59Z"),
        ] {
            assert_eq!(show_time(seconds * 1_000 + 999), shown);
        }
    }
}
