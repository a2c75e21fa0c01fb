//! The configuration file: TOML with one key for each option.
//!
//! It is read from the parser's tree instead of with `serde`, so that every error names the file,
//! the line, the key and the expected type.

use std::{io, path::Path};

use mainstay_client::decode_text;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{ConfigError, Options, protection};

/// The type of an option in the file.
enum Kind {
    Text,
    Number,
    List,
    Switch,
    Percent,
    Settings,
}

impl Kind {
    fn of(name: &str) -> Self {
        match name {
            "quota_bytes"
            | "join_timeout_ms"
            | "health_check_interval_ms"
            | "archive_interval_ms"
            | "permit_ttl_ms"
            | "latency_budget_ms"
            | "breaker_failures"
            | "breaker_open_ms"
            | "watch_progress_interval_ms"
            | "archive_days"
            | "archive_daily_days"
            | "archive_log_bytes" => Self::Number,
            "advertise_client_urls"
            | "bootstrap"
            | "witness"
            | "allowed_hosts"
            | "peer_cert_allowed_cn"
            | "peer_cert_allowed_hostname"
            | "webhook_urls" => Self::List,
            "client_cert_auth" | "peer_client_cert_auth" => Self::Switch,
            "availability_objective" | "latency_objective" | "trace_percent" => Self::Percent,
            "protection" => Self::Settings,
            _ => Self::Text,
        }
    }

    const fn wanted(&self) -> &'static str {
        match self {
            Self::Text => "a string",
            Self::Number => "a whole number that is not negative",
            Self::List => "a list of strings",
            Self::Percent => "a percentage from 0 to 100 with at most four decimals",
            Self::Settings => "a table of strings and whole numbers",
            Self::Switch => "true, false or \"optional\"",
        }
    }
}

impl Options {
    /// Reads the configuration file at `path`.
    ///
    /// # Errors
    /// [`ConfigError`]: the file is unreadable or not TOML, or has an unknown key, a value of the
    /// wrong type, or an unknown choice.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let unreadable = |source| ConfigError::Unreadable { path: path.to_path_buf(), source };
        let bytes = std::fs::read(path).map_err(unreadable)?;
        let text = decode_text(&bytes).map_err(|error| unreadable(io::Error::other(error)))?;
        Self::from_toml(&text, path)
    }

    /// Parses the text of a configuration file. `path` is used in error messages.
    ///
    /// # Errors
    /// As [`Options::from_file`].
    pub fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let table = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(text.len(), |span| span.start);
            let (line, column) = line_and_column(text, at);
            let message = error.message().trim_end_matches('.').to_owned();
            ConfigError::Syntax { path: path.to_path_buf(), line, column, message }
        })?;
        let mut options = Self::default();
        for (key, value) in table.get_ref() {
            let line = line_and_column(text, key.span().start).0;
            let Some(name) = Self::NAMES.iter().copied().find(|name| *name == key.get_ref()) else {
                let key = key.get_ref().to_string();
                let suggestion = nearest(&key);
                return Err(ConfigError::UnknownKey {
                    path: path.to_path_buf(),
                    line,
                    key,
                    suggestion,
                });
            };
            let wrong = |wanted, found| ConfigError::WrongType {
                path: path.to_path_buf(),
                line: line_and_column(text, value.span().start).0,
                key: name,
                wanted,
                found,
            };
            options.set_value(name, value).map_err(|(wanted, found)| wrong(wanted, found))?;
        }
        Ok(options)
    }

    /// Sets the option `name`. The error contains the expected and the actual type.
    fn set_value(
        &mut self,
        name: &str,
        value: &Spanned<DeValue<'_>>,
    ) -> Result<(), (&'static str, String)> {
        let kind = Kind::of(name);
        let wrong = |found: &DeValue<'_>| (kind.wanted(), describe(found));
        let text = match (&kind, value.get_ref()) {
            (Kind::Text | Kind::Switch | Kind::Percent, DeValue::String(text)) => text.to_string(),
            (Kind::Switch, DeValue::Boolean(switch)) => switch.to_string(),
            (Kind::Percent, DeValue::Float(number)) => number.as_str().to_owned(),
            (Kind::Settings, table @ DeValue::Table(_)) => {
                self.protection = Some(protection::flatten("", table).map_err(wrong)?);
                return Ok(());
            }
            (Kind::Number | Kind::Percent, DeValue::Integer(number)) => {
                let digits = number.as_str();
                u64::from_str_radix(digits, number.radix())
                    .map_err(|_error| (kind.wanted(), digits.to_owned()))?
                    .to_string()
            }
            (Kind::List | Kind::Settings, DeValue::Array(parts)) => {
                let parts = parts.iter().map(|part| match part.get_ref() {
                    DeValue::String(text) => Ok(text.as_ref()),
                    other => Err(wrong(other)),
                });
                parts.collect::<Result<Vec<_>, _>>()?.join(",")
            }
            // A list with one element may be written as a string, as in a flag.
            (Kind::List | Kind::Settings, DeValue::String(text)) => text.to_string(),
            (_, other) => return Err(wrong(other)),
        };
        let choices = match name {
            "profile" => "\"lan\" or \"wan\"",
            "log_format" => "\"text\" or \"json\"",
            "metrics_access" => "\"all\" or \"users\"",
            "audit_detail" => "\"administration\" or \"writes\"",
            "tls_mode" | "peer_tls_mode" => "\"off\", \"allow\" or \"require\"",
            "breaker_failures" => "a number of calls below 2^32",
            _ if matches!(kind, Kind::Switch | Kind::Percent) => kind.wanted(),
            _ => "\"current_thread\" or \"multi_thread\"",
        };
        self.set_text(name, &text).map_err(|_why| (choices, format!("{text:?}")))
    }
}

fn describe(value: &DeValue<'_>) -> String {
    let article = match value {
        DeValue::Integer(_) | DeValue::Array(_) => "an",
        _ => "a",
    };
    format!("{article} {}", value.type_str())
}

/// The line and column of the byte offset `at`, both from 1.
fn line_and_column(text: &str, at: usize) -> (usize, usize) {
    let mut end = at.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    let before = &text[..end];
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    (line, column)
}

/// The option whose name is within two edits of `key`. Dashes count as underscores.
fn nearest(key: &str) -> Option<&'static str> {
    let key = key.replace('-', "_").to_ascii_lowercase();
    Options::NAMES
        .iter()
        .map(|name| (edits(&key, name), *name))
        .min()
        .filter(|(distance, _name)| *distance <= 2)
        .map(|(_distance, name)| name)
}

/// The edit distance (Levenshtein 1966), computed row by row.
fn edits(left: &str, right: &str) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (at, left_byte) in left.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = at + 1;
        for (column, right_byte) in right.bytes().enumerate() {
            let replaced = diagonal + usize::from(left_byte != right_byte);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[right.len()]
}
