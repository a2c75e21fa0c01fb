//! Configuration errors: each names the option, its source and the reason.

use std::path::PathBuf;

use mainstay_disaster_recovery::{KeyFileError, store_url::LocationError};
use mainstay_service::ProtectionError;

/// An invalid configuration. The node has not changed anything yet.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("the configuration file {} cannot be read", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the OS.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid TOML, or has a value that its option does not accept.
    #[error("{}, line {line}, column {column}: {message}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line of the error, from 1.
        line: usize,
        /// The column of the error in characters, from 1.
        column: usize,
        /// What is wrong.
        message: String,
    },
    /// A key that is not an option.
    #[error("{}, line {line}: there is no option {key:?}{}", path.display(), suggestion.map_or_else(String::new, |name| format!("; did you mean {name:?}?")))]
    UnknownKey {
        /// The file.
        path: PathBuf,
        /// The line of the key, from 1.
        line: usize,
        /// The key.
        key: String,
        /// The option with the most similar name.
        suggestion: Option<&'static str>,
    },
    /// A value of the wrong type.
    #[error("{}, line {line}: {key:?} must be {wanted}, not {found}", path.display())]
    WrongType {
        /// The file.
        path: PathBuf,
        /// Line of the value, from 1.
        line: usize,
        /// The key.
        key: &'static str,
        /// The expected type, with its article.
        wanted: &'static str,
        /// The type of the value.
        found: String,
    },
    /// An invalid value of an environment variable.
    #[error("the environment variable {variable} cannot be {value:?}: {why}")]
    Environment {
        /// The variable.
        variable: String,
        /// Its value.
        value: String,
        /// The reason.
        why: String,
    },
    /// A variable that would be ignored, although it is evidently meant for the node.
    #[error("the environment variable {variable} {why}")]
    Variable {
        /// The variable.
        variable: String,
        /// What is wrong with it and what to do, as a predicate.
        why: String,
    },
    /// A file that an option names.
    #[error("{} (option {option}) cannot be used: {why}", path.display())]
    File {
        /// The option's name.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// The reason, which does not repeat the file's content.
        why: String,
    },
    /// The URL of the archive. It is not repeated, because it may contain credentials.
    #[error("the option archive cannot be used")]
    Archive(#[source] LocationError),
    /// The key file of the archive.
    #[error("the option archive_key_file cannot be used")]
    KeyFile(#[from] KeyFileError),
    /// An option whose value is not repeated, because it may contain a token or does not matter.
    #[error("the option {option} cannot be used: {why}")]
    Unusable {
        /// The option's name.
        option: &'static str,
        /// The reason.
        why: &'static str,
    },
    /// A setting of the option `protection`.
    #[error(transparent)]
    Protection(#[from] ProtectionError),
    /// An invalid value, from any source.
    #[error("the option {option} cannot be {value:?}: {why}")]
    Invalid {
        /// The option's name.
        option: &'static str,
        /// Its value.
        value: String,
        /// The reason.
        why: &'static str,
    },
}

impl ConfigError {
    pub(super) fn invalid(option: &'static str, value: &str, why: &'static str) -> Self {
        Self::Invalid { option, value: mainstay_world::without_url_secrets(value), why }
    }
}
