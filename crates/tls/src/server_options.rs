//! What an operator sets for a listener that serves TLS.

use crate::files::Files;

/// How a listener serves TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerOptions {
    /// Whether it serves plain text, too.
    pub mode: Mode,
    /// Certificate and key, and the authorities of the other end.
    pub files: Files,
    /// Whether the other end has to present a certificate.
    pub certificates: Certificates,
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
