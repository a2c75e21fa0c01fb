//! Conversions between etcd's messages and the types of the store.

pub(crate) mod key_range;
pub(crate) mod key_value;
pub(crate) mod operations;
pub(crate) mod permission;
pub(crate) mod txn;

/// Converts a number to the signed type of etcd's protocol; numbers of the store never overflow it.
pub(crate) const fn signed(number: u64) -> i64 {
    number.cast_signed()
}
