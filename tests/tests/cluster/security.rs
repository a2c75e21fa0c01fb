//! Tests of authentication, authorization and TLS, and of invalid peers.

pub(crate) mod peer_port;
pub(crate) mod permissions;
pub(crate) mod tls;
pub(crate) mod users;
