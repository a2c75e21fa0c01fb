//! The URL of an object store.
//!
//! ```text
//! /backup/mainstay                a directory
//! file:///backup/mainstay         the same
//! s3://bucket/path                also gs:// and az://
//! s3://bucket/path?endpoint=https://minio:9000&region=eu-1
//! ```

use std::{collections::BTreeMap, path::PathBuf};

use percent_encoding::percent_decode_str;

/// Where an object store is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A local directory.
    Directory(PathBuf),
    /// A bucket.
    Cloud(CloudLocation),
}

/// A bucket, and a directory in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudLocation {
    /// The service.
    pub service: CloudProvider,
    /// The bucket, or Azure's container.
    pub bucket: String,
    /// The directory, without slashes around it; may be empty.
    pub directory: String,
    /// Settings after the `?`.
    pub settings: BTreeMap<String, String>,
}

/// A cloud storage service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloudProvider {
    /// Amazon S3, and everything with its API.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

/// A text that is not the URL of an object store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocationError {
    /// The URL is empty.
    #[error("the URL of the archive is empty; write a directory, or s3://BUCKET/PATH")]
    Empty,
    /// A relative path that begins nearly as a URL does.
    #[error(
        "the URL of the archive lacks :// after its scheme; write s3://BUCKET/PATH, or begin with ./ \
         if you mean a directory"
    )]
    Mistyped,
    /// An unsupported scheme.
    #[error("{scheme}:// is no archive: use file://, s3://, gs:// or az://")]
    Scheme {
        /// The scheme.
        scheme: String,
    },
    /// `file://host/...`
    #[error("file://{host}/... names the host {host}: write file:///PATH with three slashes")]
    Host {
        /// The host.
        host: String,
    },
    /// No bucket.
    #[error("the URL of the archive names no bucket; write {scheme}://BUCKET/PATH")]
    NoBucket {
        /// The scheme.
        scheme: String,
    },
    /// A bucket whose name cannot be part of a request.
    #[error("{bucket:?} is not the name of a bucket: it has letters, digits, '-', '.' and '_'")]
    Bucket {
        /// Its name.
        bucket: String,
    },
    /// The URL contains credentials.
    #[error(
        "the URL of the archive contains credentials; take them out of it and set them in the \
         environment, where neither logs nor process lists show them"
    )]
    Credentials,
    /// An unknown setting after the `?`.
    #[error("the URL of the archive has the unknown setting {name}; known are {}", SETTINGS.join(", "))]
    Setting {
        /// Its name.
        name: String,
    },
    /// A setting whose value cannot be used.
    #[error("the setting {name} in the URL of the archive cannot be {value:?}: {why}")]
    Value {
        /// Its name.
        name: &'static str,
        /// Its value.
        value: String,
        /// The allowed values.
        why: &'static str,
    },
}

/// The settings after the `?`.
const SETTINGS: [&str; 5] = ["account", "credentials", "endpoint", "path_style", "region"];

impl CloudProvider {
    fn of_scheme(scheme: &str) -> Option<Self> {
        match scheme.to_ascii_lowercase().as_str() {
            "s3" | "s3a" => Some(Self::S3),
            "gs" => Some(Self::Google),
            "az" | "azure" => Some(Self::Azure),
            _ => None,
        }
    }

    /// The scheme of its URLs.
    #[must_use]
    pub const fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }
}

impl CloudLocation {
    /// The URL without settings.
    #[must_use]
    pub fn display_url(&self) -> String {
        let slash = if self.directory.is_empty() { "" } else { "/" };
        format!("{}://{}{slash}{}", self.service.scheme(), self.bucket, self.directory)
    }

    pub(crate) fn setting(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// Whether the credentials of the instance may be used.
    pub(crate) fn uses_instance(&self) -> bool {
        self.setting("credentials") == Some("instance")
    }
}

impl Location {
    /// Reads a URL or the path of a directory.
    ///
    /// # Errors
    /// [`LocationError`]; the sentence does not repeat the URL, which may contain credentials.
    pub fn parse(text: &str) -> Result<Self, LocationError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(LocationError::Empty);
        }
        let Some((scheme, rest)) = text.split_once("://") else {
            // A mistyped URL would be a directory on the node's own disk.
            let is_scheme = |(start, _rest): (&str, &str)| {
                start.eq_ignore_ascii_case("file") || CloudProvider::of_scheme(start).is_some()
            };
            if text.split_once(':').into_iter().chain(text.split_once("//")).any(is_scheme) {
                return Err(LocationError::Mistyped);
            }
            return Ok(Self::Directory(PathBuf::from(text)));
        };
        if scheme.eq_ignore_ascii_case("file") {
            return directory(rest);
        }
        let service = CloudProvider::of_scheme(scheme)
            .ok_or_else(|| LocationError::Scheme { scheme: scheme.to_owned() })?;
        let (display_url, settings) = rest.split_once('?').unwrap_or((rest, ""));
        let (bucket, directory) = display_url.split_once('/').unwrap_or((display_url, ""));
        if bucket.contains('@') || bucket.contains(':') {
            return Err(LocationError::Credentials);
        }
        if bucket.is_empty() {
            return Err(LocationError::NoBucket { scheme: scheme.to_owned() });
        }
        // Azure's own containers begin with a dollar sign.
        if !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._$".contains(&byte)) {
            return Err(LocationError::Bucket { bucket: bucket.to_owned() });
        }
        Ok(Self::Cloud(CloudLocation {
            service,
            bucket: bucket.to_owned(),
            directory: decoded(directory.trim_matches('/')),
            settings: read_settings(settings)?,
        }))
    }

    /// The location without settings, for messages.
    #[must_use]
    pub fn display_url(&self) -> String {
        match self {
            Self::Directory(directory) => format!("file://{}", directory.display()),
            Self::Cloud(cloud) => cloud.display_url(),
        }
    }
}

fn directory(rest: &str) -> Result<Location, LocationError> {
    match rest.split_once('/') {
        Some(("" | "localhost", path)) => {
            Ok(Location::Directory(PathBuf::from(format!("/{}", decoded(path)))))
        }
        _relative => {
            let host = rest.split('/').next().unwrap_or_default().to_owned();
            Err(LocationError::Host { host })
        }
    }
}

fn read_settings(text: &str) -> Result<BTreeMap<String, String>, LocationError> {
    let mut settings = BTreeMap::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = name.to_ascii_lowercase().replace('-', "_");
        if ["key", "secret", "token", "password", "sig"].iter().any(|word| name.contains(word)) {
            return Err(LocationError::Credentials);
        }
        if !SETTINGS.contains(&name.as_str()) {
            return Err(LocationError::Setting { name });
        }
        let value = decoded(value).trim().to_owned();
        let refuse = |name, why| Err(LocationError::Value { name, value: value.clone(), why });
        match name.as_str() {
            "credentials" if value != "instance" => {
                return refuse("credentials", "write instance, or leave it out");
            }
            "path_style" if !["true", "false"].contains(&value.as_str()) => {
                return refuse("path_style", "it is true or false");
            }
            "region" if !value.is_ascii() || value.contains(char::is_control) => {
                return refuse("region", "write a name like eu-west-1");
            }
            "endpoint" if value.contains('@') => return Err(LocationError::Credentials),
            "endpoint" if !is_endpoint(&value) => {
                return refuse("endpoint", "write http://HOST:PORT or https://HOST:PORT");
            }
            _ => {}
        }
        settings.insert(name, value);
    }
    Ok(settings)
}

fn is_endpoint(text: &str) -> bool {
    let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    host.is_some_and(|host| !host.is_empty())
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cloud(text: &str) -> CloudLocation {
        match Location::parse(text) {
            Ok(Location::Cloud(cloud)) => cloud,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn directories_and_buckets_are_told_apart() {
        for (text, path) in [
            ("/a/b", "/a/b"),
            ("backup", "backup"),
            ("./s3:/a//b", "./s3:/a//b"),
            ("saved-12:00.snapshot", "saved-12:00.snapshot"),
            ("backups//a", "backups//a"),
            ("file:///a/b%20c", "/a/b c"),
            (" file://localhost/a ", "/a"),
        ] {
            assert_eq!(Location::parse(text), Ok(Location::Directory(path.into())), "{text}");
        }
        let found = cloud("s3://bucket/a/b/?endpoint=http%3A%2F%2F127.0.0.1%3A9000&region=eu-1");
        assert_eq!(found.display_url(), "s3://bucket/a/b");
        assert_eq!(found.setting("endpoint"), Some("http://127.0.0.1:9000"));
        assert_eq!(cloud("gs://bucket").display_url(), "gs://bucket");
        assert!(cloud("az://c/p?credentials=instance").uses_instance());
    }

    #[test]
    fn an_invalid_url_gets_an_error_message_without_secrets() {
        for (text, part) in [
            ("", "is empty"),
            ("s3:/bucket/path", "lacks ://"),
            ("s3//bucket/path", "lacks ://"),
            ("s3:hunter2@bucket", "lacks ://"),
            ("http://x/y", "use file://, s3://"),
            ("file://backup/x", "three slashes"),
            ("s3:///path", "names no bucket"),
            ("s3://hunter2:hunter2@bucket/path", "contains credentials"),
            ("s3://bucket/path?secret_access_key=hunter2", "contains credentials"),
            ("s3://bucket/path?endpoint=https://a:hunter2@host", "contains credentials"),
            ("s3://my bucket/path", "not the name of a bucket"),
            ("s3://bucket/path?region=eu%0A1", "like eu-west-1"),
            ("s3://bucket/path?colour=blue", "unknown setting colour"),
            ("s3://bucket/path?path_style=maybe", "true or false"),
            ("s3://bucket/path?endpoint=127.0.0.1:9000", "http://HOST:PORT"),
        ] {
            let refusal = Location::parse(text).expect_err(text).to_string();
            assert!(refusal.contains(part), "{text}: {refusal}");
            assert!(!refusal.contains("hunter2"), "{refusal}");
        }
    }
}
