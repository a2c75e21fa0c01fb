//! Opens a connection between two nodes, and carries frames on it.
//!
//! [`dialer`] opens every connection, at the member's recorded address or the one in
//! [`moved_members`]. The [`handshake`] names both ends and the purpose, and in `authentication` a
//! member proves that it knows the secret of the cluster. Then both sides exchange [`frame`]s, whose
//! bytes [`traffic`] counts.

pub(crate) mod authentication;
pub mod dialer;
pub mod frame;
pub mod handshake;
pub mod moved_members;
pub mod traffic;
