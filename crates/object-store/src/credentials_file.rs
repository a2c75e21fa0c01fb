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

use crate::environment::Environment;

/// A profile in a credentials file.
#[derive(Debug)]
pub(crate) struct CredentialsFile {
    path: PathBuf,
    profile: String,
}

impl CredentialsFile {
    /// The profile that the environment chooses; `None` if its file does not have it.
    pub(crate) fn find(environment: &Environment) -> Option<Self> {
        let path = match environment.get("AWS_SHARED_CREDENTIALS_FILE") {
            Some(path) => PathBuf::from(path),
            None => Path::new(environment.get("HOME")?).join(".aws/credentials"),
        };
        let profile = environment.get("AWS_PROFILE").unwrap_or("default").to_owned();
        let file = Self { path, profile };
        file.read().ok()?;
        Some(file)
    }

    fn read(&self) -> Result<AwsCredential, String> {
        let text = std::fs::read_to_string(&self.path)
            .map_err(|error| format!("cannot read {}: {error}", self.path.display()))?;
        credential(&text, &self.profile).ok_or_else(|| {
            let (path, profile) = (self.path.display(), &self.profile);
            format!("{path} has no aws_access_key_id and aws_secret_access_key for [{profile}]")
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

/// The credentials of `profile` in a file of sections with `name = value`.
fn credential(text: &str, profile: &str) -> Option<AwsCredential> {
    let mut values = BTreeMap::new();
    let mut is_wanted = false;
    for line in text.lines().map(str::trim) {
        if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            is_wanted = section.trim() == profile;
        } else if is_wanted && let Some((name, value)) = line.split_once('=') {
            values.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    let mut take = |name| values.remove(name).filter(|value: &String| !value.is_empty());
    Some(AwsCredential {
        key_id: take("aws_access_key_id")?,
        secret_key: take("aws_secret_access_key")?,
        token: take("aws_session_token"),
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
        let found = credential(FILE, "default").expect("it is there");
        assert_eq!((found.key_id.as_str(), found.secret_key.as_str()), ("A", "B"));
        assert_eq!(found.token, None);
        let found = credential(FILE, "backup").expect("it is there");
        assert_eq!((found.secret_key.as_str(), found.token.as_deref()), ("D=", Some("E")));
        assert!(credential(FILE, "half").is_none());
        assert!(credential(FILE, "other").is_none());
    }
}
