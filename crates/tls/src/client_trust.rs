//! Tells from files alone, without a handshake, whether a server would accept a client.

use rustls::{pki_types::UnixTime, server::danger::ClientCertVerifier as _};

use crate::{pem_files::Files, server_options::AllowedNames, verification::CertificateVerifier};

/// Whether a server with the authorities and revocation lists of `files` accepts their certificate
/// from a client; `false` if a file cannot be used.
#[must_use]
pub fn is_trusted_as_client(files: &Files) -> bool {
    let verified = || {
        let contents = files.read().ok()?;
        let chain = files.chain(&contents).ok()?;
        let (own, intermediates) = chain.split_first()?;
        let trusted = files.authorities(&contents).ok()?;
        let revoked = files.revoked(&contents).ok()?.unwrap_or_default();
        let verifier = CertificateVerifier::new(trusted, revoked, AllowedNames::default())?;
        verifier.verify_client_cert(own, intermediates, UnixTime::now()).ok()
    };
    verified().is_some()
}
