//! etcd's database file: written for the call `Snapshot`, and read for a restore, an import or a
//! conversion. This file has the messages that etcd stores there and that no call uses.

pub(crate) mod reader;
pub(crate) mod writer;

use bytes::Bytes;
use mainstay_etcd_protocol::authpb;
use prost::Message;

/// A lease as etcd stores it; the protocol has no message for it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
struct LeaseRow {
    #[prost(int64, tag = "1")]
    id: i64,
    /// The granted time to live in seconds.
    #[prost(int64, tag = "2")]
    ttl: i64,
}

/// A role as etcd stores it: `authpb.Role`, which no call uses.
#[derive(Clone, PartialEq, Message)]
struct RoleRow {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<authpb::Permission>,
}

/// A user as etcd stores it: `authpb.User`.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
struct UserRow {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    password: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    roles: Vec<Bytes>,
    #[prost(message, optional, tag = "4")]
    options: Option<authpb::UserAddOptions>,
}
