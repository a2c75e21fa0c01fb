//! The files for TLS, and what is in them.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_world::decode_text;
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::{
    certificate::Certificate,
    certificate_errors::NEW_KEY,
    cryptography,
    error::TlsError,
    error_messages::{explain, of_certificate},
    revocation::RevocationLists,
};

/// The files for one end of TLS connections, in PEM format.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// The certificate of this end, with the chain to its authority.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The trusted authorities. While an authority is replaced, the file contains both.
    pub authorities: Option<PathBuf>,
    /// Lists of revoked certificates; may be in DER, too.
    pub revoked: Option<PathBuf>,
}

/// The content of [`Files`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemContents {
    certificate: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    authorities: Option<Vec<u8>>,
    revoked: Option<Vec<u8>>,
}

/// A certificate chain and its private key.
pub(crate) type Identity = Arc<SingleCertAndKey>;

impl Files {
    /// The certificate of this end; `None` if there is none, or it cannot be read.
    #[must_use]
    pub fn own_certificate(&self) -> Option<Certificate> {
        Certificate::read(self.chain(&self.read().ok()?).ok()?.first()?)
    }

    pub(crate) fn read(&self) -> Result<PemContents, TlsError> {
        let read = |file: &Option<PathBuf>| {
            let content = file.as_ref().map(|file| {
                let bytes = std::fs::read(file)
                    .map_err(|source| TlsError::Unreadable { file: file.clone(), source })?;
                // A byte-order mark would hide the first section of PEM. DER is no text.
                Ok(decode_text(&bytes).map(|text| text.as_bytes().to_vec()).unwrap_or(bytes))
            });
            content.transpose()
        };
        Ok(PemContents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            authorities: read(&self.authorities)?,
            revoked: read(&self.revoked)?,
        })
    }

    /// `contents` with the present revocation lists.
    pub(crate) fn with_present_lists(
        &self,
        contents: &PemContents,
    ) -> Result<PemContents, TlsError> {
        let lists = Self { revoked: self.revoked.clone(), ..Self::default() }.read()?;
        Ok(PemContents { revoked: lists.revoked, ..contents.clone() })
    }

    /// The certificate and key of this end, if it has them.
    pub(crate) fn identity(&self, contents: &PemContents) -> Result<Option<Identity>, TlsError> {
        let certificate = self.certificate.as_deref().zip(contents.certificate.as_deref());
        let key = self.key.as_deref().zip(contents.key.as_deref());
        let (certificate, (file, key)) = match (certificate, key) {
            (None, None) => return Ok(None),
            (Some(certificate), Some(key)) => (certificate, key),
            _ => return Err(TlsError::Incomplete),
        };
        let chain: Vec<CertificateDer<'_>> = all(certificate, "certificate")?;
        let labelled = PrivateKeyDer::from_pem_slice(key).map_err(|_malformed| {
            let file = file.to_path_buf();
            if is_encrypted(key) {
                TlsError::Encrypted { file }
            } else {
                TlsError::Missing { file, wanted: "private key" }
            }
        })?;
        // As in etcd, the content tells the format, not the label.
        let key = PrivateKeyDer::try_from(labelled.secret_der().to_vec()).unwrap_or(labelled);
        let own = chain.first().and_then(|own| Certificate::read(own));
        let identity = CertifiedKey::from_der(chain, key, &cryptography())
            .map_err(|error| self.refusal_of_identity(&error, own))?;
        Ok(Some(Arc::new(identity.into())))
    }

    /// The certificate of this end with its chain, if a file names it.
    pub(crate) fn chain(
        &self,
        contents: &PemContents,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificate = self.certificate.as_deref().zip(contents.certificate.as_deref());
        certificate.map_or(Ok(Vec::new()), |certificate| all(certificate, "certificate"))
    }

    /// The trusted authorities, if a file names them.
    pub(crate) fn authorities(
        &self,
        contents: &PemContents,
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let authorities = self.authorities.as_deref().zip(contents.authorities.as_deref());
        authorities.map_or(Ok(Vec::new()), |authorities| all(authorities, "certificate"))
    }

    /// The revocation lists, if a file names them.
    pub(crate) fn revoked(
        &self,
        contents: &PemContents,
    ) -> Result<Option<Arc<RevocationLists>>, TlsError> {
        let Some(text) = &contents.revoked else { return Ok(None) };
        let lists = RevocationLists::read(text).map_err(|why| unusable(&self.revoked, why))?;
        Ok(Some(Arc::new(lists)))
    }

    /// Fails if the revocation lists are those of other authorities than the trusted ones.
    ///
    /// A node starts with such lists, because they are also what remains when an authority is replaced.
    ///
    /// # Errors
    /// [`TlsError`] names the file that cannot be used.
    pub fn check_revocation_lists(&self) -> Result<(), TlsError> {
        self.check_lists_in(&self.read()?)
    }

    /// The same for lists that are going to replace those in `before`.
    pub(crate) fn check_new_lists(
        &self,
        before: &PemContents,
        contents: &PemContents,
    ) -> Result<(), TlsError> {
        if contents.revoked == before.revoked { Ok(()) } else { self.check_lists_in(contents) }
    }

    fn check_lists_in(&self, contents: &PemContents) -> Result<(), TlsError> {
        let trusted = self.authorities(contents)?;
        if self.revoked(contents)?.is_some_and(|lists| lists.are_all_foreign(&trusted)) {
            let why = "it is the revocation list of another authority than the trusted one, so it revokes \
                       nothing; give the file that `mainstay tls revoke` writes for the trusted authority";
            return Err(unusable(&self.revoked, why));
        }
        Ok(())
    }

    /// The error for a file of authorities of which none can be read.
    pub(crate) fn refusal_of_authorities(&self) -> TlsError {
        let why = "none of its certificates can be read; `openssl x509 -in FILE -noout` says why";
        unusable(&self.authorities, why)
    }

    /// The error for a configuration that rustls refuses.
    pub(crate) fn refusal(&self, error: &rustls::Error) -> TlsError {
        unusable(&self.certificate, explain(error))
    }

    fn refusal_of_identity(&self, error: &rustls::Error, own: Option<Certificate>) -> TlsError {
        let path = |file: &Option<PathBuf>| file.clone().unwrap_or_default();
        match (error, own.and_then(|own| own.unsupported_key)) {
            (rustls::Error::InconsistentKeys(_), _) => {
                TlsError::KeyMismatch { certificate: path(&self.certificate), key: path(&self.key) }
            }
            (rustls::Error::InvalidCertificate(error), _) => {
                unusable(&self.certificate, of_certificate(error))
            }
            (_, Some(key)) => {
                unusable(&self.key, format!("it is {key}, which is not supported; {NEW_KEY}"))
            }
            (_, None) => unusable(
                &self.key,
                format!(
                    "it is damaged, an RSA key of over 4096 bits, or an EC key without its public \
                     part; `openssl ec -in FILE -out NEW` adds that part, otherwise {NEW_KEY}"
                ),
            ),
        }
    }
}

fn unusable(file: &Option<PathBuf>, why: impl Into<String>) -> TlsError {
    TlsError::Unusable { file: file.clone().unwrap_or_default(), why: why.into() }
}

impl PemContents {
    /// The certificate of this end, and the first of its chain and of the trusted authorities to
    /// expire, if that is earlier. An authority that was renewed under its name does not count.
    pub(crate) fn expiring(&self) -> Vec<Certificate> {
        let read = |text: &Option<Vec<u8>>| -> Vec<_> {
            let all = CertificateDer::pem_slice_iter(text.as_deref().unwrap_or_default());
            all.filter_map(|der| Certificate::read(&der.ok()?)).collect()
        };
        let (chain, trusted) = (read(&self.certificate), read(&self.authorities));
        let is_renewed = |old: &Certificate| {
            trusted.iter().any(|new| new.subject == old.subject && new.not_after > old.not_after)
        };
        let all = chain.iter().chain(trusted.iter().filter(|one| !is_renewed(one)));
        let first = all.min_by_key(|one| one.not_after);
        let mut expiring: Vec<_> = chain.first().into_iter().chain(first).cloned().collect();
        expiring.dedup();
        expiring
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_removed_from_pem_and_der_is_unchanged() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let files = Files { revoked: Some(file.path().to_owned()), ..Files::default() };
        for (saved, wanted) in [
            (&b"\xef\xbb\xbf-----BEGIN"[..], &b"-----BEGIN"[..]),
            (b"\x30\x82\x01\xff", b"\x30\x82\x01\xff"),
        ] {
            std::fs::write(file.path(), saved).expect("is written");
            assert_eq!(files.read().expect("is read").revoked.as_deref(), Some(wanted));
        }
    }
}
