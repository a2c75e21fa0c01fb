//! Parses the JSON of requests; `mainstay_api` defines what is read.

use std::fmt::{self, Write};

use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_world::{TextDecodeError, decode_text};
use serde::de::DeserializeOwned;

/// Parses the JSON of a request; an empty body is an empty object.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let text = decode_text(body).map_err(|TextDecodeError { line, encoding }| {
        let detail = format!("the JSON is wrong at line {line}: it is not {encoding}");
        Problem::bad_request(ErrorCode::MalformedJson, detail)
    })?;
    let body = if text.is_empty() { "{}" } else { &text };
    let parsed = serde_json::from_str(body);
    // serde also accepts a list with the values of the fields, which is never intended.
    let is_json = parsed.as_ref().err().is_none_or(serde_json::Error::is_data);
    if is_json && body.trim_ascii_start().starts_with('[') {
        let detail = "the JSON is wrong at line 1, column 1: a list, expected an object";
        return Err(Problem::bad_request(ErrorCode::MalformedJson, detail));
    }
    parsed.map_err(|error| malformed::<T>(error, body))
}

/// The problem for an error in `body`, with its position and field.
fn malformed<T: DeserializeOwned>(error: serde_json::Error, body: &str) -> Problem {
    // serde_json appends the position to its message; ours starts with it.
    let (line, column, text) = (error.line(), error.column(), ErrorExcerpt::of(error));
    let why =
        in_words(text.strip_suffix(&format!(" at line {line} column {column}")).unwrap_or(&text));
    let mut detail = format!("the JSON is wrong at line {line}, column {column}: {why}");
    // Tracking the field allocates, so only a body that is wrong pays for it.
    let again = &mut serde_json::Deserializer::from_str(body);
    if let Err(error) = serde_path_to_error::deserialize::<_, T>(again)
        && error.inner().is_data()
        && error.path().iter().len() > 0
    {
        // A field whose name was read as an enum is a question mark.
        detail += &format!(" (at {})", ErrorExcerpt::of(error.path()).replace(".?", ""));
    }
    Problem::bad_request(ErrorCode::MalformedJson, detail)
}

/// The start of a message, which may quote a string of any length from the request.
#[derive(Default)]
struct ErrorExcerpt(String);

impl ErrorExcerpt {
    fn of(message: impl fmt::Display) -> String {
        let mut excerpt = Self::default();
        let _is_cut = write!(excerpt, "{message}");
        excerpt.0
    }
}

impl Write for ErrorExcerpt {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        const BYTES_MAX: usize = 512;
        let len = text.floor_char_boundary(BYTES_MAX.saturating_sub(self.0.len()));
        self.0.push_str(&text[..len]);
        if len < text.len() {
            self.0.push_str("...");
            return Err(fmt::Error);
        }
        Ok(())
    }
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
            "usize" | "u64" | "u32" | "u8" if words.last() == Some(&"expected") => {
                "a whole number that is not negative"
            }
            _ => word,
        });
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_api::{As, Base64, Decimal};
    use serde::Deserialize;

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
        for nothing in [&b""[..], b"\xef\xbb\xbf"] {
            assert!(parse::<Wanted>(nothing).is_ok());
        }
    }

    #[test]
    fn a_body_is_utf_8_or_utf_16_with_a_byte_order_mark() {
        let units = "\u{feff}{\"revision\":7}\r\n".encode_utf16();
        let body: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
        assert_eq!(parse::<Wanted>(&body).expect("parses").revision, 7);
        let problem = parse::<Wanted>(b"{\n\"key\":\"\xfc\"}").expect_err("is Latin-1");
        assert_eq!(problem.detail(), "the JSON is wrong at line 2: it is not UTF-8");
    }

    #[test]
    fn an_error_quotes_only_the_start_of_a_long_string() {
        let body = format!(r#"{{"{}":1}}"#, "ä ".repeat(100_000));
        let problem = parse::<Wanted>(body.as_bytes()).expect_err("has an unknown field");
        assert!(problem.detail().contains("unknown field `ä ä"), "{}", problem.detail());
        assert!(problem.detail().len() < 1_200);
    }

    #[test]
    fn errors_are_reported_with_their_position() {
        for (body, wanted) in [
            ("{\n \"kye\": \"\"}", "line 2, column 6: unknown field `kye`"),
            (
                "{\"key\": \"a\"}",
                "line 1, column 11: invalid value: other text, expected a string of base64",
            ),
            ("{\"revision\": -1}", "line 1, column 15: "),
            ("{\"revision\": \"x\"}", "with or without quotes (at revision)"),
            ("{\"key\":", "line 1, column 7: EOF while parsing"),
            ("[] x", "line 1, column 4: trailing characters"),
            (" []", "line 1, column 1: a list, expected an object"),
            ("[\"YQ==\", 7]", "line 1, column 1: a list, expected an object"),
        ] {
            let problem = parse::<Wanted>(body.as_bytes()).expect_err(body);
            assert_eq!(problem.code(), ErrorCode::MalformedJson);
            assert!(problem.detail().contains(wanted), "{body}: {}", problem.detail());
        }
    }
}
