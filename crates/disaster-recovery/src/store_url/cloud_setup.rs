//! What the set-up of the three cloud clients shares: its result and its checks.
//!
//! `object_store` panics on a URL or a header that it cannot build, and uses the identity of the
//! machine when other credentials are incomplete. So both are checked before it sees them.

use std::{
    fs,
    io::{self, Read as _},
    path::Path,
    sync::Arc,
};

use mainstay_world::decode_text;
use object_store::{ObjectStore, RetryConfig, list::PaginatedListStore};

use crate::store_url::setup_error::SetupError;

/// The most bytes that are read of a file with credentials or certificates.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The calls of `object_store` that are used.
pub(crate) trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

/// A bucket that is ready for calls.
pub(crate) struct Bucket {
    pub(crate) client: Arc<dyn Client>,
    /// A second client for the bucket, which sends a checksum with each put.
    pub(crate) with_checksum: Option<Arc<dyn Client>>,
    /// Whether it is known to list in no order and from no offset, as S3's directory buckets do.
    pub(crate) is_unordered: bool,
}

impl Bucket {
    pub(crate) fn new(client: impl Client) -> Self {
        Self { client: Arc::new(client), with_checksum: None, is_unordered: false }
    }
}

/// The caller decides what to retry: it has to know the outcome of each attempt.
pub(crate) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// Whether `object_store` takes the value of a switch for true.
pub(crate) fn is_on(value: Option<String>) -> bool {
    value.is_some_and(|value| ["1", "true", "on", "yes", "y"].contains(&&*value.to_lowercase()))
}

/// Whether all the variables that make up one kind of credentials are set; each comes with whether
/// it is.
///
/// # Errors
/// Names the missing ones if only some are set.
pub(crate) fn is_complete(variables: &[(&str, bool)]) -> Result<bool, SetupError> {
    let names = |wanted: bool| {
        let names = variables.iter().filter(|(_name, is_set)| *is_set == wanted);
        names.map(|(name, _is_set)| *name).collect::<Vec<_>>().join(" and ")
    };
    let (set, missing) = (names(true), names(false));
    if set.is_empty() || missing.is_empty() {
        return Ok(missing.is_empty());
    }
    Err(SetupError::IncompleteCredentials { set, missing })
}

/// Checks that requests can be sent to `url`, which is made from the setting `name`.
pub(crate) fn check_url(name: &str, url: &str) -> Result<(), SetupError> {
    let is_valid = url.is_ascii()
        && (url.starts_with("http://") || url.starts_with("https://"))
        && url.parse::<http::Uri>().is_ok()
        && reqwest::Url::parse(url).is_ok();
    if is_valid {
        return Ok(());
    }
    Err(SetupError::invalid(
        name,
        "does not give a valid http:// or https:// URL; correct its value",
    ))
}

/// The text of a file with credentials or certificates.
#[expect(clippy::disallowed_types, reason = "no simulation opens a cloud store")]
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(decode_text(&bytes).map_err(io::Error::other)?.into_owned())
}
