//! Sets up the client for Google Cloud Storage: endpoint and credentials.

use std::path::Path;

use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};

use crate::store_url::{
    cloud_setup::{Bucket, check_url, is_on, no_retries, read_text},
    environment::Environment,
    location::CloudLocation,
    setup_error::SetupError,
    transport::HttpTransport,
};

/// The types of credentials that `object_store` cannot use.
const UNSUPPORTED: [&str; 3] =
    ["external_account", "external_account_authorized_user", "impersonated_service_account"];

/// Makes no call.
pub(crate) fn connect(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Bucket, SetupError> {
    let mut builder = GoogleCloudStorageBuilder::new();
    for (key, value) in environment.settings("GOOGLE_")? {
        builder = builder.with_config(key, value);
    }
    if let Some(endpoint) = location.setting("endpoint") {
        builder = builder.with_config(Key::BaseUrl, endpoint.trim_end_matches('/'));
    }
    let endpoint = builder.get_config_value(&Key::BaseUrl);
    if let Some(endpoint) = &endpoint {
        check_url("the endpoint (of the URL or GOOGLE_BASE_URL)", endpoint)?;
    }
    if !has_credentials(&builder)? {
        if is_on(builder.get_config_value(&Key::SkipSignature)) {
            // Puts ask for a token all the same, and would get that of the machine.
            builder = builder.with_bearer_token("");
        } else if !location.uses_instance() {
            return Err(SetupError::NoCredentials(
                "set GOOGLE_APPLICATION_CREDENTIALS to the file of a service account, or add \
                 ?credentials=instance to the URL to use those of this machine",
            ));
        }
    }
    let transport = HttpTransport::new(endpoint.as_deref());
    let builder = builder
        .with_bucket_name(&location.bucket)
        .with_client_options(transport.options(environment, "GOOGLE_")?)
        .with_http_connector(transport)
        .with_retry(no_retries());
    Ok(Bucket::new(builder.build()?))
}

/// Whether the variables give credentials. The errors of `object_store` about them would repeat the
/// value of a variable, which may be the key itself.
fn has_credentials(builder: &GoogleCloudStorageBuilder) -> Result<bool, SetupError> {
    let get = |key| builder.get_config_value(&key);
    let file = |name: &str, key| {
        let text = read_text(Path::new(&get(key)?));
        let text = text.map_err(|error| SetupError::Unreadable { name: name.to_owned(), error });
        Some(text.and_then(|text| check_document(name, &text)))
    };
    let checked = file("GOOGLE_SERVICE_ACCOUNT", Key::ServiceAccount)
        .or_else(|| {
            get(Key::ServiceAccountKey)
                .map(|text| check_document("GOOGLE_SERVICE_ACCOUNT_KEY", &text))
        })
        .or_else(|| get(Key::BearerToken).map(|_token| Ok(())))
        .or_else(|| file("GOOGLE_APPLICATION_CREDENTIALS", Key::ApplicationCredentials));
    Ok(checked.transpose()?.is_some())
}

fn check_document(name: &str, text: &str) -> Result<(), SetupError> {
    if !text.trim_start().starts_with('{') {
        return Err(SetupError::invalid(name, "does not give the JSON key of a service account"));
    }
    match UNSUPPORTED.iter().find(|kind| text.contains(&format!("\"{kind}\""))) {
        Some(kind) => Err(SetupError::UnsupportedCredentials { name: name.to_owned(), kind }),
        None => Ok(()),
    }
}
