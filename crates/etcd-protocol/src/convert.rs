//! The conversions between etcd's messages and the store's types that the API and the migration share.

pub mod key_range;
pub mod permission;

/// The first 16 bits of the ids of leases that store alarms. In etcd's signed notation these ids
/// are negative, and its clients never request negative ones.
pub const ALARM_LEASE_PREFIX: u64 = 0xa1a2;

/// The position of that prefix in an id.
pub const ALARM_PREFIX_SHIFT: u32 = 48;

/// Whether a lease stores an alarm.
#[must_use]
pub const fn is_alarm(lease: u64) -> bool {
    lease >> ALARM_PREFIX_SHIFT == ALARM_LEASE_PREFIX
}

/// Converts a number to the signed type of etcd's protocol; numbers of the store never overflow it.
#[must_use]
pub const fn signed(number: u64) -> i64 {
    number.cast_signed()
}
