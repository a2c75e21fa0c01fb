//! A service with an authority of its own, and a machine that trusts none.

use std::{env, fs, process::Command, sync::Arc};

use mainstay_world::ObjectErrorKind;
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};

use crate::mock::{KEYS, Mock, refusal};

/// A server with a self-signed certificate for `host`, and a file with that certificate.
fn private_server(host: &str) -> (Mock, tempfile::NamedTempFile) {
    let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).expect("a name");
    parameters.distinguished_name.push(rcgen::DnType::OrganizationName, host);
    let key = rcgen::KeyPair::generate().expect("a key");
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    #[expect(deprecated, reason = "the provider with post-quantum algorithms needs cmake")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|config| {
            config
                .with_no_client_auth()
                .with_single_cert(vec![certificate.der().clone()], key.into())
        });
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, certificate.pem()).expect("writes");
    (Mock::start_with(Some(Arc::new(config.expect("is complete")))), file)
}

fn trusting(file: &tempfile::NamedTempFile) -> [(&str, &str); 3] {
    [KEYS[0], KEYS[1], ("AWS_CA_BUNDLE", file.path().to_str().expect("a plain name"))]
}

#[tokio::test]
async fn a_private_authority_is_named_with_the_remedy_which_works() {
    let (mock, own) = private_server("127.0.0.1");
    let (misnamed, other) = private_server("store.example");
    let store = mock.open(&mock.url(), &trusting(&other));
    let error = store.create("a", "1".into()).await.expect_err("it is not trusted");
    assert_eq!(error.kind, ObjectErrorKind::Refused);
    assert!(error.why.contains("certificate") && error.why.contains("AWS_CA_BUNDLE"), "{error}");
    mock.open(&mock.url(), &trusting(&own)).create("a", "1".into()).await.expect("it is trusted");

    let store = misnamed.open(&misnamed.url(), &trusting(&other));
    let error = store.list("", "").await.expect_err("it has another name");
    assert!(error.why.contains("another host") && error.why.contains("store.example"), "{error}");
    fs::write(&own, "no certificate").expect("writes");
    assert!(refusal(&mock.url(), &trusting(&own)).contains("AWS_CA_BUNDLE"));
}

/// The trust store is chosen by variables of the process, so the test runs itself in another one.
#[tokio::test]
async fn without_a_trust_store_only_a_store_that_needs_one_is_refused() {
    const NAME: &str = "certificates::without_a_trust_store_only_a_store_that_needs_one_is_refused";
    const EMPTY: &str = "/dev/null";
    if env::var_os("SSL_CERT_FILE").is_none_or(|file| file != EMPTY) {
        let mut command = Command::new(env::current_exe().expect("the test has a program"));
        command.args(["--exact", NAME]).env("SSL_CERT_FILE", EMPTY).env_remove("SSL_CERT_DIR");
        let output = command.output().expect("it runs").stdout;
        let output = String::from_utf8_lossy(&output);
        assert!(output.contains("1 passed"), "{output}");
        return;
    }
    Mock::start().store().create("a", "1".into()).await.expect("http needs no authority");
    let (mock, own) = private_server("127.0.0.1");
    assert!(refusal(&mock.url(), &KEYS).contains("ca-certificates"));
    mock.open(&mock.url(), &trusting(&own)).create("a", "1".into()).await.expect("it is trusted");
}
