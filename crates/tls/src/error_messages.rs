//! Turns TLS errors into messages that say what to do.
//!
//! Each text continues a sentence about the other end: "https://n1:2379 cannot be reached: its
//! certificate expired on 2026-01-01T00:00:00Z". An alert is all that the other end tells about its
//! reason, so the texts for alerts are less precise.

use std::{io, time::Duration};

use rustls::{
    AlertDescription, CertificateError, Error, PeerIncompatible,
    pki_types::{ServerName, UnixTime},
};

use crate::{
    certificate::date,
    certificate_errors::{CertificateRefusalReason, NEW_KEY, describe},
};

/// The alerts that are only sent during a handshake, because of the certificate of this end.
const CERTIFICATE_ALERTS: [AlertDescription; 8] = [
    AlertDescription::CertificateRequired,
    AlertDescription::CertificateExpired,
    AlertDescription::UnknownCA,
    AlertDescription::BadCertificate,
    AlertDescription::CertificateRevoked,
    AlertDescription::UnsupportedCertificate,
    AlertDescription::CertificateUnknown,
    AlertDescription::DecryptError,
];

/// The error with its explanation, if it is one of TLS. Its kind is `PermissionDenied` if one end
/// refuses the certificate of the other, which happens before any request is read.
pub(crate) fn explained(error: io::Error) -> io::Error {
    let Some(tls) = tls_error(&error) else { return error };
    let is_about_certificates = match tls {
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => true,
        Error::AlertReceived(alert) => CERTIFICATE_ALERTS.contains(alert),
        _ => false,
    };
    let kind = if is_about_certificates {
        io::ErrorKind::PermissionDenied
    } else {
        io::ErrorKind::InvalidData
    };
    io::Error::new(kind, explain(tls))
}

/// The error of a handshake with its explanation.
pub(crate) fn explained_handshake(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::UnexpectedEof => {
            io::Error::new(kind, "it closed the connection during the TLS handshake")
        }
        _ => explained(error),
    }
}

/// Whether the other end does not speak TLS, as far as one can tell during a handshake.
pub(crate) fn is_plain_text_peer(error: &io::Error) -> bool {
    match tls_error(error) {
        Some(tls) => matches!(tls, Error::InvalidMessage(_)),
        None => matches!(
            error.kind(),
            io::ErrorKind::UnexpectedEof
                | io::ErrorKind::ConnectionReset
                | io::ErrorKind::ConnectionAborted
                | io::ErrorKind::BrokenPipe
        ),
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

pub(crate) fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(certificate) => of_certificate(certificate),
        Error::NoCertificatesPresented => {
            "it presented no certificate; a client that has one withholds it if its \
             authority is not trusted here, or its key is on the curve P-521"
                .to_owned()
        }
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::InvalidMessage(_) => "it does not speak TLS".to_owned(),
        Error::PeerIncompatible(why) => of_incompatibility(why),
        Error::PeerMisbehaved(_)
        | Error::InappropriateMessage { .. }
        | Error::InappropriateHandshakeMessage { .. } => {
            "it sent a message that violates the TLS protocol".to_owned()
        }
        other => format!("TLS failed: {other}"),
    }
}

pub(crate) fn of_certificate(error: &CertificateError) -> String {
    let date = |time: &UnixTime| date(Duration::from_secs(time.as_secs()));
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("its certificate expired on {}", date(not_after))
        }
        CertificateError::NotValidYetContext { not_before, time } => format!(
            "its certificate is not valid before {}, and the clock here says {}",
            date(not_before),
            date(time)
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = if presented.is_empty() {
                "has no alternative names".to_owned()
            } else {
                let names: Vec<_> = presented.iter().map(|name| bare_name(name)).collect();
                format!("is for {}", names.join(", "))
            };
            format!(
                "its certificate {names}, and not for {host}; dial a name that it has, or issue it \
                 again with `openssl x509 -req -extfile <(echo subjectAltName={kind}:{host})`",
                host = expected.to_str(),
                kind = if matches!(expected, ServerName::IpAddress(_)) { "IP" } else { "DNS" },
            )
        }
        CertificateError::UnknownIssuer => {
            "its certificate was signed by an authority that is not trusted here".to_owned()
        }
        CertificateError::Revoked => "its certificate was revoked".to_owned(),
        CertificateError::InvalidPurposeContext { .. } | CertificateError::InvalidPurpose => {
            "its certificate is not for this purpose; a client's needs the extended key usage \
             clientAuth, a server's serverAuth, and anyExtendedKeyUsage does not count; issue it \
             again with `openssl x509 -req -extfile <(echo extendedKeyUsage=serverAuth,clientAuth)`"
                .to_owned()
        }
        CertificateError::BadEncoding => "its certificate cannot be read".to_owned(),
        CertificateError::Other(other) => {
            let cause = other.0.downcast_ref::<CertificateRefusalReason>().map(ToString::to_string);
            let cause = cause.or_else(|| Some(describe(other.0.downcast_ref()?).to_owned()));
            format!("its certificate {}", cause.as_deref().unwrap_or("is not valid"))
        }
        CertificateError::BadSignature => {
            "it does not have the private key of its certificate".to_owned()
        }
        _ => "its certificate is not valid; `openssl verify -CAfile AUTHORITY FILE` checks it"
            .to_owned(),
    }
}

/// webpki reports names in forms such as `DnsName("n1")` and `IpAddress(10.0.0.1)`.
fn bare_name(reported: &str) -> String {
    let inner = reported.split_once('(').and_then(|(_kind, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(reported).trim_matches('"').escape_debug().to_string()
}

fn of_incompatibility(why: &PeerIncompatible) -> String {
    match why {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "it offers no cipher suite with ECDHE and AES-GCM or ChaCha20 for this key".to_owned()
        }
        PeerIncompatible::NoKxGroupsInCommon => {
            "it offers neither X25519 nor P-256 for the exchange of keys".to_owned()
        }
        PeerIncompatible::NoSignatureSchemesInCommon
        | PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon => {
            format!("it does not support the type of this end's key; {NEW_KEY}")
        }
        PeerIncompatible::Tls12NotOfferedOrEnabled
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig => {
            "it offers no version of TLS that tls_min_version and tls_max_version allow here"
                .to_owned()
        }
        _ => "it speaks neither TLS 1.2 nor TLS 1.3, or lacks an extension of them".to_owned(),
    }
}

fn of_alert(alert: AlertDescription) -> String {
    let why = match alert {
        AlertDescription::CertificateRequired => {
            return "it demands a certificate, and none was presented to it".to_owned();
        }
        AlertDescription::NoApplicationProtocol => {
            return "it serves another protocol on this port".to_owned();
        }
        AlertDescription::CertificateExpired => "has expired or is not valid yet",
        AlertDescription::UnknownCA => "was signed by an authority that it does not trust",
        AlertDescription::BadCertificate => {
            "is not valid for the name that was dialled, or not trusted"
        }
        AlertDescription::CertificateRevoked => "was revoked",
        AlertDescription::UnsupportedCertificate => "is not for this purpose",
        AlertDescription::CertificateUnknown => {
            "is not acceptable, for example self-signed; its log has the cause"
        }
        AlertDescription::DecryptError => {
            "has a signature that it cannot verify, for example of ECDSA with SHA-512; issue it \
             again with `openssl x509 -req -sha256`"
        }
        AlertDescription::ProtocolVersion => {
            return "it has no version of TLS in common with this end, which speaks 1.2 and 1.3 \
                    unless tls_min_version or tls_max_version is set"
                .to_owned();
        }
        AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity => {
            return "it demands a certificate, or has no cipher suite, curve or type of key in \
                    common with this end, for example because its key is on the curve P-521"
                .to_owned();
        }
        other => {
            let number = u8::from(other);
            return format!("it ended the connection with TLS alert {number}; its log may say why");
        }
    };
    format!("it refuses the certificate that was presented to it, which {why}")
}
