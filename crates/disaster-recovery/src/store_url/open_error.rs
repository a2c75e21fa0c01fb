//! Why an object store cannot be opened. No message contains credentials.

use crate::store_url::location::LocationError;

/// Why an object store cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The URL cannot be used.
    #[error(transparent)]
    Location(#[from] LocationError),
    /// There are no credentials for it.
    #[error("there are no credentials for {place}: {remedy}")]
    NoCredentials {
        /// The store.
        place: String,
        /// Where they are looked for.
        remedy: &'static str,
    },
    /// The settings contradict each other or are incomplete.
    #[error("{place} cannot be used: {why}")]
    Settings {
        /// The store.
        place: String,
        /// What is wrong with them.
        why: String,
    },
}
