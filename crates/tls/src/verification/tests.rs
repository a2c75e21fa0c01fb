//! Verifies the certificates that `tests/certificates/make.sh` has made with OpenSSL.

use std::{path::PathBuf, time::Duration};

use rustls::pki_types::pem::PemObject as _;

use super::*;
use crate::{error_messages::explain, pem_files::Files};

fn path(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/certificates").join(file)
}

fn der(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(path(&format!("{name}.crt"))).expect("a certificate")
}

/// The verdict on a client with the certificate `name`, in the year 2100.
fn verdict(name: &str, trusted: &[&str], allowed: AllowedNames) -> String {
    let trusted = trusted.iter().map(|name| der(name)).collect();
    let verifier = CertificateVerifier::new(trusted, Arc::default(), allowed).expect("authorities");
    let now = UnixTime::since_unix_epoch(Duration::from_secs(4_102_444_800));
    let verified = verifier.verify_client_cert(&der(name), &[], now);
    verified.map_or_else(|error| explain(&error), |_verified| "accepted".to_owned())
}

#[test]
fn a_certificate_that_is_not_supported_gets_its_cause_and_a_command() {
    let all = ["ca", "ca-p521", "ca-rsa1024"];
    for (name, trusted, cause) in [
        ("version-1", &all[..], "version 1"),
        ("sha512", &all, "ECDSA and SHA-512"),
        ("sha1", &all, "SHA-1"),
        ("marked", &all, "CA:TRUE"),
        ("critical", &all, "critical extension"),
        ("any-usage", &all, "anyExtendedKeyUsage"),
        ("by-p521", &all, "authority with a key on the curve P-521"),
        ("by-rsa1024", &all, "authority with an RSA key of under 2048"),
        ("good", &["good"], "list its authority"),
    ] {
        let message = verdict(name, trusted, AllowedNames::default());
        assert!(message.contains(cause) && message.contains("`openssl "), "{name}: {message}");
    }
}

#[test]
fn an_authority_that_has_expired_certifies_nobody() {
    for trusted in [&["ca-of-a-day"][..], &["ca", "ca-of-a-day"]] {
        let message = verdict("by-of-a-day", trusted, AllowedNames::default());
        assert!(message.contains("an authority that expired on"), "{message}");
    }
    assert_eq!(verdict("good", &["ca", "ca-of-a-day"], AllowedNames::default()), "accepted");
}

#[test]
fn the_user_is_the_last_common_name_whatever_the_serial_number() {
    for name in ["good", "two-names", "long-serial"] {
        assert_eq!(verdict(name, &["ca"], AllowedNames::default()), "accepted");
        let user = Certificate::read(&der(name)).and_then(|certificate| certificate.name);
        assert_eq!(user.as_deref(), Some("ann"), "{name}");
    }
}

#[test]
fn one_allowed_name_suffices_and_each_kind_is_compared_with_its_own_field() {
    for (name, common_name, host, is_accepted) in [
        ("good", "ann", "other", true),
        ("good", "bob", "n1.example", true),
        ("good", "bob", "127.0.0.1", true),
        ("good", "n1.example", "ann", false),
        ("two-names", "Users", "other", false),
    ] {
        let allowed =
            AllowedNames { common_names: vec![common_name.into()], hosts: vec![host.into()] };
        let message = verdict(name, &["ca"], allowed);
        let wanted = if is_accepted { "accepted" } else { "no name that peer_cert_allowed_cn" };
        assert!(message.contains(wanted), "{common_name}, {host}: {message}");
    }
}

#[test]
fn the_first_of_chain_and_authorities_to_expire_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let text = |name| std::fs::read_to_string(path(&format!("{name}.crt"))).expect("reads");
    let chain = directory.path().join("chain.crt");
    std::fs::write(&chain, text("by-of-a-day") + &text("ca-of-a-day")).expect("written");
    for (certificate, authorities) in
        [(chain, None), (path("good.crt"), Some(path("ca-of-a-day.crt")))]
    {
        let files = Files { certificate: Some(certificate), authorities, ..Files::default() };
        let expiring = files.read().expect("reads").expiring();
        let names: Vec<_> = expiring.iter().filter_map(|one| one.name.as_deref()).collect();
        assert_eq!(names, ["ann", "ca-of-a-day"]);
    }
}

#[test]
fn own_files_that_are_not_supported_get_their_cause_and_a_command() {
    let directory = tempfile::tempdir().expect("a directory");
    let key = directory.path().join("key");
    let pem = |head| {
        format!("-----BEGIN EC PRIVATE KEY-----\n{head}AAAA\n-----END EC PRIVATE KEY-----\n")
    };
    let usable = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    for (certificate, text, cause) in [
        ("p521.crt", pem(""), "P-521"),
        ("good.crt", pem(""), "without its public part"),
        ("good.crt", pem("Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n"), "passphrase"),
        ("version-1.crt", usable, "version 1"),
    ] {
        std::fs::write(&key, text).expect("written");
        let (certificate, key) = (Some(path(certificate)), Some(key.clone()));
        let files = Files { certificate, key, ..Files::default() };
        let message = files.identity(&files.read().expect("reads")).expect_err(cause).to_string();
        assert!(message.contains(cause) && message.contains("`openssl "), "{message}");
    }
}

#[test]
fn a_revocation_list_of_version_1_is_named_and_a_truncated_one_refused() {
    let pem = std::fs::read(path("version-1.crl")).expect("reads");
    let der = rustls::pki_types::CertificateRevocationListDer::from_pem_slice(&pem).expect("PEM");
    for file in [&pem[..], &der] {
        let message = RevocationLists::read(file).expect_err("is refused");
        assert!(message.contains("version 1") && message.contains("crlnumber"), "{message}");
    }
    assert!((0..der.len()).all(|len| RevocationLists::read(&der[..len]).is_err()));
}
