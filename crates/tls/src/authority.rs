//! A small certificate authority: for development, tests, and clusters without another one.
//!
//! It is a directory with `ca.crt` and `ca.key`; every certificate that it signs is a pair of files
//! beside them. The directory is as secret as the cluster.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use time::OffsetDateTime;
use x509_cert::der::DateTime;

use crate::certificate::Certificate;

/// The files of the authority.
const AUTHORITY: &str = "ca";

/// The file with the revoked certificates.
const REVOKED: &str = "revoked.pem";

/// The days of validity of the authority, and of the certificates that it signs.
const AUTHORITY_DAYS: i64 = 3_650;
const CERTIFICATE_DAYS: i64 = 730;

/// The authority cannot be made or used.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// A file cannot be read or written.
    #[error("{} cannot be used", file.display())]
    File {
        /// The file.
        file: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// One of `ca.crt` and `ca.key` is missing or is not of this authority.
    #[error(
        "{} has no authority that was made by this program; name another directory",
        directory.display()
    )]
    Foreign {
        /// The directory.
        directory: PathBuf,
    },
    /// A certificate cannot be made.
    #[error("no certificate can be made")]
    Certificate(#[from] rcgen::Error),
}

/// The days of a certificate's validity, counted from today.
#[derive(Debug, Clone, Copy)]
pub struct ValidityDays {
    /// The first day.
    pub from: i64,
    /// The day on which it expires.
    pub to: i64,
}

impl Default for ValidityDays {
    /// Two years. It begins yesterday, because clocks differ.
    fn default() -> Self {
        Self { from: -1, to: CERTIFICATE_DAYS }
    }
}

/// An authority in a directory.
pub struct Authority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

/// The files of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its private key, readable by the owner only.
    pub key: PathBuf,
}

impl Authority {
    /// Opens the authority in `directory`, or makes one if there is none.
    ///
    /// # Errors
    /// [`AuthorityError`]; an existing authority is never overwritten.
    pub fn open(directory: &Path) -> Result<Self, AuthorityError> {
        let files = issued(directory, AUTHORITY);
        if !files.certificate.exists() && !files.key.exists() {
            return Self::create(directory);
        }
        let foreign = || AuthorityError::Foreign { directory: directory.to_path_buf() };
        let read = |file: &Path| fs::read_to_string(file).map_err(|source| of_file(file, source));
        let key = KeyPair::from_pem(&read(&files.key)?).map_err(|_malformed| foreign())?;
        let found = read_certificate(&files.certificate)?;
        if found.and_then(|found| found.name).as_deref() != Some(&*name(&key)) {
            return Err(foreign());
        }
        Self::with_key(directory, key)
    }

    fn create(directory: &Path) -> Result<Self, AuthorityError> {
        fs::create_dir_all(directory).map_err(|source| of_file(directory, source))?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = authority_parameters(&key)?.self_signed(&key)?;
        write(directory, AUTHORITY, &certificate.pem(), &key.serialize_pem())?;
        Self::with_key(directory, key)
    }

    fn with_key(directory: &Path, key: KeyPair) -> Result<Self, AuthorityError> {
        let issuer = Issuer::new(authority_parameters(&key)?, key);
        Ok(Self { directory: directory.to_path_buf(), issuer })
    }

    /// The file with the certificate of the authority, which the other end needs.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        Self::certificate_in(&self.directory)
    }

    /// The certificate file of the authority in `directory`, without opening or creating it.
    #[must_use]
    pub fn certificate_in(directory: &Path) -> PathBuf {
        issued(directory, AUTHORITY).certificate
    }

    /// Signs a certificate for both ends of a connection, and writes `FILE.crt` and `FILE.key`. Its
    /// common name is `name`; `hosts` are the names and IP addresses at which it is dialled.
    ///
    /// # Errors
    /// [`AuthorityError`]
    pub fn issue(
        &self,
        file: &str,
        name: &str,
        hosts: &[String],
        valid: ValidityDays,
    ) -> Result<IssuedCertificate, AuthorityError> {
        let mut parameters = CertificateParams::new(hosts)?;
        parameters.distinguished_name.remove(DnType::CommonName);
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        parameters.use_authority_key_identifier_extension = true;
        limit(&mut parameters, valid);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = parameters.signed_by(&key, &self.issuer)?;
        write(&self.directory, file, &certificate.pem(), &key.serialize_pem())
    }

    /// Writes the list of revoked certificates, which replaces an earlier one.
    ///
    /// # Errors
    /// [`AuthorityError`]
    pub fn revoke(&self, certificates: &[impl AsRef<Path>]) -> Result<PathBuf, AuthorityError> {
        let mut revoked_certs = Vec::new();
        for file in certificates {
            let found = read_certificate(file.as_ref())?.ok_or_else(|| {
                of_file(file.as_ref(), io::Error::other("it has no certificate in PEM format"))
            })?;
            revoked_certs.push(RevokedCertParams {
                serial_number: SerialNumber::from(found.serial),
                revocation_time: midnight(0),
                reason_code: None,
                invalidity_date: None,
            });
        }
        let list = CertificateRevocationListParams {
            this_update: midnight(0),
            next_update: midnight(AUTHORITY_DAYS),
            crl_number: SerialNumber::from(seconds_since_1970()),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.directory.join(REVOKED);
        let text = list.signed_by(&self.issuer)?.pem()?;
        replace(&path, &text, 0o644).map_err(|source| of_file(&path, source))?;
        Ok(path)
    }
}

/// The name of the authority with this key. Each has its own, because a certificate refers to its
/// authority by name.
fn name(key: &KeyPair) -> String {
    let id = CertificateParams::default().key_identifier(key);
    let id: String = id.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("Mainstay authority {id}")
}

fn authority_parameters(key: &KeyPair) -> Result<CertificateParams, AuthorityError> {
    let mut parameters = CertificateParams::new(Vec::new())?;
    parameters.distinguished_name.remove(DnType::CommonName);
    parameters.distinguished_name.push(DnType::CommonName, name(key));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    limit(&mut parameters, ValidityDays { from: -1, to: AUTHORITY_DAYS });
    Ok(parameters)
}

fn limit(parameters: &mut CertificateParams, valid: ValidityDays) {
    parameters.not_before = midnight(valid.from);
    parameters.not_after = midnight(valid.to);
}

/// The beginning of a day, counted from today.
fn midnight(days: i64) -> OffsetDateTime {
    let day = (seconds_since_1970() / 86_400).saturating_add_signed(days);
    let date = DateTime::from_unix_duration(Duration::from_secs(day * 86_400));
    let date = date.unwrap_or(DateTime::INFINITY);
    date_time_ymd(i32::from(date.year()), date.month(), date.day())
}

fn seconds_since_1970() -> u64 {
    mainstay_world::wall_clock_ms() / 1_000
}

/// The certificate in a file; `None` if it has none.
fn read_certificate(file: &Path) -> Result<Option<Certificate>, AuthorityError> {
    let text = fs::read(file).map_err(|source| of_file(file, source))?;
    let certificate = CertificateDer::from_pem_slice(&text).ok();
    Ok(certificate.and_then(|certificate| Certificate::read(&certificate)))
}

fn issued(directory: &Path, file: &str) -> IssuedCertificate {
    IssuedCertificate {
        certificate: directory.join(format!("{file}.crt")),
        key: directory.join(format!("{file}.key")),
    }
}

/// Writes both files. A running node may read them meanwhile, so each is replaced atomically.
fn write(
    directory: &Path,
    file: &str,
    certificate: &str,
    key: &str,
) -> Result<IssuedCertificate, AuthorityError> {
    let files = issued(directory, file);
    for (path, text, mode) in [(&files.key, key, 0o600), (&files.certificate, certificate, 0o644)] {
        replace(path, text, mode).map_err(|source| of_file(path, source))?;
    }
    Ok(files)
}

fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let new = path.with_extension("new");
    // A leftover of an interrupted run could have another mode.
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)
}

fn of_file(file: &Path, source: io::Error) -> AuthorityError {
    AuthorityError::File { file: file.to_path_buf(), source }
}
