//! Commands for authentication: users, roles and certificates.

pub(crate) mod enable;
pub(crate) mod role;
pub(crate) mod tls;
pub(crate) mod user;
