//! Sets up the client of a cloud storage: endpoint, region, credentials.

use std::{sync::Arc, time::Duration};

use object_store::{
    ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey},
    azure::{AzureConfigKey, MicrosoftAzureBuilder},
    gcp::{GoogleCloudStorageBuilder, GoogleConfigKey},
};

use crate::{
    credentials_file::CredentialsFile,
    environment::Environment,
    location::{CloudLocation, Service},
    open_error::OpenError,
};

/// The longest a connection may take to be established.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// The longest an answer may take. Callers have deadlines of their own, which are shorter.
const ANSWER_DEADLINE: Duration = Duration::from_secs(60);

/// Sets up the client for a bucket. Makes no call.
pub(crate) fn connect(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    // Another part of the process may have chosen the same provider already.
    #[expect(deprecated, reason = "the provider with post-quantum algorithms needs cmake")]
    let _chosen_already = rustls::crypto::ring::default_provider().install_default();
    match location.service {
        Service::S3 => s3(location, environment),
        Service::Google => google(location, environment),
        Service::Azure => azure(location, environment),
    }
}

fn s3(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut builder = AmazonS3Builder::new();
    for (name, value) in environment.with_prefix("AWS_") {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(endpoint) = location.setting("endpoint") {
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(region) = location.setting("region") {
        builder = builder.with_region(region);
    }
    let endpoint = builder.get_config_value(&AmazonS3ConfigKey::Endpoint);
    let is_path_style = location.setting("path_style") != Some("false");
    builder = builder
        .with_bucket_name(&location.bucket)
        .with_virtual_hosted_style_request(!is_path_style)
        .with_client_options(client_options(endpoint.as_deref()))
        .with_retry(no_retries());
    let has = |key| builder.get_config_value(&key).is_some_and(|value| value != "false");
    let has_credentials = has(AmazonS3ConfigKey::AccessKeyId)
        || has(AmazonS3ConfigKey::WebIdentityTokenFile)
        || has(AmazonS3ConfigKey::ContainerCredentialsRelativeUri)
        || has(AmazonS3ConfigKey::ContainerCredentialsFullUri)
        || has(AmazonS3ConfigKey::SkipSignature);
    if !has_credentials {
        match CredentialsFile::find(environment) {
            Some(file) => builder = builder.with_credentials(Arc::new(file)),
            None if location.uses_instance() => {}
            None => {
                return Err(no_credentials(
                    location,
                    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or add \
                     ?credentials=instance to the URL to use those of this machine",
                ));
            }
        }
    }
    finish(location, builder.build().map(|store| Arc::new(store) as _))
}

fn google(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut builder = GoogleCloudStorageBuilder::new();
    for (name, value) in environment.with_prefix("GOOGLE_") {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    let endpoint = location.setting("endpoint");
    if let Some(endpoint) = endpoint {
        builder = builder.with_config(GoogleConfigKey::BaseUrl, endpoint);
    }
    builder = builder
        .with_bucket_name(&location.bucket)
        .with_client_options(client_options(endpoint))
        .with_retry(no_retries());
    let has = |key| builder.get_config_value(&key).is_some_and(|value| value != "false");
    let has_credentials = has(GoogleConfigKey::ServiceAccount)
        || has(GoogleConfigKey::ServiceAccountKey)
        || has(GoogleConfigKey::ApplicationCredentials)
        || has(GoogleConfigKey::BearerToken)
        || has(GoogleConfigKey::SkipSignature);
    if !has_credentials && !location.uses_instance() {
        return Err(no_credentials(
            location,
            "set GOOGLE_APPLICATION_CREDENTIALS to the file of a service account, or add \
             ?credentials=instance to the URL to use those of this machine",
        ));
    }
    finish(location, builder.build().map(|store| Arc::new(store) as _))
}

fn azure(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut builder = MicrosoftAzureBuilder::new();
    for (name, value) in environment.with_prefix("AZURE_") {
        if let Ok(key) = name.to_ascii_lowercase().parse() {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(account) = location.setting("account") {
        builder = builder.with_account(account);
    }
    let endpoint = location.setting("endpoint");
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint.to_owned());
    }
    builder = builder
        .with_container_name(&location.bucket)
        .with_client_options(client_options(endpoint))
        .with_retry(no_retries());
    let has = |key| builder.get_config_value(&key).is_some_and(|value| value != "false");
    let has_credentials = has(AzureConfigKey::AccessKey)
        || has(AzureConfigKey::SasKey)
        || has(AzureConfigKey::Token)
        || has(AzureConfigKey::ClientSecret)
        || has(AzureConfigKey::FederatedTokenFile)
        || has(AzureConfigKey::SkipSignature);
    if !has_credentials && !location.uses_instance() {
        return Err(no_credentials(
            location,
            "set AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY, or add \
             ?credentials=instance to the URL to use those of this machine",
        ));
    }
    finish(location, builder.build().map(|store| Arc::new(store) as _))
}

fn client_options(endpoint: Option<&str>) -> ClientOptions {
    ClientOptions::new()
        .with_connect_timeout(CONNECT_DEADLINE)
        .with_timeout(ANSWER_DEADLINE)
        .with_allow_http(endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")))
}

/// The caller decides what to retry: it has to know the outcome of each attempt.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn no_credentials(location: &CloudLocation, remedy: &'static str) -> OpenError {
    OpenError::NoCredentials { place: location.place(), remedy }
}

fn finish(
    location: &CloudLocation,
    built: object_store::Result<Arc<dyn ObjectStore>>,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    // The error says what is wrong with the settings, such as a missing account, without their
    // values.
    built.map_err(|error| OpenError::Settings { place: location.place(), why: first_line(&error) })
}

fn first_line(error: &object_store::Error) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{location::Location, open};

    fn environment(variables: &[(&str, &str)]) -> Environment {
        variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn opening_without_credentials_fails_and_names_the_remedy() {
        for (url, remedy) in [
            ("s3://bucket/path", "AWS_ACCESS_KEY_ID"),
            ("gs://bucket/path", "GOOGLE_APPLICATION_CREDENTIALS"),
            ("az://bucket/path?account=a", "AZURE_STORAGE_ACCOUNT_KEY"),
        ] {
            let refusal = open(url, &environment(&[])).err().expect("no credentials").to_string();
            assert!(refusal.contains(remedy) && refusal.contains("?credentials=instance"));
        }
    }

    #[test]
    fn keys_are_taken_from_the_environment_and_never_shown() {
        let keys =
            environment(&[("AWS_ACCESS_KEY_ID", "hunter1"), ("AWS_SECRET_ACCESS_KEY", "hunter2")]);
        assert!(!format!("{keys:?}").contains("hunter"));
        let store = open("s3://bucket/path?region=eu-1", &keys).expect("it has credentials");
        assert_eq!(store.place(), "s3://bucket/path");
        let half = environment(&[("AWS_ACCESS_KEY_ID", "hunter1")]);
        let refusal = open("s3://bucket", &half).err().expect("half of them").to_string();
        assert!(refusal.contains("SecretAccessKey") && !refusal.contains("hunter"), "{refusal}");
    }

    #[test]
    fn a_profile_of_a_credentials_file_is_used() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("credentials");
        let text = "[backup]\naws_access_key_id=a\naws_secret_access_key=b\n";
        std::fs::write(&file, text).expect("writes");
        let file = file.to_string_lossy();
        let set = |profile| {
            let variables = [("AWS_SHARED_CREDENTIALS_FILE", &*file), ("AWS_PROFILE", profile)];
            let location = Location::parse("s3://bucket").expect("a URL");
            let Location::Cloud(location) = location else { panic!("a bucket") };
            connect(&location, &environment(&variables)).is_ok()
        };
        assert!(set("backup"));
        assert!(!set("other"));
    }
}
