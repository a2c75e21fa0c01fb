//! The configuration file: TOML with one key for each option.
//!
//! It is read from the parser's tree, so that every error names the line: `serde` loses the position
//! of a key in a flattened struct.

use std::{
    any::TypeId,
    io::{self, Read as _},
    path::Path,
};

use clap::{Arg, ArgAction};
use mainstay_service::Unit;
use mainstay_world::decode_text;
use toml::de::{DeTable, DeValue};

use super::{
    CertAuth, ConfigError, Options, Percent, protection,
    sources::{flag_of, parse},
};
use crate::config::option_group::MergeOptions as _;

/// The type of an option in the file.
#[derive(Clone, Copy, PartialEq)]
enum TomlValueType {
    Text,
    Number,
    /// A number, or a string with a unit.
    Amount(Unit),
    List,
    Bool,
    Switch,
    Percent,
    Settings,
}

impl TomlValueType {
    /// The kind that belongs to the type of the option's field.
    fn of(flag: &Arg) -> Self {
        let value = flag.get_value_parser().type_id();
        match flag.get_action() {
            _ if flag.get_id() == "protection" => Self::Settings,
            ArgAction::Append => Self::List,
            _ if flag.get_id() == "join" => Self::List,
            _ if value == TypeId::of::<u64>() || value == TypeId::of::<u32>() => {
                Unit::of_name(flag.get_id().as_str()).map_or(Self::Number, Self::Amount)
            }
            _ if value == TypeId::of::<bool>() => Self::Bool,
            _ if value == TypeId::of::<CertAuth>() => Self::Switch,
            _ if value == TypeId::of::<Percent>() => Self::Percent,
            _ => Self::Text,
        }
    }

    const fn expected(self) -> &'static str {
        match self {
            Self::Text => "a string",
            Self::Number => "a whole number that is not negative",
            Self::Amount(unit) => unit.expected(),
            Self::List => "a list of strings",
            Self::Percent => "a percentage from 0 to 100 with at most four decimals",
            Self::Settings => "a table of strings and whole numbers",
            Self::Bool => "true or false",
            Self::Switch => "true, false or \"optional\"",
        }
    }

    /// `value` as it is written after a flag. The error describes a value of another type.
    fn text_of(self, value: &DeValue<'_>) -> Result<String, String> {
        match (self, value) {
            (Self::Number | Self::Amount(_) | Self::Percent, DeValue::Integer(number)) => {
                let parsed = u64::from_str_radix(number.as_str(), number.radix());
                parsed.map(|number| number.to_string()).map_err(|_error| number.to_string())
            }
            (Self::Percent, DeValue::Float(number)) => Ok(number.as_str().to_owned()),
            (Self::Bool | Self::Switch, DeValue::Boolean(switch)) => Ok(switch.to_string()),
            (Self::List | Self::Settings, DeValue::Array(parts)) => {
                let parts = parts.iter().map(|part| Self::Text.text_of(part.get_ref()));
                Ok(parts.collect::<Result<Vec<_>, _>>()?.join(","))
            }
            // A list, too, may be written as a string.
            (_, DeValue::String(text)) if self != Self::Number => Ok(text.to_string()),
            (_, other) => Err(describe(other)),
        }
    }
}

/// Reads a text file of at most `bytes_max` bytes.
///
/// # Errors
/// If it cannot be read or decoded. The error for a larger file is the text `too_large`.
pub fn read_text_within(path: &Path, bytes_max: u64, too_large: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(too_large));
    }
    Ok(String::from(decode_text(&bytes).map_err(io::Error::other)?))
}

/// The largest file of options, or of a user.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Reads a small text file.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    read_text_within(path, FILE_BYTES_MAX, "it has more than 1 MiB, so it is probably another file")
}

impl Options {
    /// Reads the configuration file at `path`.
    ///
    /// # Errors
    /// [`ConfigError`]: the file is unreadable or not TOML, or has an unknown key, a value of the
    /// wrong type, or an unknown choice.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let unreadable = |source| ConfigError::Unreadable { path: path.to_path_buf(), source };
        Self::from_toml(&read_text(path).map_err(unreadable)?, path)
    }

    /// Parses the text of a configuration file. `path` is used in error messages.
    ///
    /// # Errors
    /// As [`Options::from_file`].
    pub fn from_toml(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let line = |at| line_and_column(text, at).0;
        let invalid = |at, message| {
            let (line, column) = line_and_column(text, at);
            ConfigError::Syntax { path: path.to_path_buf(), line, column, message }
        };
        let table = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(text.len(), |span| span.start);
            invalid(at, error.message().trim_end_matches('.').to_owned())
        })?;
        let mut options = Self::default();
        for (key, value) in table.get_ref() {
            let flag = flag_of(key.get_ref()).ok_or_else(|| ConfigError::UnknownKey {
                path: path.to_path_buf(),
                line: line(key.span().start),
                key: key.get_ref().to_string(),
                suggestion: nearest(key.get_ref()),
            })?;
            let (key, kind) = (flag.get_id().as_str(), TomlValueType::of(flag));
            let (at, value) = (value.span().start, value.get_ref());
            let wrong_type = |found| {
                let (path, wanted) = (path.to_path_buf(), kind.expected());
                ConfigError::WrongType { path, line: line(at), key, wanted, found }
            };
            if kind == TomlValueType::Settings && value.is_table() {
                let settings = protection::flatten("", value);
                options.protection = Some(settings.map_err(|value| wrong_type(describe(value)))?);
                continue;
            }
            let value = kind.text_of(value).map_err(wrong_type)?;
            let shown = mainstay_world::without_url_secrets(&value);
            let refuse = |why| invalid(at, format!("{key:?} cannot be {shown:?}: {why}"));
            options = parse(flag, &value).map_err(refuse)?.merge(options);
        }
        Ok(options)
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
    let before = &text[..text.floor_char_boundary(at)];
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    (line, column)
}

/// The option whose name is within two edits of `key`. Dashes count as underscores.
fn nearest(key: &str) -> Option<&'static str> {
    let key = key.replace('-', "_").to_ascii_lowercase();
    Options::declared()
        .map(|flag| flag.get_id().as_str())
        .map(|name| (strsim::levenshtein(&key, name), name))
        .min()
        .filter(|(distance, _name)| *distance <= 2)
        .map(|(_distance, name)| name)
}
