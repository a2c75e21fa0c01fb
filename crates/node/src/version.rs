//! The version of the program, as reported to peers, clients and metrics.

/// The program's version, as reported to peers and clients.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
