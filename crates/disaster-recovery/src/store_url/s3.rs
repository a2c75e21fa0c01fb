//! Sets up the client for Amazon S3 and for services with its API: endpoint, region, credentials.

use std::{net::IpAddr, path::Path, sync::Arc};

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};

use crate::store_url::{
    cloud_setup::{Bucket, check_url, is_complete, is_on, no_retries, read_text},
    credentials_file::CredentialsFile,
    environment::Environment,
    location::CloudLocation,
    setup_error::SetupError,
    transport::HttpTransport,
};

/// The endings that S3 reserves for the names of directory buckets and their access points.
const DIRECTORY_BUCKET: [&str; 2] = ["--x-s3", "--xa-s3"];

/// Makes no call.
pub(crate) fn connect(
    location: &CloudLocation,
    environment: &Environment,
) -> Result<Bucket, SetupError> {
    let mut builder = AmazonS3Builder::new();
    for (key, value) in environment.settings("AWS_")? {
        builder = builder.with_config(key, value);
    }
    let builder = with_address(builder, location)?;
    let transport = HttpTransport::new(builder.get_config_value(&Key::S3Endpoint).as_deref());
    let builder = with_credentials(builder, location, environment)?
        .with_client_options(transport.options(environment, "AWS_")?)
        .with_http_connector(transport)
        .with_retry(no_retries())
        // Objects are deleted one at a time. Some services lack the bulk call, and S3 reports its
        // refusals with the status 200.
        .with_disable_bulk_delete(true);
    let client = builder.clone().build()?;
    let with_checksum = builder
        .with_credentials(Arc::clone(client.credentials()))
        .with_checksum_algorithm(Checksum::SHA256)
        .build()?;
    Ok(Bucket {
        client: Arc::new(client),
        with_checksum: Some(Arc::new(with_checksum)),
        is_unordered: DIRECTORY_BUCKET.iter().any(|ending| location.bucket.ends_with(ending)),
    })
}

/// Sets bucket, region and endpoint. What the URL says wins over the variables.
fn with_address(
    mut builder: AmazonS3Builder,
    location: &CloudLocation,
) -> Result<AmazonS3Builder, SetupError> {
    let is_path_style = location.setting("path_style") != Some("false");
    builder = builder
        .with_bucket_name(&location.bucket)
        .with_virtual_hosted_style_request(!is_path_style);
    if let Some(region) = location.setting("region") {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = location.setting("endpoint") {
        builder = builder.with_config(Key::S3Endpoint, endpoint);
        if !endpoint.contains(".amazonaws.com") {
            // AWS_S3_EXPRESS would ask Amazon for a session, whatever the endpoint is.
            builder = builder.with_s3_express(false);
        }
    }
    let get = |key| builder.get_config_value(&key);
    let Some(endpoint) = get(Key::S3Endpoint).or_else(|| get(Key::Endpoint)) else {
        return check_region(&builder).map(|()| builder);
    };
    check_url("the endpoint (of the URL, AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL)", &endpoint)?;
    let endpoint = endpoint.trim_end_matches('/');
    let endpoint =
        if is_path_style { endpoint.to_owned() } else { with_bucket(endpoint, &location.bucket)? };
    Ok(builder.with_config(Key::S3Endpoint, endpoint))
}

/// Checks that the region can be part of the name of one of Amazon's hosts.
fn check_region(builder: &AmazonS3Builder) -> Result<(), SetupError> {
    let region = builder.get_config_value(&Key::Region).unwrap_or_default();
    if region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Ok(());
    }
    Err(SetupError::Region(region))
}

/// The endpoint with the bucket in its host name, unless it names the bucket already.
fn with_bucket(endpoint: &str, bucket: &str) -> Result<String, SetupError> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or_default();
    let host = rest.split([':', '/']).next().unwrap_or_default();
    if format!("{host}.").starts_with(&format!("{bucket}."))
        || rest.ends_with(&format!("/{bucket}"))
    {
        return Ok(endpoint.to_owned());
    }
    if host.starts_with('[') || host.parse::<IpAddr>().is_ok() {
        let fault = "puts the bucket into the host name, but the endpoint is an IP address; leave \
                     path_style out";
        return Err(SetupError::invalid("path_style=false", fault));
    }
    let endpoint = format!("{scheme}://{bucket}.{rest}");
    check_url("the bucket with path_style=false", &endpoint).map(|()| endpoint)
}

/// Chooses the credentials: keys, a role, a profile, or those of the instance if the URL says so.
fn with_credentials(
    builder: AmazonS3Builder,
    location: &CloudLocation,
    environment: &Environment,
) -> Result<AmazonS3Builder, SetupError> {
    let has = |key| builder.get_config_value(&key).is_some();
    let keys = [
        ("AWS_ACCESS_KEY_ID", has(Key::AccessKeyId)),
        ("AWS_SECRET_ACCESS_KEY", has(Key::SecretAccessKey)),
    ];
    if is_complete(&keys)? || is_on(builder.get_config_value(&Key::SkipSignature)) {
        return Ok(builder);
    }
    let has_role = is_complete(&[keys[0], keys[1], ("AWS_SESSION_TOKEN", has(Key::Token))])
        .and_then(|_no_keys| has_role(&builder, environment));
    if matches!(has_role, Ok(true)) {
        return Ok(builder);
    }
    if let Some(file) = CredentialsFile::find(environment)? {
        return Ok(builder.with_credentials(Arc::new(file)));
    }
    has_role?;
    if !location.uses_instance() {
        return Err(SetupError::NoCredentials(
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or add \
             ?credentials=instance to the URL to use those of this machine",
        ));
    }
    if let Some(url) = builder.get_config_value(&Key::MetadataEndpoint) {
        check_url("AWS_METADATA_ENDPOINT", &url)?;
    }
    Ok(builder)
}

/// Whether the variables give a web identity or the role of a container, in the order in which
/// `object_store` looks for them.
fn has_role(builder: &AmazonS3Builder, environment: &Environment) -> Result<bool, SetupError> {
    let get = |key| builder.get_config_value(&key);
    if is_complete(&[
        ("AWS_WEB_IDENTITY_TOKEN_FILE", get(Key::WebIdentityTokenFile).is_some()),
        ("AWS_ROLE_ARN", get(Key::RoleArn).is_some()),
    ])? {
        match get(Key::StsEndpoint) {
            Some(url) => check_url("AWS_ENDPOINT_URL_STS", &url)?,
            None => check_region(builder)?,
        }
        return Ok(true);
    }
    if let Some(path) = get(Key::ContainerCredentialsRelativeUri) {
        if !path.starts_with('/') || path.parse::<http::Uri>().is_err() {
            let name = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
            return Err(SetupError::invalid(name, "is not the path of a URL"));
        }
        return Ok(true);
    }
    const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    let url = get(Key::ContainerCredentialsFullUri);
    let token_file = get(Key::ContainerAuthorizationTokenFile);
    if token_file.is_none() && environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").is_some() {
        let fault = "is not supported: write the token to a file, and name that with \
                     AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
        return Err(SetupError::invalid("AWS_CONTAINER_AUTHORIZATION_TOKEN", fault));
    }
    is_complete(&[(FULL_URI, url.is_some()), (TOKEN_FILE, token_file.is_some())])?;
    let (Some(url), Some(token_file)) = (url, token_file) else { return Ok(false) };
    check_url(FULL_URI, &url)?;
    // The content is sent as a header, untrimmed. A file that is missing may still be mounted.
    if read_text(Path::new(&token_file)).is_ok_and(|token| token.contains(char::is_control)) {
        let name = format!("the file that {TOKEN_FILE} names");
        return Err(SetupError::invalid(name, "contains a line end; remove it"));
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_put_into_the_host_name_unless_the_endpoint_names_it() {
        for (endpoint, expected) in [
            ("https://store.example:9000", "https://bkt.store.example:9000"),
            ("https://bktstore.example", "https://bkt.bktstore.example"),
            ("https://bkt.store.example", "https://bkt.store.example"),
            ("http://127.0.0.1:9000/bkt", "http://127.0.0.1:9000/bkt"),
        ] {
            assert_eq!(with_bucket(endpoint, "bkt").expect(endpoint), expected);
        }
        for address in ["http://127.0.0.1:9000", "http://[::1]:9000"] {
            assert!(
                with_bucket(address, "bkt").expect_err(address).to_string().contains("path_style")
            );
        }
    }
}
