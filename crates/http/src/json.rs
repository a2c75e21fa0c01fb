//! Parses the JSON of requests; `mainstay_api` defines what is read.

use std::fmt::{self, Write};

use serde::{Deserialize, de::DeserializeOwned};

use crate::problem::Problem;

/// The byte-order mark that some editors write at the start of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Parses the JSON of a request; an empty body is an empty object.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let body = if body.is_empty() { b"{}" } else { body };
    let parsed = serde_json::from_slice(body).map_err(|error| {
        // serde_json appends the position to its message; ours starts with it.
        let mut text = Excerpt::default();
        let _is_cut = write!(text, "{error}");
        let Excerpt(text) = text;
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

/// The start of a message, which may quote a string of any length from the request.
#[derive(Default)]
struct Excerpt(String);

impl Write for Excerpt {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        const BYTES_MAX: usize = 1_024;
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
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
