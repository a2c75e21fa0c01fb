//! Reads and writes the files in the directory of an authority.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use rcgen::KeyPair;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::AuthorityError;
use crate::certificate::Certificate;

/// The mode of a file that everybody may read.
pub const PUBLIC: u32 = 0o644;

/// The mode of a file that only its owner may read.
pub const SECRET: u32 = 0o600;

/// The files of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate: PathBuf,
    /// Its private key, readable by the owner only.
    pub key: PathBuf,
}

impl IssuedCertificate {
    pub(super) fn named(directory: &Path, file: &str) -> Self {
        Self {
            certificate: directory.join(format!("{file}.crt")),
            key: directory.join(format!("{file}.key")),
        }
    }

    pub(super) fn write(&self, certificate: &str, key: &KeyPair) -> Result<(), AuthorityError> {
        replace_file(&self.key, key.serialize_pem().as_bytes(), SECRET)?;
        replace_file(&self.certificate, certificate.as_bytes(), PUBLIC)
    }
}

/// Writes a file atomically, because a running node may read it meanwhile.
///
/// # Errors
/// [`AuthorityError::File`]; the old content stays.
pub fn replace_file(path: &Path, content: &[u8], mode: u32) -> Result<(), AuthorityError> {
    let new = path.with_added_extension("new");
    let replace = || {
        // A leftover of an interrupted run could have another mode.
        match fs::remove_file(&new) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&new)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    replace().map_err(of_file(path))
}

/// Keeps other commands from changing `directory` until the result is dropped.
pub(super) fn lock(directory: &Path) -> Result<File, AuthorityError> {
    let file = File::open(directory).map_err(of_file(directory))?;
    file.lock().map_err(of_file(directory))?;
    Ok(file)
}

/// The certificates in a PEM file; there may be none.
pub(super) fn read_certificates(file: &Path) -> Result<Vec<Certificate>, AuthorityError> {
    Ok(certificates_in(&fs::read(file).map_err(of_file(file))?))
}

pub(super) fn certificates_in(pem: &[u8]) -> Vec<Certificate> {
    let all = CertificateDer::pem_slice_iter(pem).map_while(Result::ok);
    all.filter_map(|der| Certificate::read(&der)).collect()
}

pub(super) fn of_file(file: &Path) -> impl FnOnce(io::Error) -> AuthorityError {
    |source| AuthorityError::File { file: file.to_path_buf(), source }
}
