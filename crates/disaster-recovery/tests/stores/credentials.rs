//! Credentials are used whole or refused by name. Refused stores make no call.

use std::fs;

use mainstay_world::ObjectErrorKind;

use crate::mock::{KEYS, Mock, environment, refusal};

const S3: &str = "s3://bkt?credentials=instance&endpoint=http://127.0.0.1:1";
const GOOGLE: &str = "gs://bkt?credentials=instance&endpoint=http://127.0.0.1:1";
const AZURE: &str = "az://bkt?credentials=instance&account=a&endpoint=http://127.0.0.1:1";

/// A file with `text`, and its path.
fn file(text: &str) -> (tempfile::NamedTempFile, String) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, text).expect("writes");
    let path = file.path().to_string_lossy().into_owned();
    (file, path)
}

#[test]
fn opening_without_credentials_fails_and_names_the_remedy() {
    let switches = ["AWS", "GOOGLE", "AZURE"].map(|cloud| format!("{cloud}_SKIP_SIGNATURE"));
    let switched_off = switches.each_ref().map(|name| (name.as_str(), "0"));
    for (url, remedy) in [
        (S3, "AWS_ACCESS_KEY_ID"),
        (GOOGLE, "GOOGLE_APPLICATION_CREDENTIALS"),
        (AZURE, "AZURE_STORAGE_ACCOUNT_KEY"),
    ] {
        for variables in [&[][..], &switched_off] {
            let refusal = refusal(&url.replace("credentials=instance&", ""), variables);
            assert!(refusal.contains(remedy) && refusal.contains("?credentials=instance"));
        }
    }
    assert!(!format!("{:?}", environment(&KEYS)).contains("hunter"));
}

#[tokio::test]
async fn white_space_around_a_value_is_dropped() {
    let mock = Mock::start();
    let variables = [
        ("AWS_ACCESS_KEY_ID", "id\n"),
        ("AWS_SECRET_ACCESS_KEY", "s\u{e9}cret\r\n"),
        ("AWS_SESSION_TOKEN", " token\n"),
        ("AWS_REGION", "eu-1\n"),
        ("GOOGLE_BEARER_TOKEN", "token\n"),
        ("AZURE_STORAGE_ACCOUNT_NAME", "account\n"),
        ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5\n"),
    ];
    for (scheme, parts) in [
        ("gs", ["Bearer", " token"]),
        ("az", ["SharedKey", " account:"]),
        ("s3", ["Credential=id/", "/eu-1/s3/"]),
    ] {
        let store = mock.open(&format!("{scheme}://bkt?endpoint={}", mock.endpoint), &variables);
        store.create(scheme, "1".into()).await.expect(scheme);
        let authorization = mock.header("authorization");
        assert!(parts.iter().all(|part| authorization.contains(part)), "{authorization}");
    }
    assert_eq!(mock.header("x-amz-security-token"), "token");
}

#[test]
fn a_value_that_cannot_be_sent_is_refused_by_its_name() {
    for (url, name) in [
        (S3, "AWS_ACCESS_KEY_ID"),
        (S3, "AWS_SECRET_ACCESS_KEY"),
        (S3, "AWS_SESSION_TOKEN"),
        (S3, "AWS_REGION"),
        (S3, "AWS_SSE_KMS_KEY_ID"),
        (GOOGLE, "GOOGLE_BEARER_TOKEN"),
        (AZURE, "AZURE_STORAGE_ACCOUNT_NAME"),
        (AZURE, "AZURE_STORAGE_TOKEN"),
    ] {
        for value in ["hunter\n2", "hunter\u{0}2", "hunter\u{7f}", "hunter\u{fffd}"] {
            assert!(refusal(url, &[KEYS[0], KEYS[1], (name, value)]).contains(name), "{name}");
        }
    }
    for (url, variable, part) in [
        ("s3://bkt?region=eu%20west", KEYS[0], "region"),
        ("s3://bkt", ("AWS_ENDPOINT_URL", "127.0.0.1:1"), "AWS_ENDPOINT_URL"),
        ("s3://bkt?endpoint=http://127.0.0.1:99999", KEYS[0], "endpoint"),
        ("gs://bkt?endpoint=http://127.0.0.1:1/a%20b", KEYS[0], "endpoint"),
        ("az://bkt?account=a%20b", ("AZURE_STORAGE_TOKEN", "hunter2"), "account"),
        (S3, ("AWS_PROXY_URL", "http://hunter2@"), "AWS_PROXY_URL"),
    ] {
        assert!(refusal(url, &[KEYS[0], KEYS[1], variable]).contains(part), "{url}");
    }
}

#[test]
fn half_set_credentials_name_the_other_half_even_if_the_instance_is_allowed() {
    const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
    const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    for (url, set, missing) in [
        (S3, &["AWS_ACCESS_KEY_ID"][..], "set AWS_SECRET_ACCESS_KEY,"),
        (S3, &["AWS_SECRET_ACCESS_KEY"], "set AWS_ACCESS_KEY_ID,"),
        (S3, &["AWS_SESSION_TOKEN"], "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY,"),
        (S3, &["AWS_WEB_IDENTITY_TOKEN_FILE"], "set AWS_ROLE_ARN,"),
        (S3, &["AWS_ROLE_ARN"], "set AWS_WEB_IDENTITY_TOKEN_FILE,"),
        (S3, &[FULL_URI], TOKEN_FILE),
        (S3, &[FULL_URI, "AWS_CONTAINER_AUTHORIZATION_TOKEN"], TOKEN_FILE),
        (S3, &[TOKEN_FILE], FULL_URI),
        (S3, &["AWS_PROFILE"], "AWS_SHARED_CREDENTIALS_FILE"),
        (AZURE, &["AZURE_CLIENT_SECRET"], "set AZURE_CLIENT_ID and AZURE_TENANT_ID,"),
        (AZURE, &["AZURE_FEDERATED_TOKEN_FILE", "AZURE_CLIENT_ID"], "set AZURE_TENANT_ID,"),
        ("az://bkt", &["AZURE_STORAGE_ACCOUNT_KEY"], "AZURE_STORAGE_ACCOUNT_NAME"),
        (GOOGLE, &["GOOGLE_APPLICATION_CREDENTIALS"], "readable file"),
    ] {
        let variables: Vec<_> = set.iter().map(|name| (*name, "hunter2")).collect();
        let refusal = refusal(url, &variables);
        assert!(refusal.contains(missing), "{refusal}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_refused_with_the_reason() {
    const PROFILES: &str = "AWS_SHARED_CREDENTIALS_FILE";
    const KEY: &str = "GOOGLE_APPLICATION_CREDENTIALS";
    for (url, name, text, reason) in [
        (S3, PROFILES, "[default]\naws_access_key_id=hunter1", "aws_secret_access_key is missing"),
        (S3, PROFILES, "[other]\naws_access_key_id=hunter1", "[default]"),
        (S3, PROFILES, "[default]\naws_access_key_id=hunter\r1", "control character"),
        (S3, PROFILES, "[default]\nrole_arn=hunter1", "role_arn is not supported"),
        (GOOGLE, KEY, r#"{"type": "external_account"}"#, "external_account, which is not"),
        (GOOGLE, KEY, r#""hunter2""#, "JSON key"),
    ] {
        let (_file, path) = file(text);
        let refusal = refusal(url, &[(name, &path)]);
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[tokio::test]
async fn a_profile_is_read_again_for_each_call() {
    let mock = Mock::start();
    let profile =
        |id| format!("\u{feff}[backup]\r\naws_access_key_id={id}\r\naws_secret_access_key=b");
    let (_file, path) = file(&profile("old"));
    let variables = [("AWS_SHARED_CREDENTIALS_FILE", &*path), ("AWS_PROFILE", "backup")];
    let store = mock.open(&mock.url(), &variables);
    fs::write(&path, profile("new")).expect("writes");
    store.list("", "").await.expect("it lists");
    assert!(mock.header("authorization").contains("Credential=new/"));
    fs::write(&path, profile("n\u{1}w")).expect("writes");
    let error = store.list("", "").await.expect_err("the id cannot be sent");
    assert!(error.kind == ObjectErrorKind::Refused && error.why.contains(&path), "{error}");
}

#[tokio::test]
async fn a_token_file_with_a_line_end_is_refused_at_the_start_and_fails_calls_later() {
    let mock = Mock::start();
    let (_file, path) = file("hunter2\n");
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*mock.endpoint),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &*path),
    ];
    assert!(refusal(&mock.url(), &variables).contains("line end"));
    fs::write(&path, "hunter2").expect("writes");
    let store = mock.open(&mock.url(), &variables);
    fs::write(&path, "hunter2\n").expect("writes");
    let error = store.list("", "").await.expect_err("the token cannot be sent");
    assert!(error.why.contains("line end"), "{error}");
}
