//! Writes the JSON of responses, so that a terminal can show it safely.

use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde_json::ser::{CharEscape, Formatter};

/// The JSON of a response, with a final line break, so that a shell's prompt begins on a new line.
pub(crate) fn to_bytes(value: &impl Serialize) -> Bytes {
    let mut line = compact(value);
    line.push(b'\n');
    line.into()
}

/// JSON without any line break.
pub(crate) fn compact(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    append(&mut bytes, value);
    bytes
}

/// Adds JSON without any line break to `bytes`.
pub(crate) fn append(bytes: &mut Vec<u8>, value: &impl Serialize) {
    let mut serializer = serde_json::Serializer::with_formatter(bytes, TerminalSafeFormatter);
    value.serialize(&mut serializer).expect("answers have string keys and memory takes them");
}

/// Compact JSON that can be printed: control characters are escaped, including those above ASCII,
/// which some terminals execute, and fractions have at most three digits.
struct TerminalSafeFormatter;

impl Formatter for TerminalSafeFormatter {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, number: f64) -> io::Result<()> {
        let thousandths = (number * 1_000.0).round() / 1_000.0;
        if thousandths.is_finite() {
            write!(writer, "{thousandths}")
        } else {
            self.write_null(writer)
        }
    }

    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        // DEL, or the first byte of U+0080 to U+00BF.
        if memchr::memchr2(0x7f, 0xc2, fragment.as_bytes()).is_none() {
            return writer.write_all(fragment.as_bytes());
        }
        for character in fragment.chars() {
            if character.is_control() {
                write!(writer, "\\u{:04x}", u32::from(character))?;
            } else {
                write!(writer, "{character}")?;
            }
        }
        Ok(())
    }

    fn write_char_escape<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        let byte = match escape {
            CharEscape::Quote => return writer.write_all(b"\\\""),
            CharEscape::ReverseSolidus => return writer.write_all(b"\\\\"),
            CharEscape::Solidus => return writer.write_all(b"/"),
            CharEscape::Backspace => 0x08,
            CharEscape::FormFeed => 0x0c,
            CharEscape::LineFeed => b'\n',
            CharEscape::CarriageReturn => b'\r',
            CharEscape::Tab => b'\t',
            CharEscape::AsciiControl(byte) => byte,
        };
        write!(writer, "\\u{byte:04x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_have_three_digits_and_non_finite_numbers_are_null() {
        for (number, written) in [
            (8.0, "8"),
            (8.254_6, "8.255"),
            (0.000_4, "0"),
            (300.0, "300"),
            (f64::INFINITY, "null"),
            (f64::NAN, "null"),
        ] {
            assert_eq!(to_bytes(&number), format!("{written}\n"));
        }
    }

    #[test]
    fn control_characters_are_escaped_by_their_number() {
        let text = "\"a\\b\"/\n\t\u{8}\u{1b}[1m\u{7f}\u{9b}\u{b5}ü𝄞";
        let written = r#""\"a\\b\"/\u000a\u0009\u0008\u001b[1m\u007f\u009bµü𝄞""#;
        assert_eq!(compact(&text), written.as_bytes());
    }
}
