//! Decides whether etcd would serve keys through its JSON gateway.
//!
//! The gateway is a client of etcd's own gRPC port. Where that demands certificates, a plain URL in
//! `listen-client-http-urls` is the only way to the keys without one, so the node opens it only if
//! etcd certainly would.

use std::path::PathBuf;

use mainstay_node::Options;
use mainstay_tls::{Files, is_trusted_as_client};

use super::{settings::Settings, value::Value};

/// Sets `grpc_gateway` in `options`, which already have the URLs and the files for TLS.
pub(super) fn translate(
    settings: &mut Settings,
    is_from_file: bool,
    options: &mut Options,
    warnings: &mut Vec<String>,
) {
    let given = settings.take("enable-grpc-gateway").map(|value| value == Value::Bool(true));
    let own_certificate = settings.take_text("client-cert-file").map(PathBuf::from);
    settings.take("client-key-file");
    options.listen.grpc_gateway = given;

    let (listen, tls) = (&options.listen, &options.security.client);
    let is_guarded = tls.trusted_ca_file.is_some()
        && listen.listen_client_urls.iter().flatten().all(|url| has_tls(url));
    let plain = listen.listen_client_http_urls.iter().flatten().find(|url| !has_tls(url));
    let Some(plain) = plain.filter(|_url| is_guarded && given != Some(false)) else { return };
    let files = Files {
        certificate: own_certificate.or_else(|| tls.cert_file.clone()),
        key: None,
        authorities: tls.trusted_ca_file.clone(),
        revoked: tls.crl_file.clone(),
    };
    let why = if is_from_file && given.is_none() {
        "a file without enable-grpc-gateway switches it off in etcd 3.4; set that key to true"
    } else if !is_trusted_as_client(&files) {
        "etcd's gateway would be refused with its own certificate; give client-cert-file one for \
         clients from trusted-ca-file"
    } else {
        return;
    };
    warnings.push(format!(
        "the JSON gateway is off, since {plain} would serve all keys without a certificate: {why} \
         if that is wanted"
    ));
    options.listen.grpc_gateway = Some(false);
}

fn has_tls(url: &str) -> bool {
    url.split_once(':').is_some_and(|(scheme, _rest)| scheme.ends_with(['s', 'S']))
}
