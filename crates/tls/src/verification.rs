//! Verifies the certificate of the other end.
//!
//! webpki builds and verifies the chain. This module refuses more: an expired authority, a
//! certificate in any revocation list, a name that is not allowed. It accepts one thing more, as
//! etcd and curl do: a self-signed certificate that is itself trusted, even if it is marked as an
//! authority (as `openssl req -x509` makes them).

use std::{iter, sync::Arc};

use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::{
    certificate::{Certificate, date},
    certificate_errors::{self, refusal},
    cryptography,
    revocation::{CertificateId, RevocationLists},
    server_options::AllowedNames,
};

/// Verifies servers and clients.
#[derive(Debug)]
pub(crate) struct CertificateVerifier {
    trusted: Vec<TrustedAuthority>,
    subjects: Vec<DistinguishedName>,
    lists: Arc<RevocationLists>,
    allowed: AllowedNames,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a client without a certificate is refused.
    pub(crate) demands_certificate: bool,
}

/// A trusted authority.
#[derive(Debug)]
struct TrustedAuthority {
    der: CertificateDer<'static>,
    anchor: TrustAnchor<'static>,
    certificate: Option<Certificate>,
}

impl TrustedAuthority {
    fn has_expired(&self, now: UnixTime) -> bool {
        self.certificate.as_ref().is_some_and(|own| now.as_secs() > own.not_after.as_secs())
    }
}

impl CertificateVerifier {
    /// `None` if none of the `authorities` can be read.
    pub(crate) fn new(
        authorities: Vec<CertificateDer<'static>>,
        lists: Arc<RevocationLists>,
        allowed: AllowedNames,
    ) -> Option<Self> {
        let read = |der: CertificateDer<'static>| {
            let anchor = anchor_from_trusted_cert(&der).ok()?.to_owned();
            Some(TrustedAuthority { anchor, certificate: Certificate::read(&der), der })
        };
        let trusted: Vec<_> = authorities.into_iter().filter_map(read).collect();
        let subject = |one: &TrustedAuthority| DistinguishedName::in_sequence(&one.anchor.subject);
        let subjects = trusted.iter().map(subject).collect();
        let algorithms = cryptography().signature_verification_algorithms;
        let demands_certificate = true;
        let this = Self { trusted, subjects, lists, allowed, algorithms, demands_certificate };
        (!this.trusted.is_empty()).then_some(this)
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed =
            EndEntityCert::try_from(leaf).map_err(|error| certificate_errors::of_error(&error))?;
        let current = self.trusted.iter().filter(|one| !one.has_expired(now));
        let anchors: Vec<_> = current.map(|one| one.anchor.clone()).collect();
        let lists = self.lists.all();
        let (algorithms, options) = (self.algorithms.all, RevocationLists::options(&lists));
        let verified =
            parsed.verify_for_usage(algorithms, &anchors, intermediates, now, usage, options, None);
        if let Err(error) = verified {
            self.reconsider(&error, leaf, intermediates, now)?;
        }
        if self.lists.lists_any(&CertificateId::of_chain(iter::once(leaf).chain(intermediates))) {
            return Err(CertificateError::Revoked.into());
        }
        self.check_name(leaf, &parsed)
    }

    /// Accepts a certificate that was refused with `error` if it is self-signed, trusted and valid
    /// at this time. Otherwise finds the cause.
    fn reconsider(
        &self,
        error: &webpki::Error,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        use webpki::Error::{CaUsedAsEndEntity, CertRevoked, UnknownIssuer};

        let Some(own) = Certificate::read(leaf) else {
            return Err(certificate_errors::of_error(error));
        };
        let is_listed = self.trusted.iter().any(|known| known.der == *leaf);
        match (error, own.is_self_signed, is_listed) {
            (CertRevoked, ..) => Err(certificate_errors::of_error(error)),
            (_, true, true) => check_dates(&own, now),
            (UnknownIssuer | CaUsedAsEndEntity, true, false) => {
                Err(refusal("is self-signed and not trusted here"))
            }
            (UnknownIssuer, false, true) => Err(refusal(
                "is listed as trusted, which suffices only if it is self-signed; list its \
                 authority, which `openssl x509 -in FILE -noout -issuer` names",
            )),
            _ => {
                let others = intermediates.iter().filter_map(|der| Certificate::read(der));
                Err(self.cause(error, &iter::once(own).chain(others).collect::<Vec<_>>(), now))
            }
        }
    }

    fn cause(&self, error: &webpki::Error, chain: &[Certificate], now: UnixTime) -> Error {
        let issuers = self.trusted.iter().filter_map(|one| one.certificate.as_ref());
        let issuers: Vec<_> =
            issuers.filter(|issuer| chain.iter().any(|one| one.issuer == issuer.subject)).collect();
        let last_day = issuers.iter().map(|issuer| issuer.not_after).max();
        match last_day.filter(|last| now.as_secs() > last.as_secs()) {
            Some(last) if *error == webpki::Error::UnknownIssuer => refusal(format!(
                "was signed by an authority that expired on {}; renew the authority",
                date(last)
            )),
            _ => certificate_errors::of_chain(error, chain, &issuers),
        }
    }

    fn check_name(&self, der: &[u8], parsed: &EndEntityCert<'_>) -> Result<(), Error> {
        if self.allowed.is_unrestricted() {
            return Ok(());
        }
        let AllowedNames { common_names, hosts } = &self.allowed;
        let own = Certificate::read(der).and_then(|own| own.common_name).unwrap_or_default();
        let is_for = |host: &String| {
            ServerName::try_from(host.as_str())
                .is_ok_and(|host| parsed.verify_is_valid_for_subject_name(&host).is_ok())
        };
        if common_names.iter().any(|name| **name == *own) || hosts.iter().any(is_for) {
            return Ok(());
        }
        Err(refusal(format!(
            "has the common name \"{}\", and no name that peer_cert_allowed_cn or \
             peer_cert_allowed_hostname allows",
            own.escape_debug()
        )))
    }
}

fn check_dates(certificate: &Certificate, now: UnixTime) -> Result<(), Error> {
    let not_after = UnixTime::since_unix_epoch(certificate.not_after);
    let not_before = UnixTime::since_unix_epoch(certificate.not_before);
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
    }
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
    }
    Ok(())
}

/// The methods that the two traits of rustls have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signed, &self.algorithms)
                .map_err(|error| certificate_errors::of_key(certificate).unwrap_or(error))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signed, &self.algorithms)
                .map_err(|error| certificate_errors::of_key(certificate).unwrap_or(error))
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, KeyUsage::server_auth(), now)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ClientCertVerifier for CertificateVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.demands_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates, KeyUsage::client_auth(), now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

#[cfg(test)]
mod tests;
