//! Checks of numbers, words and paths that many options share.

use std::{
    ops::RangeBounds,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{ConfigError, Options, choices::normalize};

/// Refuses a number outside of `range`; `why` states the range.
pub(super) fn within(
    option: &'static str,
    given: Option<u64>,
    range: impl RangeBounds<u64>,
    why: &'static str,
) -> Result<Option<u64>, ConfigError> {
    match given {
        Some(number) if !range.contains(&number) => {
            Err(ConfigError::invalid(option, &number.to_string(), why))
        }
        given => Ok(given),
    }
}

/// As [`within`], for a time in milliseconds.
pub(super) fn milliseconds(
    option: &'static str,
    given: Option<u64>,
    range: impl RangeBounds<u64>,
    why: &'static str,
) -> Result<Option<Duration>, ConfigError> {
    Ok(within(option, given, range, why)?.map(Duration::from_millis))
}

/// The choice that `parse` finds for the normalized word; `why` lists the words.
pub(super) fn choice<T>(
    option: &'static str,
    given: Option<&str>,
    parse: impl Fn(&str) -> Option<T>,
    why: &'static str,
) -> Result<Option<T>, ConfigError> {
    let parse = |word: String| parse(&word).ok_or_else(|| ConfigError::invalid(option, &word, why));
    given.map(normalize).map(parse).transpose()
}

/// Refuses a path that [`Options::check_path`] refuses.
pub(super) fn check_path(option: &'static str, path: &Path) -> Result<(), ConfigError> {
    Options::check_path(path)
        .map_err(|why| ConfigError::invalid(option, &path.to_string_lossy(), why))
}

/// The path that `option` names, unless it is empty.
pub(super) fn optional_path(
    option: &'static str,
    given: Option<PathBuf>,
) -> Result<Option<PathBuf>, ConfigError> {
    let Some(path) = given.filter(|path| !path.as_os_str().is_empty()) else { return Ok(None) };
    check_path(option, &path)?;
    Ok(Some(path))
}
