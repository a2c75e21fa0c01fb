//! Turns TLS errors into messages that say what to do.
//!
//! Each text continues a sentence about the other end: "https://n1:2379 cannot be reached: its
//! certificate expired on 2026-01-01T00:00:00Z". An alert is all that the other end tells about its
//! reason, so the texts for alerts are less precise.

use std::{io, time::Duration};

use rustls::{AlertDescription, CertificateError, Error, pki_types::UnixTime};

use crate::{certificate::date, verification::SelfSigned};

/// The alerts that are only sent during a handshake, because of the certificate of this end.
const CERTIFICATE_ALERTS: [AlertDescription; 7] = [
    AlertDescription::CertificateRequired,
    AlertDescription::CertificateExpired,
    AlertDescription::UnknownCA,
    AlertDescription::BadCertificate,
    AlertDescription::CertificateRevoked,
    AlertDescription::UnsupportedCertificate,
    AlertDescription::CertificateUnknown,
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
pub(crate) fn is_of_plain_text(error: &io::Error) -> bool {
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

fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(certificate) => of_certificate(certificate),
        Error::NoCertificatesPresented => "it presented no certificate".to_owned(),
        Error::AlertReceived(alert) => of_alert(*alert),
        Error::InvalidMessage(_) => "it does not speak TLS".to_owned(),
        Error::PeerIncompatible(why) => format!("its TLS is not compatible: {why:?}"),
        other => format!("TLS failed: {other}"),
    }
}

fn of_certificate(error: &CertificateError) -> String {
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
                format!("is for {}", presented.join(", "))
            };
            format!("its certificate {names}, and not for {}", expected.to_str())
        }
        CertificateError::UnknownIssuer => {
            "its certificate was signed by an authority that is not trusted here".to_owned()
        }
        CertificateError::Revoked => "its certificate was revoked".to_owned(),
        CertificateError::InvalidPurposeContext { .. } | CertificateError::InvalidPurpose => {
            "its certificate is not for this purpose; a client's needs the extended key usage \
             clientAuth, a server's serverAuth"
                .to_owned()
        }
        CertificateError::BadEncoding => "its certificate cannot be read".to_owned(),
        CertificateError::Other(other) if other.0.is::<SelfSigned>() => {
            "its certificate is self-signed and not trusted here".to_owned()
        }
        other => format!("its certificate is not valid: {other}"),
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
        AlertDescription::CertificateUnknown => "is not acceptable, for example self-signed",
        other => return format!("it ended the TLS connection with the alert {other:?}"),
    };
    format!("it refuses the certificate that was presented to it, which {why}")
}
