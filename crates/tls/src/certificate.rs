//! The parts of a certificate that people, metrics and permissions need: names, dates and
//! algorithms. Nothing is verified here.

use std::{net::IpAddr, sync::Arc, time::Duration};

use x509_cert::{
    SubjectPublicKeyInfo,
    certificate::{CertificateInner, Raw},
    der::{
        DateTime, Decode,
        asn1::{Ia5StringRef, ObjectIdentifier, UintRef},
    },
    ext::pkix::{
        SubjectAltName,
        name::{DirectoryString, GeneralName},
    },
    name::Name,
};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

/// How the name of an authority that this program has made begins.
pub(crate) const OWN_AUTHORITY_NAME: &str = "Mainstay authority";

/// The bytes of the moduli of 2048 to 8192 bits.
const RSA_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// Names and dates of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The last common name, or the first alternative name if there is none.
    pub name: Option<Arc<str>>,
    /// The host names and IP addresses among its alternative names.
    pub hosts: Vec<String>,
    /// The first second of its validity, since 1970.
    pub not_before: Duration,
    /// The last second of its validity, since 1970.
    pub not_after: Duration,
    /// Whether it names itself as its authority.
    pub is_self_signed: bool,
    /// The number that its authority gave it.
    pub serial: Vec<u8>,
    pub(crate) common_name: Option<Arc<str>>,
    pub(crate) subject: Name,
    pub(crate) issuer: Name,
    /// Its key in words, if that is known not to be supported.
    pub(crate) unsupported_key: Option<&'static str>,
    /// The same for the method by which it was signed.
    pub(crate) unsupported_signature: Option<&'static str>,
}

impl Certificate {
    /// Reads a certificate in DER; `None` if it does not follow the standard.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        // `Raw` takes serial numbers of any length, as webpki and etcd do.
        let parsed = CertificateInner::<Raw>::from_der(der).ok()?;
        let fields = parsed.tbs_certificate();
        let common_name = common_name(fields.subject());
        let extension = fields.get_extension::<SubjectAltName>().ok().flatten();
        let names = extension.map(|(_critical, names)| names.0).unwrap_or_default();
        let alternative_name = || names.iter().find_map(text).map(Arc::from);
        Some(Self {
            name: common_name.clone().or_else(alternative_name),
            hosts: names.iter().filter_map(host).collect(),
            not_before: fields.validity().not_before.to_unix_duration(),
            not_after: fields.validity().not_after.to_unix_duration(),
            is_self_signed: fields.subject() == fields.issuer(),
            serial: fields.serial_number().as_bytes().to_vec(),
            common_name,
            subject: fields.subject().clone(),
            issuer: fields.issuer().clone(),
            unsupported_key: unsupported_key(fields.subject_public_key_info()),
            unsupported_signature: unsupported_signature(parsed.signature_algorithm().oid),
        })
    }
}

/// The last one, as in etcd: directories write subjects such as `DC=corp,CN=Users,CN=ann`.
fn common_name(subject: &Name) -> Option<Arc<str>> {
    let value = &subject.iter().filter(|part| part.oid == COMMON_NAME).last()?.value;
    let name = match DirectoryString::try_from(value) {
        Ok(name) => name.value().into_owned(),
        Err(_other_type) => Ia5StringRef::try_from(value).ok()?.to_string(),
    };
    Some(name.trim()).filter(|name| !name.is_empty()).map(Arc::from)
}

fn text(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name)
        | GeneralName::Rfc822Name(name)
        | GeneralName::UniformResourceIdentifier(name) => Some(name.to_string()),
        _ => None,
    }
}

fn host(name: &GeneralName) -> Option<String> {
    match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}

fn unsupported_key(key: &SubjectPublicKeyInfo) -> Option<&'static str> {
    match key.algorithm.oid.to_string().as_str() {
        // RSA
        "1.2.840.113549.1.1.1" => {
            let numbers = Vec::<UintRef<'_>>::from_der(key.subject_public_key.as_bytes()?).ok()?;
            let is_supported = RSA_BYTES.contains(&numbers.first()?.as_bytes().len());
            (!is_supported).then_some("an RSA key of under 2048 or over 8192 bits")
        }
        // An elliptic curve
        "1.2.840.10045.2.1" => {
            let curve = key.algorithm.parameters.as_ref()?.decode_as::<ObjectIdentifier>();
            match curve.map(|curve| curve.to_string()).as_deref() {
                Ok("1.2.840.10045.3.1.7" | "1.3.132.0.34") => None,
                Ok("1.3.132.0.35") => Some("a key on the curve P-521"),
                _ => Some("a key on a curve that is not named as P-256 or P-384"),
            }
        }
        // Ed25519
        "1.3.101.112" => None,
        _ => Some("a key of a type other than RSA, ECDSA and Ed25519"),
    }
}

fn unsupported_signature(method: ObjectIdentifier) -> Option<&'static str> {
    match method.to_string().as_str() {
        "1.2.840.113549.1.1.4" => Some("MD5"),
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" => Some("SHA-1"),
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => Some("SHA-224"),
        "1.2.840.10045.4.3.4" => Some("ECDSA and SHA-512"),
        _ => None,
    }
}

/// Formats a time since 1970 as a readable date.
pub(crate) fn date(since_1970: Duration) -> String {
    // Only years after 9999 cannot be formatted.
    let date = DateTime::from_unix_duration(Duration::from_secs(since_1970.as_secs()));
    date.map_or_else(|_too_late| "the end of time".to_owned(), |date| date.to_string())
}
