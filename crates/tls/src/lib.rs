//! TLS for Mainstay's connections, with rustls.
//!
//! TLS stands behind the interface [`Net`](mainstay_world::Net) of `world`: [`Acceptor::wrap`]
//! turns a listener into one that serves TLS, and [`TlsNet`] is a network that dials with it. So
//! peers, clients and commands contain no code for TLS, and the simulator runs without it.
//!
//! Certificates, keys, authorities and revocation lists are files. They are read again when their
//! content changes, without a restart; files that cannot be used leave the old ones in force. Open
//! connections stay, unless their certificate is revoked.
//!
//! [`authority`] makes certificates for development and small clusters, and [`SigningKey`] signs
//! tokens with the same cryptography. The crate does not know HTTP, users or members.
//!
//! Start reading at [`Acceptor`] for servers and at `connector` for clients. Both load `pem_files`
//! through a `reloader` and check the other end in `verification`; `certificate_errors` and
//! `error_messages` explain a refusal.

mod acceptor;
pub mod authority;
mod certificate;
mod certificate_errors;
mod client_trust;
mod connector;
mod error;
mod error_messages;
mod peer_net;
mod pem_files;
mod policy;
mod reloader;
mod revocation;
mod server_options;
mod signing_key;
mod verification;

pub use acceptor::Acceptor;
pub use acceptor::stream::{CertifiedClient, certified_client};
pub use certificate::Certificate;
pub use client_trust::{common_authority, is_trusted_as_client};
pub use connector::{Protocol, TlsNet};
pub use error::TlsError;
pub use peer_net::{Dialling, PeerNet};
pub use pem_files::Files;
pub use policy::{PolicyError, TlsPolicy, TlsVersion};
pub use reloader::reload_now;
pub use server_options::{AllowedNames, Certificates, Mode, ServerOptions};
pub use signing_key::{SignMethod, SigningKey};

use std::sync::Arc;

use rustls::crypto::{
    CryptoProvider,
    ring::{self, kx_group},
};

/// The cryptography of all connections.
///
/// P-384 is left out of the key exchange: rustls prefers it regardless of the order, it takes ring
/// ten times as long, and most clients would have to retry their hello. All clients support X25519
/// and P-256.
#[expect(deprecated, reason = "ring lacks post-quantum algorithms, and the others need cmake")]
fn cryptography() -> Arc<CryptoProvider> {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}
