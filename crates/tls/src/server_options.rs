//! What an operator sets for a listener that serves TLS.

use rustls::pki_types::ServerName;

use crate::{pem_files::Files, policy::TlsPolicy};

/// How a listener serves TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerOptions {
    /// Whether it serves plain text, too.
    pub mode: Mode,
    /// Certificate and key, and the authorities of the other end.
    pub files: Files,
    /// Whether the other end has to present a certificate.
    pub certificates: Certificates,
    /// The names of which that certificate must have one.
    pub allowed: AllowedNames,
    /// Whether [`certified_client`](crate::certified_client) reports the name in that certificate.
    pub reports_name: bool,
    /// The versions and cipher suites.
    pub policy: TlsPolicy,
}

/// The names of which a certificate must have at least one. Without any, all are allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedNames {
    /// Compared with its last common name, exactly.
    pub common_names: Vec<String>,
    /// Host names and IP addresses, compared with its alternative names.
    pub hosts: Vec<String>,
}

impl AllowedNames {
    /// Whether all names are allowed.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.common_names.is_empty() && self.hosts.is_empty()
    }

    /// The first of `hosts` that is neither a host name nor an IP address.
    #[must_use]
    pub fn malformed_host(&self) -> Option<&str> {
        self.hosts.iter().map(String::as_str).find(|host| ServerName::try_from(*host).is_err())
    }
}

/// Whether a port with TLS serves plain text, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It serves both, told apart by the first byte: for the time of a migration.
    Allow,
    /// It serves TLS only.
    Require,
}

/// Whether the other end has to present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certificates {
    /// It is not asked for one.
    NotAsked,
    /// One that it presents must be valid.
    Optional,
    /// It must present a valid one.
    Required,
}
