//! What an authority has issued and revoked.
//!
//! The files `issued-*.pem` are a numbered copy of every certificate, and a second copy of the
//! revocation list, so that deleting the published list readmits nobody. Nothing is ever taken out of
//! either. They have no folder of their own, so that `cp tls/* other` takes them along.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
};

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber};
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject as _};
use x509_cert::{certificate::Raw, crl::CertificateList, der::Decode as _};

use super::{
    AUTHORITY_DAYS, Authority, AuthorityError,
    files::{PUBLIC, certificates_in, lock, of_file, read_certificates, replace_file},
    midnight,
};
use crate::certificate::Certificate;

/// How the names of the copies begin.
const COPY_PREFIX: &str = "issued-";

/// The copy of the revocation list.
const REVOKED_COPY: &str = "issued-revocations.pem";

/// The file with the revoked certificates.
const REVOKED: &str = "revoked.pem";

/// A certificate that an authority has issued.
#[derive(Debug, Clone)]
pub struct RecordedCertificate {
    /// A file that contains it.
    pub file: PathBuf,
    /// Its names and dates.
    pub certificate: Certificate,
    /// Whether it is on the revocation list.
    pub is_revoked: bool,
}

/// The content of the revocation lists in a directory.
#[derive(Default)]
struct Revocations {
    /// The serial numbers that this authority has revoked.
    serials: BTreeSet<Vec<u8>>,
    /// Whether it has a list, even an empty one.
    has_own_list: bool,
    /// The lists of other authorities, such as the one that this one replaces.
    other_lists: BTreeSet<Vec<u8>>,
}

impl Authority {
    /// The file with the revocation list, which exists after the first [`Self::revoke`].
    #[must_use]
    pub fn revocation_list(&self) -> PathBuf {
        self.directory.join(REVOKED)
    }

    /// Whether that file has a list of this authority. After a replacement it may have only the former one's.
    #[must_use]
    pub fn has_revocation_list(&self) -> bool {
        self.revocations_in(&[&self.revocation_list()]).is_ok_and(|found| found.has_own_list)
    }

    /// All certificates that this authority is known to have issued, oldest first.
    ///
    /// # Errors
    /// [`AuthorityError::File`]
    pub fn issued(&self) -> Result<Vec<RecordedCertificate>, AuthorityError> {
        let (revoked, mut seen, mut all) = (self.revoked_serials()?, BTreeSet::new(), Vec::new());
        let current = self.files_named(|name| name.ends_with(".crt"))?;
        for file in self.copies()?.into_iter().chain(current) {
            if let Some(certificate) = read_certificates(&file)?.into_iter().next()
                && self.has_issued(&certificate)
                && seen.insert(certificate.serial.clone())
            {
                let is_revoked = revoked.contains(&certificate.serial);
                all.push(RecordedCertificate { file, certificate, is_revoked });
            }
        }
        Ok(all)
    }

    /// The files of all certificates that this authority has issued for `name`.
    ///
    /// # Errors
    /// [`AuthorityError::File`]
    pub fn issued_for(&self, name: &str) -> Result<Vec<PathBuf>, AuthorityError> {
        let all = self.issued()?.into_iter();
        Ok(all
            .filter(|one| one.certificate.name.as_deref() == Some(name))
            .map(|one| one.file)
            .collect())
    }

    /// Adds the certificates in `files` to the revocation list, together with the earlier ones of the
    /// same name, which they have replaced. Returns the list's file, which is written even if `files` is
    /// empty.
    ///
    /// # Errors
    /// [`AuthorityError`]; the list stays as it was.
    pub fn revoke(&self, files: &[impl AsRef<Path>]) -> Result<PathBuf, AuthorityError> {
        let _lock = lock(&self.directory)?;
        let (mut revocations, issued) = (self.revocations()?, self.issued()?);
        for file in files.iter().map(AsRef::as_ref) {
            let found = read_certificates(file)?.into_iter().next();
            let found = found.filter(|found| self.has_issued(found));
            let found = found.ok_or_else(|| AuthorityError::NotIssued { file: file.to_owned() })?;
            let position = issued.iter().position(|one| one.certificate.serial == found.serial);
            let earlier = issued[..position.unwrap_or(0)].iter().map(|one| &one.certificate);
            let replaced = earlier.filter(|one| one.name == found.name);
            revocations.serials.extend(replaced.chain([&found]).map(|one| one.serial.clone()));
        }
        self.write(&revocations)?;
        Ok(self.revocation_list())
    }

    /// Adds what this authority has revoked according to `copy`, a list that it has published. That is more
    /// than it knows if its directory was put back from an older backup. A damaged copy counts as none.
    ///
    /// # Errors
    /// [`AuthorityError`]; the list stays as it was.
    pub fn take_revocations_from(&self, copy: &Path) -> Result<(), AuthorityError> {
        let _lock = lock(&self.directory)?;
        let (mut known, published) =
            (self.revocations()?, self.revocations_in(&[copy]).unwrap_or_default());
        if !published.serials.is_subset(&known.serials) {
            known.serials.extend(published.serials);
            self.write(&known)?;
        }
        Ok(())
    }

    /// Whether `name` has a certificate of an authority that this one is replacing, and that `ca.crt` still
    /// trusts. Only that authority could revoke it.
    ///
    /// # Errors
    /// [`AuthorityError::File`]
    pub fn has_certificate_of_predecessor(&self, name: &str) -> Result<bool, AuthorityError> {
        let mut others = read_certificates(&self.certificate())?;
        others.retain(|authority| authority.subject != self.own.subject);
        for file in self.copies()? {
            let is_trusted = |found: &Certificate| {
                found.name.as_deref() == Some(name)
                    && others.iter().any(|it| it.subject == found.issuer)
            };
            if read_certificates(&file)?.iter().any(is_trusted) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// How many certificates this authority has revoked.
    ///
    /// # Errors
    /// [`AuthorityError::File`]
    pub fn revoked_count(&self) -> Result<usize, AuthorityError> {
        Ok(self.revoked_serials()?.len())
    }

    /// Adds a copy of the certificate in `pem`, whose files are called `file`, unless it has one.
    pub(super) fn record(&self, file: &str, pem: &str) -> Result<(), AuthorityError> {
        let found = certificates_in(pem.as_bytes()).into_iter().next();
        let Some(certificate) = found.filter(|found| self.has_issued(found)) else { return Ok(()) };
        let serial = certificate.serial.iter().take(8).map(|byte| format!("{byte:02x}"));
        let ending = format!("-{}.pem", serial.collect::<String>());
        let copies = self.copies()?;
        if copies.iter().any(|copy| copy.to_string_lossy().ends_with(&ending)) {
            return Ok(());
        }
        let last = copies.last().and_then(|copy| copy_number(copy.file_name()?.to_str()?));
        let number = last.unwrap_or(0).saturating_add(1);
        let name = format!("{COPY_PREFIX}{number:06}-{file}{ending}");
        replace_file(&self.directory.join(name), pem.as_bytes(), PUBLIC)
    }

    pub(super) fn revoked_serials(&self) -> Result<BTreeSet<Vec<u8>>, AuthorityError> {
        Ok(self.revocations()?.serials)
    }

    /// The copies of the certificates, oldest first.
    fn copies(&self) -> Result<Vec<PathBuf>, AuthorityError> {
        self.files_named(|name| copy_number(name).is_some())
    }

    /// The files of the directory whose names match, sorted by name.
    fn files_named(&self, matches: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>, AuthorityError> {
        let paths = fs::read_dir(&self.directory)
            .and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = paths.map_err(of_file(&self.directory))?;
        files.retain(|file| file.file_name().and_then(OsStr::to_str).is_some_and(&matches));
        files.sort();
        Ok(files)
    }

    fn revocations(&self) -> Result<Revocations, AuthorityError> {
        self.revocations_in(&[&self.directory.join(REVOKED_COPY), &self.revocation_list()])
    }

    fn revocations_in(&self, files: &[&Path]) -> Result<Revocations, AuthorityError> {
        let mut all = Revocations::default();
        for file in files {
            let text = match fs::read(file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => text.map_err(of_file(file))?,
            };
            let damaged = || of_file(file)(io::Error::other("its revocation list is damaged"));
            let lists: Result<Vec<_>, _> =
                CertificateRevocationListDer::pem_slice_iter(&text).collect();
            for der in lists.ok().filter(|lists| !lists.is_empty()).ok_or_else(damaged)? {
                let list = CertificateList::<Raw>::from_der(&der).map_err(|_error| damaged())?;
                if list.tbs_cert_list.issuer == self.own.subject {
                    all.has_own_list = true;
                    let entries = list.tbs_cert_list.revoked_certificates.into_iter().flatten();
                    all.serials.extend(entries.map(|one| one.serial_number.as_bytes().to_vec()));
                } else {
                    all.other_lists.insert(der.to_vec());
                }
            }
        }
        Ok(all)
    }

    fn write(&self, revocations: &Revocations) -> Result<(), AuthorityError> {
        let text = self.encode(revocations)?;
        for path in [self.directory.join(REVOKED_COPY), self.revocation_list()] {
            replace_file(&path, text.as_bytes(), PUBLIC)?;
        }
        Ok(())
    }

    /// This authority's list in PEM, followed by those of the others.
    fn encode(&self, revocations: &Revocations) -> Result<String, AuthorityError> {
        let entry = |serial: &Vec<u8>| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: midnight(0),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: midnight(0),
            next_update: midnight(AUTHORITY_DAYS),
            crl_number: SerialNumber::from(mainstay_world::wall_clock_ms()),
            issuing_distribution_point: None,
            revoked_certs: revocations.serials.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let others = revocations
            .other_lists
            .iter()
            .map(|der| pem::encode(&pem::Pem::new("X509 CRL", &der[..])));
        Ok(list.signed_by(&self.issuer)?.pem()? + &others.collect::<String>())
    }
}

/// The number in the name of a certificate's copy; `None` for every other file.
fn copy_number(name: &str) -> Option<u32> {
    let (number, _rest) = name.strip_prefix(COPY_PREFIX)?.strip_suffix(".pem")?.split_once('-')?;
    number.parse().ok()
}
