//! The parts of a certificate that people, metrics and permissions need: names and dates.

use std::{sync::Arc, time::Duration};

use x509_cert::{
    Certificate as Parsed,
    der::{DateTime, Decode},
    ext::pkix::{SubjectAltName, name::GeneralName},
};

/// Names and dates of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The common name, or the first alternative name if there is none.
    pub name: Option<Arc<str>>,
    /// The first second of its validity, since 1970.
    pub not_before: Duration,
    /// The last second of its validity, since 1970.
    pub not_after: Duration,
    /// Whether it names itself as its authority.
    pub is_self_signed: bool,
    /// The number that its authority gave it.
    pub serial: Vec<u8>,
}

impl Certificate {
    /// Reads a certificate in DER; `None` if it does not follow the standard.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let parsed = Parsed::from_der(der).ok()?;
        let fields = parsed.tbs_certificate();
        let common_name = fields.subject().common_name().ok().flatten();
        let common_name = common_name.map(|name| name.value().trim().to_owned());
        let alternative_name = || {
            let (_critical, names) = fields.get_extension::<SubjectAltName>().ok()??;
            names.0.iter().find_map(text)
        };
        let name = common_name.filter(|name| !name.is_empty()).or_else(alternative_name);
        Some(Self {
            name: name.map(Arc::from),
            not_before: fields.validity().not_before.to_unix_duration(),
            not_after: fields.validity().not_after.to_unix_duration(),
            is_self_signed: fields.subject() == fields.issuer(),
            serial: fields.serial_number().as_bytes().to_vec(),
        })
    }
}

fn text(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name)
        | GeneralName::Rfc822Name(name)
        | GeneralName::UniformResourceIdentifier(name) => Some(name.to_string()),
        _ => None,
    }
}

/// Formats a time since 1970 as a readable date.
pub(crate) fn date(since_1970: Duration) -> String {
    // Only years after 9999 cannot be formatted.
    let date = DateTime::from_unix_duration(Duration::from_secs(since_1970.as_secs()));
    date.map_or_else(|_too_late| "the end of time".to_owned(), |date| date.to_string())
}
