//! Conversions between etcd's messages and the types of the store.

pub(crate) mod key_value;
pub(crate) mod operations;
pub(crate) mod txn;
