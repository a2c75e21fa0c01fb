//! Conversion of permissions to and from etcd's messages.

use bytes::Bytes;
use mainstay_kv::{
    KeyRange, RangeEnd,
    auth::{KeyAccess, Permission},
};

use crate::{
    authpb::{self, permission::Type},
    convert::key_range::key_range,
};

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
