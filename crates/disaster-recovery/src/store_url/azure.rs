//! Sets up the client for Azure Blob Storage: account, endpoint and credentials.

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

use crate::store_url::{
    cloud_setup::{Bucket, check_url, is_complete, is_on, no_retries},
    environment::Environment,
    location::CloudLocation,
    setup_error::SetupError,
    transport::HttpTransport,
};

/// Makes no call.
pub(crate) fn connect(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Bucket, SetupError> {
    let mut builder = MicrosoftAzureBuilder::new();
    // Where App Service and Container Apps serve the identity of the instance.
    if let Some(url) = environment.get("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(url);
    }
    for (key, value) in environment.settings("AZURE_")? {
        builder = builder.with_config(key, value);
    }
    if let Some(account) = location.setting("account") {
        builder = builder.with_account(account);
    }
    if let Some(endpoint) = location.setting("endpoint") {
        // The emulator's address would win over the endpoint.
        builder = builder.with_endpoint(endpoint.to_owned()).with_use_emulator(false);
    }
    if !has_credentials(&builder)? && !location.uses_instance() {
        return Err(SetupError::NoCredentials(
            "set AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY, or add \
             ?credentials=instance to the URL to use those of this machine",
        ));
    }
    check_addresses(&builder)?;
    let transport = HttpTransport::new(builder.get_config_value(&Key::Endpoint).as_deref());
    let builder = builder
        .with_container_name(&location.bucket)
        .with_client_options(transport.options(environment, "AZURE_")?)
        .with_http_connector(transport)
        .with_retry(no_retries());
    Ok(Bucket::new(builder.build()?))
}

/// Whether the variables give credentials. A client id alone is none, and no fault either: it
/// chooses among the identities of the instance.
fn has_credentials(builder: &MicrosoftAzureBuilder) -> Result<bool, SetupError> {
    let has = |key| builder.get_config_value(&key).is_some();
    let is_anonymous = is_on(builder.get_config_value(&Key::SkipSignature));
    if has(Key::AccessKey) || has(Key::SasKey) || has(Key::Token) || is_anonymous {
        return Ok(true);
    }
    let proof = if has(Key::FederatedTokenFile) {
        "AZURE_FEDERATED_TOKEN_FILE"
    } else if has(Key::ClientSecret) {
        "AZURE_CLIENT_SECRET"
    } else {
        return Ok(false);
    };
    is_complete(&[
        (proof, true),
        ("AZURE_CLIENT_ID", has(Key::ClientId)),
        ("AZURE_TENANT_ID", has(Key::AuthorityId)),
    ])
}

/// Checks the settings that become part of a URL.
fn check_addresses(builder: &MicrosoftAzureBuilder) -> Result<(), SetupError> {
    let get = |key| builder.get_config_value(&key);
    if get(Key::AccountName).is_none() && !is_on(get(Key::UseEmulator)) {
        return Err(SetupError::NoAccount);
    }
    for (name, key) in [("the account", Key::AccountName), ("AZURE_TENANT_ID", Key::AuthorityId)] {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if !get(key).unwrap_or_default().bytes().all(is_allowed) {
            return Err(SetupError::invalid(
                name,
                "may contain only letters, digits, '-', '.' and '_'",
            ));
        }
    }
    for (name, key) in [
        ("the endpoint (of the URL or AZURE_STORAGE_ENDPOINT)", Key::Endpoint),
        ("AZURE_AUTHORITY_HOST", Key::AuthorityHost),
        ("IDENTITY_ENDPOINT", Key::MsiEndpoint),
    ] {
        get(key).map_or(Ok(()), |url| check_url(name, &url))?;
    }
    Ok(())
}
