//! The requests and responses of the store: keys, transactions, batches, leases, locks, watches and
//! imports.

pub(crate) mod batch;
pub(crate) mod batch_result;
pub(crate) mod import;
pub(crate) mod key_restore;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod text_fields;
pub(crate) mod txn;
pub(crate) mod txn_result;
pub(crate) mod watch;
