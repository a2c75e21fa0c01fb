//! Errors in the files for TLS. Each names the file and what to do.

use std::{io, path::PathBuf};

/// The files for TLS cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{} cannot be read", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The error of the OS.
        #[source]
        source: io::Error,
    },
    /// A file does not contain what it should.
    #[error("{} has no {wanted} in PEM format", file.display())]
    Missing {
        /// The file.
        file: PathBuf,
        /// What is missing.
        wanted: &'static str,
    },
    /// The private key is encrypted.
    #[error(
        "the private key in {0} has a passphrase; store it without one: \
         `openssl pkey -in {0} -out NEW`",
        file.display()
    )]
    Encrypted {
        /// The file.
        file: PathBuf,
    },
    /// The private key belongs to another certificate.
    #[error(
        "the private key in {} does not belong to the certificate in {}",
        key.display(), certificate.display()
    )]
    KeyMismatch {
        /// The file of the certificate.
        certificate: PathBuf,
        /// The file of the key.
        key: PathBuf,
    },
    /// Only one of certificate and key is given.
    #[error("a certificate and its private key are given together")]
    Incomplete,
    /// TLS does not accept the content of the files.
    #[error("{} cannot be used: {why}", file.display())]
    Unusable {
        /// The file.
        file: PathBuf,
        /// The reason.
        why: String,
    },
    /// The machine has no trusted authorities, and none was given.
    #[error(
        "this machine has no list of trusted authorities; install the package ca-certificates, or \
         name the authority of the server"
    )]
    NoAuthorities,
    /// The thread that reads changed files could not be started.
    #[error("the thread that watches the certificates could not be started")]
    Thread(#[source] io::Error),
}
