//! Finds out why a certificate was refused, and which command gives one that works.
//!
//! Each text continues "its certificate". Nothing here decides whether a certificate is accepted.

use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

use crate::certificate::Certificate;

/// How to get a key that every part of Mainstay supports.
pub(crate) const NEW_KEY: &str =
    "make a new key with `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`";

/// The reason for a refusal, in words.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct CertificateRefusalReason(String);

/// The error of rustls that carries `cause`.
pub(crate) fn refusal(cause: impl Into<String>) -> Error {
    CertificateError::Other(OtherError(Arc::new(CertificateRefusalReason(cause.into())))).into()
}

/// The error for a `chain`, leaf first, whose possible `issuers` are trusted.
pub(crate) fn of_chain(
    error: &webpki::Error,
    chain: &[Certificate],
    issuers: &[&Certificate],
) -> Error {
    use webpki::Error::{
        InvalidSignatureForPublicKey, UnsupportedSignatureAlgorithmContext,
        UnsupportedSignatureAlgorithmForPublicKeyContext,
    };

    if !matches!(
        error,
        InvalidSignatureForPublicKey
            | UnsupportedSignatureAlgorithmContext(_)
            | UnsupportedSignatureAlgorithmForPublicKeyContext(_)
    ) {
        return of_error(error);
    }
    let mut signers = chain.iter().skip(1).chain(issuers.iter().copied());
    if let Some(key) = signers.find_map(|signer| signer.unsupported_key) {
        return refusal(format!(
            "was signed by an authority with {key}, which is not supported; for a new authority, \
             {NEW_KEY}"
        ));
    }
    let mut signed = chain.iter().filter(|one| !one.is_self_signed);
    match signed.find_map(|one| one.unsupported_signature) {
        Some(method) => refusal(format!(
            "or one of its chain was signed with {method}, which is not supported; issue it again \
             with `openssl x509 -req -sha256`"
        )),
        None => of_error(error),
    }
}

/// The error for a certificate whose own key is not supported.
pub(crate) fn of_key(der: &[u8]) -> Option<Error> {
    let key = Certificate::read(der)?.unsupported_key?;
    Some(refusal(format!("has {key}, which is not supported; {NEW_KEY}")))
}

/// The error for one of webpki. Those with an alert of their own keep their kind, so that the other
/// end learns the reason, too.
pub(crate) fn of_error(error: &webpki::Error) -> Error {
    use webpki::Error::{
        CertExpired, CertNotValidYet, CertRevoked, EmptyEkuExtension, RequiredEkuNotFoundContext,
        UnknownIssuer,
    };

    Error::InvalidCertificate(match *error {
        CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        CertRevoked => CertificateError::Revoked,
        UnknownIssuer => CertificateError::UnknownIssuer,
        EmptyEkuExtension | RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        _ => return refusal(describe(error)),
    })
}

/// The cause behind an error of webpki that rustls has no name for.
pub(crate) const fn describe(error: &webpki::Error) -> &'static str {
    use webpki::Error as Of;

    match error {
        Of::UnsupportedCertVersion => {
            "is of X.509 version 1, without extensions, which is not supported; issue it again \
             with `openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE)`"
        }
        Of::CaUsedAsEndEntity => {
            "is marked as an authority (CA:TRUE); issue it again with \
             `openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE)`"
        }
        Of::EndEntityUsedAsCa => {
            "was signed by a certificate that is no authority; issue that one again with \
             `openssl x509 -req -extfile <(echo basicConstraints=critical,CA:TRUE)`"
        }
        Of::UnsupportedCriticalExtension => {
            "or one of its chain has a critical extension that is not supported, such as \
             certificatePolicies; `openssl x509 -in FILE -noout -text` shows it; issue the \
             certificate again without the word critical there"
        }
        Of::InvalidSignatureForPublicKey | Of::SignatureAlgorithmMismatch => {
            "has a signature that does not fit the trusted authority of that name, which may have \
             got a new key; check it with `openssl verify -CAfile AUTHORITY FILE`"
        }
        Of::UnsupportedSignatureAlgorithmContext(_)
        | Of::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "or one of its chain was signed by a method that is not supported; issue it again with \
             `openssl x509 -req -sha256`, by an authority with an RSA, P-256, P-384 or Ed25519 key"
        }
        Of::NameConstraintViolation => {
            "has a name that its authority may not certify; \
             `openssl x509 -in AUTHORITY -noout -ext nameConstraints` shows the permitted ones"
        }
        Of::PathLenConstraintViolated | Of::MaximumPathDepthExceeded => {
            "has a longer chain than is permitted; let an authority nearer to the root issue it"
        }
        Of::InvalidCrlSignatureForPublicKey
        | Of::IssuerNotCrlSigner
        | Of::UnsupportedCrlSignatureAlgorithmContext(_)
        | Of::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_) => {
            "cannot be checked, because the revocation list of its authority has a signature that \
             cannot be verified; write the list again with `openssl ca -gencrl -md sha256`, by an \
             authority with the key usage cRLSign"
        }
        _ => {
            "or one of its chain does not follow RFC 5280; \
             `openssl verify -x509_strict -CAfile AUTHORITY FILE` checks it"
        }
    }
}
