//! The version of the program, as peers, clients and metrics are told.

/// The program's version, as reported to peers and clients.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
