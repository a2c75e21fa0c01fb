//! Tells from files alone, without a handshake, whether a server would accept a client.

use rustls::{pki_types::UnixTime, server::danger::ClientCertVerifier as _};

use crate::{
    certificate::Certificate, error::TlsError, pem_files::Files, server_options::AllowedNames,
    verification::CertificateVerifier,
};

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

/// The subject of an authority that both `one` and `other` trust, if there is one.
///
/// # Errors
/// [`TlsError`] names the file that cannot be used.
pub fn common_authority(one: &Files, other: &Files) -> Result<Option<String>, TlsError> {
    let subjects = |files: &Files| {
        let all = files.authorities(&files.read()?)?;
        Ok::<Vec<_>, TlsError>(
            all.iter().filter_map(|der| Some(Certificate::read(der)?.subject)).collect(),
        )
    };
    let others = subjects(other)?;
    Ok(subjects(one)?.iter().find(|subject| others.contains(subject)).map(ToString::to_string))
}
