//! Why the client of a cloud cannot be set up. No error contains credentials, or a URL, which may
//! have a password in it.

use std::{io, path::PathBuf};

/// A setting that is missing or wrong; `name` is that of the setting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    /// Says where credentials are looked for.
    #[error("{0}")]
    NoCredentials(&'static str),
    #[error("the credentials are incomplete: set {missing}, too, or unset {set}")]
    IncompleteCredentials { set: String, missing: String },
    #[error("{name} {fault}")]
    Invalid { name: String, fault: &'static str },
    #[error("{name} must name a readable file: {error}")]
    Unreadable { name: String, error: io::Error },
    #[error("it has no account: set AZURE_STORAGE_ACCOUNT_NAME, or add ?account=NAME to the URL")]
    NoAccount,
    #[error("{0:?} is not the name of a region; write one like eu-west-1")]
    Region(String),
    #[error("{path}, which {name} names, has no certificate in PEM format")]
    NoCertificate { name: String, path: String },
    #[error(
        "{name} gives credentials of the type {kind}, which is not supported: use the key of a \
         service account, or unset it and add ?credentials=instance to the URL"
    )]
    UnsupportedCredentials { name: String, kind: &'static str },
    #[error("cannot read {}: {error}", path.display())]
    UnreadableProfile { path: PathBuf, error: io::Error },
    #[error("in the profile [{profile}] of {}, {fault}", path.display())]
    Profile { profile: String, path: PathBuf, fault: Box<Self> },
    #[error("{setting} is not supported and {name} is missing")]
    UnsupportedProfile { setting: &'static str, name: &'static str },
    #[error("{}", first_line(.0))]
    Library(Box<object_store::Error>),
}

impl SetupError {
    /// `fault` completes a sentence that begins with `name`.
    pub(crate) fn invalid(name: impl Into<String>, fault: &'static str) -> Self {
        Self::Invalid { name: name.into(), fault }
    }
}

impl From<object_store::Error> for SetupError {
    fn from(error: object_store::Error) -> Self {
        Self::Library(Box::new(error))
    }
}

fn first_line(error: &object_store::Error) -> String {
    let text = match error {
        object_store::Error::Generic { source, .. } => source.to_string(),
        other => other.to_string(),
    };
    text.lines().next().unwrap_or_default().to_owned()
}
