//! The files for TLS, and what is in them.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
};

use rustls::{
    RootCertStore,
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
};

use crate::error::TlsError;

/// The files for one end of TLS connections, all in PEM format.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// The certificate of this end, with the chain to its authority.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The trusted authorities. While an authority is replaced, the file contains both.
    pub authorities: Option<PathBuf>,
    /// Lists of revoked certificates.
    pub revoked: Option<PathBuf>,
}

/// The content of [`Files`].
#[derive(Hash)]
pub(crate) struct Contents {
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    authorities: Option<Vec<u8>>,
    revoked: Option<Vec<u8>>,
}

/// A certificate chain and its private key.
pub(crate) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Files {
    pub(crate) fn read(&self) -> Result<Contents, TlsError> {
        let read = |file: &Option<PathBuf>| {
            let content = file.as_ref().map(|file| {
                std::fs::read(file)
                    .map_err(|source| TlsError::Unreadable { file: file.clone(), source })
            });
            content.transpose()
        };
        Ok(Contents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authorities: read(&self.authorities)?,
            revoked: read(&self.revoked)?,
        })
    }

    /// The certificate and key of this end, if it has them.
    pub(crate) fn identity(&self, contents: &Contents) -> Result<Option<Identity>, TlsError> {
        let certificate = self.certificate.as_deref().zip(contents.certificate.as_deref());
        let key = self.key.as_deref().zip(contents.key.as_deref());
        let (certificate, (file, key)) = match (certificate, key) {
            (None, None) => return Ok(None),
            (Some(certificate), Some(key)) => (certificate, key),
            _ => return Err(TlsError::Incomplete),
        };
        let chain = all(certificate, "certificate")?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| match error {
            pem::Error::NoItemsFound if is_encrypted(key) => {
                TlsError::Encrypted { file: file.to_path_buf() }
            }
            _ => TlsError::Missing { file: file.to_path_buf(), wanted: "private key" },
        })?;
        Ok(Some((chain, key)))
    }

    /// The trusted authorities, if a file names them.
    pub(crate) fn authorities(
        &self,
        contents: &Contents,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let authorities = self.authorities.as_deref().zip(contents.authorities.as_deref());
        authorities.map_or(Ok(Vec::new()), |authorities| all(authorities, "certificate"))
    }

    pub(crate) fn revoked(
        &self,
        contents: &Contents,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        let revoked = self.revoked.as_deref().zip(contents.revoked.as_deref());
        revoked.map_or(Ok(Vec::new()), |revoked| all(revoked, "revocation list"))
    }

    /// The error for a certificate or key that rustls refuses.
    pub(crate) fn refusal(&self, error: &rustls::Error) -> TlsError {
        let path = |file: &Option<PathBuf>| file.clone().unwrap_or_default();
        match error {
            rustls::Error::InconsistentKeys(_) => {
                TlsError::KeyMismatch { certificate: path(&self.certificate), key: path(&self.key) }
            }
            rustls::Error::InvalidCertificate(_) => {
                TlsError::Unusable { file: path(&self.certificate), why: error.to_string() }
            }
            _ => TlsError::Unusable { file: path(&self.key), why: error.to_string() },
        }
    }

    /// The error for revocation lists that rustls refuses.
    pub(crate) fn refusal_of_lists(&self, error: &impl ToString) -> TlsError {
        let file = self.revoked.clone().or_else(|| self.authorities.clone()).unwrap_or_default();
        TlsError::Unusable { file, why: error.to_string() }
    }
}

impl Contents {
    /// A hash that detects changed contents without keeping the private key.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// All items of a kind in a file; an error if there is none.
fn all<T: PemObject>(
    (file, text): (&Path, &[u8]),
    wanted: &'static str,
) -> Result<Vec<T>, TlsError> {
    let missing = || TlsError::Missing { file: file.to_path_buf(), wanted };
    let items: Result<Vec<T>, _> = T::pem_slice_iter(text).collect();
    items.ok().filter(|items| !items.is_empty()).ok_or_else(missing)
}

fn is_encrypted(key: &[u8]) -> bool {
    key.windows(9).any(|word| word == b"ENCRYPTED")
}

/// The certificates as trust anchors.
pub(crate) fn root_store(authorities: &[CertificateDer<'static>]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    // Certificates that cannot sign others are compared byte by byte, see `verification`.
    let _parsable = roots.add_parsable_certificates(authorities.iter().cloned());
    roots
}
