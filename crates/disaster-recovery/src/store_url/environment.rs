//! The environment variables that settings and credentials are taken from.
//!
//! White space around a value is dropped: a secret that was written with `echo` ends with a line
//! end.

use std::{collections::BTreeMap, str::FromStr};

use crate::store_url::setup_error::SetupError;

/// The endings of the variables that hold a path or a document, which may contain anything.
const FREE_TEXT: [&str; 6] = [
    "_FILE",
    "_APPLICATION_CREDENTIALS",
    "_SERVICE_ACCOUNT",
    "_SERVICE_ACCOUNT_PATH",
    "_SERVICE_ACCOUNT_KEY",
    "_CA_CERTIFICATE",
];

/// Environment variables; `Debug` prints none of them.
#[derive(Clone, Default)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// The variables of this process.
    #[must_use]
    pub fn of_process() -> Self {
        // A value that is not UTF-8 is kept, so that it is refused instead of counting as unset.
        let text = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        });
        text.collect()
    }

    /// The value of a variable that is set and not empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The variables whose names begin with `prefix` and are, in lower case, keys of the type `K`.
    ///
    /// # Errors
    /// Names the variable that cannot be sent in a request.
    pub(crate) fn settings<K: FromStr>(&self, prefix: &str) -> Result<Vec<(K, &str)>, SetupError> {
        let mut settings = Vec::new();
        for (name, value) in self.0.iter().filter(|(name, _value)| name.starts_with(prefix)) {
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            if !FREE_TEXT.iter().any(|ending| name.ends_with(ending)) {
                check_value(name, value)?;
            }
            settings.push((key, value.as_str()));
        }
        Ok(settings)
    }
}

/// Checks that the value of the setting `name` can be sent in a header. A secret is only signed
/// with, so it may have characters outside ASCII.
pub(crate) fn check_value(name: &str, value: &str) -> Result<(), SetupError> {
    let is_secret = name.to_ascii_lowercase().contains("secret");
    let fault = if value.contains(char::is_control) {
        "contains a line end or another control character; correct its value"
    } else if value.contains(char::REPLACEMENT_CHARACTER) || !is_secret && !value.is_ascii() {
        "contains a character that is not ASCII; correct its value"
    } else {
        return Ok(());
    };
    Err(SetupError::invalid(name, fault))
}

impl FromIterator<(String, String)> for Environment {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(variables: I) -> Self {
        let trimmed = variables.into_iter().map(|(name, value)| (name, value.trim().to_owned()));
        Self(trimmed.filter(|(_name, value)| !value.is_empty()).collect())
    }
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Environment").finish_non_exhaustive()
    }
}
