//! AWS credentials from a shared credentials file, read again when the file changes.
//!
//! So keys are rotated by replacing the file, without a restart.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_world::BoxFuture;
use object_store::{CredentialProvider, aws::AwsCredential};

use crate::store_url::{
    cloud_setup::read_text,
    environment::{Environment, check_value},
    setup_error::SetupError,
};

/// Settings of a profile that name credentials which are not in the file.
const UNSUPPORTED: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

/// The settings of a profile.
type Profile = BTreeMap<String, String>;

/// A profile in a credentials file.
#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
}

impl CredentialsFile {
    /// The profile that the environment chooses; `None` if it names none and there is no default.
    ///
    /// # Errors
    /// If the profile is named and missing, or is there and cannot be used.
    pub(crate) fn find(environment: &Environment) -> Result<Option<Self>, SetupError> {
        let named_file = environment.get("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
        let named_profile = environment.get("AWS_PROFILE");
        let is_named = named_file.is_some() || named_profile.is_some();
        let in_home = || Some(Path::new(environment.get("HOME")?).join(".aws/credentials"));
        let Some(path) = named_file.or_else(in_home) else {
            let fault = "is set, but neither AWS_SHARED_CREDENTIALS_FILE nor HOME is";
            return if is_named {
                Err(SetupError::invalid("AWS_PROFILE", fault))
            } else {
                Ok(None)
            };
        };
        let file = Self { path, profile: named_profile.unwrap_or("default").to_owned() };
        let is_about_credentials =
            |name: &String| name.starts_with("aws_") || UNSUPPORTED.contains(&name.as_str());
        if !is_named && !file.settings().is_ok_and(|it| it.keys().any(is_about_credentials)) {
            return Ok(None);
        }
        file.read()?;
        Ok(Some(file))
    }

    fn settings(&self) -> Result<Profile, SetupError> {
        let text = read_text(&self.path)
            .map_err(|error| SetupError::UnreadableProfile { path: self.path.clone(), error })?;
        Ok(profile(&text, &self.profile))
    }

    fn read(&self) -> Result<AwsCredential, SetupError> {
        credential(self.settings()?).map_err(|fault| SetupError::Profile {
            profile: self.profile.clone(),
            path: self.path.clone(),
            fault: Box::new(fault),
        })
    }
}

impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    // Reading the small file for each call is cheap compared with the call's network round trip.
    fn get_credential<'life, 'call>(
        &'life self,
    ) -> BoxFuture<'call, object_store::Result<Arc<AwsCredential>>>
    where
        'life: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let read = self.read().map(Arc::new);
            read.map_err(|why| object_store::Error::Unauthenticated {
                path: self.path.display().to_string(),
                source: why.into(),
            })
        })
    }
}

/// The settings of the profile `wanted` in a file of sections with `name = value`.
fn profile(text: &str, wanted: &str) -> Profile {
    let mut values = Profile::new();
    let mut is_wanted = false;
    for line in text.lines().map(str::trim) {
        if let Some(section) = line.strip_circumfix('[', ']') {
            is_wanted = section.trim() == wanted;
        } else if is_wanted && let Some((name, value)) = line.split_once('=') {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    values.retain(|_name, value| !value.is_empty());
    values
}

fn credential(mut profile: Profile) -> Result<AwsCredential, SetupError> {
    let unsupported = UNSUPPORTED.iter().find(|name| profile.contains_key(**name));
    let missing = |name| match unsupported {
        Some(setting) => SetupError::UnsupportedProfile { setting, name },
        None => SetupError::invalid(name, "is missing"),
    };
    let mut take = |name: &str| {
        profile.remove(name).map(|value| check_value(name, &value).map(|()| value)).transpose()
    };
    let (id, secret) = ("aws_access_key_id", "aws_secret_access_key");
    Ok(AwsCredential {
        key_id: take(id)?.ok_or_else(|| missing(id))?,
        secret_key: take(secret)?.ok_or_else(|| missing(secret))?,
        token: take("aws_session_token")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# keys\n[default]\naws_access_key_id = A\naws_secret_access_key=B\n\n\
                        [backup]\naws_access_key_id=C\naws_secret_access_key=D=\n\
                        aws_session_token=E\n[half]\naws_access_key_id=F\n";

    #[test]
    fn a_profile_is_read_with_all_its_fields() {
        let found = credential(profile(FILE, "default")).expect("it is there");
        assert_eq!((found.key_id.as_str(), found.secret_key.as_str()), ("A", "B"));
        assert_eq!(found.token, None);
        let found = credential(profile(FILE, "backup")).expect("it is there");
        assert_eq!((found.secret_key.as_str(), found.token.as_deref()), ("D=", Some("E")));
        assert!(credential(profile(FILE, "half")).is_err());
        assert!(credential(profile(FILE, "other")).is_err());
    }
}
