//! The messages that etcd stores in its database file and that no call uses.

use bytes::Bytes;
use mainstay_etcd_protocol::authpb;
use prost::Message;

/// A lease as etcd stores it; the protocol has no message for it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct LeaseRow {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    /// The granted time to live in seconds.
    #[prost(int64, tag = "2")]
    pub(super) ttl: i64,
}

/// A role as etcd stores it: `authpb.Role`, which no call uses.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RoleRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub(super) permissions: Vec<authpb::Permission>,
}

/// A user as etcd stores it: `authpb.User`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(super) struct UserRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) password: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) roles: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<authpb::UserAddOptions>,
}
