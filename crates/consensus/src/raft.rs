//! The adapters to openraft that need nothing else of this crate.
//!
//! [`type_config`] names its types, [`runtime`] supplies time and tasks, [`log_store`] stores its
//! log and vote. [`entry`] and [`encoding`] define the bytes of entries, votes and memberships. Its
//! state machine is in `apply`, its network in `peer::raft_network`.

pub(crate) mod append_encoding;
pub(crate) mod entry;
pub(crate) mod log_store;
pub(crate) mod messages;
pub(crate) mod runtime;
pub(crate) mod type_config;
