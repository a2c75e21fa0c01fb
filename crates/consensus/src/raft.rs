//! The adapters to openraft that need nothing else of this crate.
//!
//! [`type_config`] names its types, [`runtime`] supplies time and tasks, [`log_store`] stores its
//! log and vote. [`entry`], [`messages`] and [`append_encoding`] convert its entries and messages
//! to what is stored and sent. [`append_guard`] checks that a leader overwrites nothing committed.
//! openraft's state machine is in `apply`, its network in `network`.

pub(crate) mod append_encoding;
pub(crate) mod append_guard;
pub(crate) mod entry;
pub(crate) mod log_store;
pub(crate) mod messages;
pub(crate) mod runtime;
pub(crate) mod type_config;
