//! The conversions between etcd's messages and the store's types that the API and the migration share.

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

use bytes::Bytes;
use mainstay_kv::{
    KeyRange, RangeEnd,
    auth::{KeyAccess, Permission},
};

use crate::authpb::{self, permission::Type};

/// The range from `key` to `range_end`. An empty end stands for the single key, a zero byte for all
/// keys from `key` on.
pub fn key_range(key: Bytes, range_end: Bytes) -> KeyRange {
    let end = match &range_end[..] {
        [] => RangeEnd::Single,
        [0] => RangeEnd::Unbounded,
        _ => RangeEnd::Before(range_end),
    };
    KeyRange { start: key, end }
}

/// A range with its own memory: messages share the read buffer of the connection.
pub fn copied_range(key: &[u8], range_end: &[u8]) -> KeyRange {
    key_range(Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end))
}

/// The permission of a message.
pub fn stored_permission(permission: &authpb::Permission) -> Permission {
    let access = match permission.perm_type() {
        Type::Read => KeyAccess::Read,
        Type::Write => KeyAccess::Write,
        Type::Readwrite => KeyAccess::ReadWrite,
    };
    Permission { range: copied_range(&permission.key, &permission.range_end), access }
}

/// The message of a permission.
pub fn permission_of(permission: &Permission) -> authpb::Permission {
    let Permission { range: KeyRange { start, end }, access } = permission;
    let perm_type = match access {
        KeyAccess::Read => Type::Read,
        KeyAccess::Write => Type::Write,
        KeyAccess::ReadWrite => Type::Readwrite,
    };
    let range_end = match end {
        RangeEnd::Single => Bytes::new(),
        RangeEnd::Unbounded => Bytes::from_static(b"\0"),
        RangeEnd::Before(end) => end.clone(),
    };
    authpb::Permission { perm_type: perm_type.into(), key: start.clone(), range_end }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_range_determines_its_kind() {
        let range =
            |end: &'static [u8]| key_range(Bytes::from_static(b"k"), Bytes::from_static(end)).end;
        assert_eq!(range(b""), RangeEnd::Single);
        assert_eq!(range(b"\0"), RangeEnd::Unbounded);
        assert_eq!(range(b"\0\0"), RangeEnd::Before(Bytes::from_static(b"\0\0")));
        // Some clients keep trailing bytes of 255, which ends the range at the same key.
        assert_eq!(range(b"l\xff"), RangeEnd::Before(Bytes::from_static(b"l\xff")));
    }
}
