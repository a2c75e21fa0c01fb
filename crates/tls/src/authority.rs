//! A small certificate authority: for development, tests, and clusters without another one.
//!
//! It is a directory with `ca.crt` and `ca.key`; every certificate that it signs is a pair of files
//! beside them, and has a copy in its `record`. The directory is as secret as the cluster.

mod files;
mod record;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use time::OffsetDateTime;
use x509_cert::der::DateTime;

use self::files::{lock, of_file, read_certificates};
pub use self::{
    files::{IssuedCertificate, PUBLIC, SECRET, replace_file},
    record::RecordedCertificate,
};
use crate::certificate::{Certificate, OWN_AUTHORITY_NAME};

/// The files of the authority.
const AUTHORITY: &str = "ca";

/// The days of validity of the authority, and of the certificates that it signs.
const AUTHORITY_DAYS: i64 = 3_650;
const CERTIFICATE_DAYS: i64 = 730;

/// A certificate is due for renewal this long before it expires: earlier than `status` warns.
const RENEWAL_BEFORE: Duration = Duration::from_secs(60 * 86_400);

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
    /// The directory has neither `ca.crt` nor `ca.key`.
    #[error(
        "{} has no certificate authority, so nothing was changed; check the path, or create a new \
         authority with `mainstay tls init`",
        directory.display()
    )]
    Missing {
        /// The directory.
        directory: PathBuf,
    },
    /// `ca.crt` and `ca.key` do not belong together, or another program made them.
    #[error(
        "{} has no authority that was made by this program, or ca.crt or ca.key is damaged; put them \
         back, or name another directory",
        directory.display()
    )]
    Foreign {
        /// The directory.
        directory: PathBuf,
    },
    /// The files of a new certificate would replace those of somebody else.
    #[error("{} belongs to {owner}, and is not replaced; choose another name", file.display())]
    Taken {
        /// The existing file.
        file: PathBuf,
        /// Whose it is, as a noun phrase.
        owner: String,
    },
    /// A file to revoke has no certificate of this authority.
    #[error(
        "{} is no certificate that this authority has issued, so nothing was revoked; check --dir",
        file.display()
    )]
    NotIssued {
        /// The file.
        file: PathBuf,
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
    /// Its own certificate.
    own: Certificate,
}

impl Authority {
    /// Whether `directory` has a file of an authority.
    #[must_use]
    pub fn exists(directory: &Path) -> bool {
        let files = IssuedCertificate::named(directory, AUTHORITY);
        files.certificate.exists() || files.key.exists()
    }

    /// Opens the authority in `directory`. While it is being replaced, `ca.crt` may contain further
    /// authorities; `ca.key` decides which of them signs.
    ///
    /// # Errors
    /// [`AuthorityError`]
    pub fn open(directory: &Path) -> Result<Self, AuthorityError> {
        if !Self::exists(directory) {
            return Err(AuthorityError::Missing { directory: directory.to_path_buf() });
        }
        let files = IssuedCertificate::named(directory, AUTHORITY);
        let foreign = || AuthorityError::Foreign { directory: directory.to_path_buf() };
        let key = fs::read_to_string(&files.key).map_err(of_file(&files.key))?;
        let key = KeyPair::from_pem(&key).map_err(|_malformed| foreign())?;
        let own = read_certificates(&files.certificate)?
            .into_iter()
            .find(|found| found.name.as_deref() == Some(&name(&key)))
            .ok_or_else(foreign)?;
        let issuer = Issuer::new(authority_parameters(&key)?, key);
        Ok(Self { directory: directory.to_path_buf(), issuer, own })
    }

    /// Opens the authority in `directory`, or creates one if there is none.
    ///
    /// # Errors
    /// [`AuthorityError`]; an existing authority is never overwritten.
    pub fn open_or_create(directory: &Path) -> Result<Self, AuthorityError> {
        fs::create_dir_all(directory).map_err(of_file(directory))?;
        let _lock = lock(directory)?;
        if !Self::exists(directory) {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            let certificate = authority_parameters(&key)?.self_signed(&key)?;
            IssuedCertificate::named(directory, AUTHORITY).write(&certificate.pem(), &key)?;
        }
        Self::open(directory)
    }

    /// The file with the certificate of the authority, which the other end needs.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        Self::certificate_in(&self.directory)
    }

    /// The certificate file of the authority in `directory`, without opening or creating it.
    #[must_use]
    pub fn certificate_in(directory: &Path) -> PathBuf {
        IssuedCertificate::named(directory, AUTHORITY).certificate
    }

    /// The paths `FILE.crt` and `FILE.key`, which need not exist.
    #[must_use]
    pub fn files(&self, file: &str) -> IssuedCertificate {
        IssuedCertificate::named(&self.directory, file)
    }

    /// Checks that `FILE.crt` and `FILE.key` are free, or belong to `name` already. A node, which has
    /// `hosts`, is another identity than a user of the same name.
    ///
    /// # Errors
    /// [`AuthorityError::Taken`]
    pub fn check_owner(
        &self,
        file: &str,
        name: &str,
        hosts: &[String],
    ) -> Result<(), AuthorityError> {
        let IssuedCertificate { certificate, key } = self.files(file);
        if !certificate.exists() {
            let owner = "no certificate".to_owned();
            return (!key.exists()).ok_or(AuthorityError::Taken { file: key, owner });
        }
        let owner = match read_certificates(&certificate)?.first() {
            Some(found) if found.is_self_signed => "the authority".to_owned(),
            Some(found) => {
                let owner = found.name.as_deref().unwrap_or_default();
                if owner == name && found.hosts.is_empty() == hosts.is_empty() {
                    return Ok(());
                }
                format!("the {} {owner:?}", if found.hosts.is_empty() { "user" } else { "node" })
            }
            None => "something else".to_owned(),
        };
        Err(AuthorityError::Taken { file: certificate, owner })
    }

    /// Signs a certificate for both ends of a connection, and writes `FILE.crt` and `FILE.key`. Its
    /// common name is `name`; `hosts` are the names and IP addresses at which it is dialled.
    ///
    /// # Errors
    /// [`AuthorityError`], also as [`Self::check_owner`].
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
        let certificate = parameters.signed_by(&key, &self.issuer)?.pem();

        let (_lock, files) = (lock(&self.directory)?, self.files(file));
        self.check_owner(file, name, hosts)?;
        // The record may lack the certificate that is replaced: directories of 0.1.4 have none.
        if let Ok(replaced) = fs::read_to_string(&files.certificate) {
            self.record(file, &replaced)?;
        }
        self.record(file, &certificate)?;
        files.write(&certificate, &key)?;
        Ok(files)
    }

    /// As [`Self::issue`], unless the files already have such a certificate of this authority, which
    /// is neither revoked nor due for renewal.
    ///
    /// # Errors
    /// As [`Self::issue`].
    pub fn issue_if_due(
        &self,
        file: &str,
        name: &str,
        hosts: &[String],
    ) -> Result<IssuedCertificate, AuthorityError> {
        self.check_owner(file, name, hosts)?;
        let (files, revoked) = (self.files(file), self.revoked_serials()?);
        let renewal = Duration::from_secs(seconds_since_1970()) + RENEWAL_BEFORE;
        let is_current = |found: &Certificate| {
            self.has_issued(found)
                && found.hosts == hosts
                && found.not_after > renewal
                && !revoked.contains(&found.serial)
        };
        if fs::read_to_string(&files.key).is_ok_and(|key| KeyPair::from_pem(&key).is_ok())
            && read_certificates(&files.certificate)?.first().is_some_and(is_current)
        {
            return Ok(files);
        }
        self.issue(file, name, hosts, ValidityDays::default())
    }

    fn has_issued(&self, certificate: &Certificate) -> bool {
        certificate.issuer == self.own.subject && !certificate.is_self_signed
    }
}

/// The name of the authority with this key. Each has its own, because a certificate refers to its
/// authority by name.
fn name(key: &KeyPair) -> String {
    let id = CertificateParams::default().key_identifier(key);
    let id: String = id.iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("{OWN_AUTHORITY_NAME} {id}")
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
