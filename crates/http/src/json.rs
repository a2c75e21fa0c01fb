//! Reading and writing JSON; `mainstay_api` defines what is read and written.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::ser::{CharEscape, Formatter};

use crate::problem::Problem;

/// The byte-order mark that some editors write at the start of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Parses the JSON of a request; an empty body is an empty object.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let body = if body.is_empty() { b"{}" } else { body };
    let parsed = serde_json::from_slice(body).map_err(|error| {
        // serde_json appends the position to its message; ours starts with it.
        let text = error.to_string();
        let place = format!(" at line {} column {}", error.line(), error.column());
        let why = in_words(text.strip_suffix(&place).unwrap_or(&text));
        Problem::bad_request(
            "malformed_json",
            format!("the JSON is wrong at line {}, column {}: {why}", error.line(), error.column()),
        )
    })?;
    // serde also accepts a list with the values of the fields, which is never intended.
    if body.trim_ascii_start().starts_with(b"[") {
        let detail = "the JSON is wrong at line 1, column 1: a list, expected an object";
        return Err(Problem::bad_request("malformed_json", detail));
    }
    Ok(parsed)
}

/// serde's message without the names of Rust types.
fn in_words(why: &str) -> String {
    let mut words = Vec::new();
    let mut rest = why.split(' ');
    while let Some(word) = rest.next() {
        words.push(match word {
            // The next word is the name of the type.
            "struct" if words.last() == Some(&"expected") => match rest.next() {
                Some(_name) => "an object",
                None => word,
            },
            "u64" | "u32" | "u8" if words.last() == Some(&"expected") => {
                "a whole number that is not negative"
            }
            _ => word,
        });
    }
    words.join(" ")
}

/// Parses the body of a request without parameters: empty, or an empty object.
pub fn parse_nothing(body: &[u8]) -> Result<(), Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Nothing {}
    parse(body).map(|Nothing {}| ())
}

/// The JSON of an answer.
pub fn to_bytes(answer: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(256);
    append(&mut bytes, answer);
    Bytes::from(bytes)
}

/// Appends the JSON of an answer.
pub(crate) fn append(bytes: &mut Vec<u8>, answer: &impl Serialize) {
    let mut serializer = serde_json::Serializer::with_formatter(bytes, ForTerminals);
    answer.serialize(&mut serializer).expect("answers have string keys and memory takes them");
}

/// Compact JSON that can be printed: control characters are escaped, including those above ASCII,
/// which some terminals execute, and fractions have at most three digits.
struct ForTerminals;

impl Formatter for ForTerminals {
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
        // DEL, or the first byte of U+0080 to U+00BF. Looks at every byte, because the compiler
        // vectorises that, and values can be large.
        let may_have = |found, byte: &u8| found | (*byte == 0x7f) | (*byte == 0xc2);
        if !fragment.as_bytes().iter().fold(false, may_have) {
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
    use mainstay_api::{As, Base64, Decimal};

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Wanted {
        #[serde(default, with = "As::<Base64>")]
        key: Bytes,
        #[serde(default, with = "As::<Decimal>")]
        revision: u64,
    }

    #[test]
    fn numbers_come_as_strings_or_numbers_and_keys_as_base64() {
        let wanted: Wanted =
            parse(br#"{"key":"YQ==","revision":"18446744073709551615"}"#).expect("parses");
        assert_eq!(wanted, Wanted { key: "a".into(), revision: u64::MAX });
        let wanted: Wanted = parse(br#"{"revision":7}"#).expect("parses");
        assert_eq!(wanted.revision, 7);
        let wanted: Wanted = parse(b"\xef\xbb\xbf{\"key\":\"Y\\r\\nQ\"}").expect("parses");
        assert_eq!(wanted.key, "a");
        for nothing in [&b""[..], BYTE_ORDER_MARK] {
            assert!(parse::<Wanted>(nothing).is_ok());
        }
    }

    #[test]
    fn fractions_have_three_digits_and_what_is_no_number_is_null() {
        for (number, written) in [
            (8.0, "8"),
            (8.254_6, "8.255"),
            (0.000_4, "0"),
            (300.0, "300"),
            (f64::INFINITY, "null"),
            (f64::NAN, "null"),
        ] {
            assert_eq!(to_bytes(&number), written);
        }
    }

    #[test]
    fn control_characters_are_escaped_by_their_number() {
        let text = "\"a\\b\"/\n\t\u{8}\u{1b}[1m\u{7f}\u{9b}\u{b5}ü𝄞";
        let written = r#""\"a\\b\"/\u000a\u0009\u0008\u001b[1m\u007f\u009bµü𝄞""#;
        assert_eq!(to_bytes(&text), written);
    }

    #[test]
    fn mistakes_are_said_with_their_place() {
        for (body, wanted) in [
            ("{\n \"kye\": \"\"}", "line 2, column 6: unknown field `kye`"),
            (
                "{\"key\": \"a\"}",
                "line 1, column 11: invalid value: other text, expected a string of base64",
            ),
            ("{\"revision\": -1}", "line 1, column 15: "),
            ("{\"revision\": \"x\"}", "expected a whole number that is not negative"),
            ("{\"key\":", "line 1, column 7: EOF while parsing"),
            ("[] x", "line 1, column 4: trailing characters"),
            (" []", "line 1, column 1: a list, expected an object"),
            ("[\"YQ==\", 7]", "line 1, column 1: a list, expected an object"),
        ] {
            let problem = parse::<Wanted>(body.as_bytes()).expect_err(body);
            assert_eq!(problem.code(), "malformed_json");
            assert!(problem.detail().contains(wanted), "{body}: {}", problem.detail());
        }
    }
}
