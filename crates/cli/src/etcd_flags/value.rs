//! The values of etcd's flags, in the syntax of Go's package `flag`.

use std::time::Duration;

use mainstay_node::parse_duration;

/// The type of a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Bool,
    Number,
    Duration,
    /// A string, or a list with commas.
    Text,
    /// A flag of etcd 0.4, which takes any value after `=`, or none.
    Retired,
}

/// The value of a flag.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub(super) enum Value {
    Bool(bool),
    /// Wide enough for Go's signed and unsigned integers.
    Number(i128),
    #[display("{}ns", _0.as_nanos())]
    Duration(Duration),
    Text(String),
}

impl Kind {
    /// Whether the word after the flag is its value, if there is no `=`.
    pub(super) const fn takes_next_word(self) -> bool {
        !matches!(self, Self::Bool | Self::Retired)
    }

    /// Parses `text`. The error says what is expected.
    pub(super) fn parse(self, text: &str) -> Result<Value, &'static str> {
        match self {
            Self::Bool => match text.trim() {
                "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(Value::Bool(true)),
                "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(Value::Bool(false)),
                _ => Err("it is true or false"),
            },
            Self::Number => integer(text.trim()).map(Value::Number).ok_or("it is a whole number"),
            Self::Duration => {
                let why = "it is a duration with a unit, such as 500ms, 5s or 1h30m";
                duration(text.trim()).map(Value::Duration).ok_or(why)
            }
            Self::Text | Self::Retired => Ok(Value::Text(text.to_owned())),
        }
    }
}

/// Go takes the base from the prefix, so a leading zero means octal.
fn integer(text: &str) -> Option<i128> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let digits = digits.replace('_', "").to_ascii_lowercase();
    let prefixed = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, radix)));
    let (digits, radix) = prefixed.filter(|_| digits != "0").unwrap_or((&digits, 10));
    if digits.starts_with('+') {
        return None;
    }
    u64::from_str_radix(digits, radix).ok().map(|number| sign * i128::from(number))
}

/// A negative duration counts as zero, which stands for the default wherever etcd accepts either.
pub(super) fn duration(text: &str) -> Option<Duration> {
    match text.strip_prefix('-') {
        _ if text == "0" => Some(Duration::ZERO),
        Some(rest) => parse_duration(rest).map(|_negative| Duration::ZERO),
        None => parse_duration(text),
    }
}
