//! The etcd v3 protocol, as generated code: messages, their schema, clients.
//!
//! The protocol files in `proto/` are written here, with the published names and numbers.
//! `scripts/generate-protocol.sh` makes `generated/` of them, which is committed, so that a build
//! compiles no code generators. The clients call over a [`channel`]. What the messages mean is
//! `mainstay-etcd`'s business.

#![allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    elided_lifetimes_in_paths,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::large_futures,
    clippy::too_many_lines,
    clippy::use_self,
    reason = "generated code"
)]

pub mod channel;
pub mod convert;
pub mod schema;

/// Keys, values and events.
#[path = "generated/mvccpb.rs"]
#[rustfmt::skip]
pub mod mvccpb;

/// Data of users and roles.
#[path = "generated/authpb.rs"]
#[rustfmt::skip]
pub mod authpb;

/// The six services of etcd.
#[path = "generated/etcdserverpb.rs"]
#[rustfmt::skip]
pub mod etcdserverpb;

/// Locks.
#[path = "generated/v3lockpb.rs"]
#[rustfmt::skip]
pub mod v3lockpb;

/// Elections.
#[path = "generated/v3electionpb.rs"]
#[rustfmt::skip]
pub mod v3electionpb;

/// The standard health service of gRPC.
#[path = "generated/grpc.health.v1.rs"]
#[rustfmt::skip]
pub mod health;

/// The protocol files as an encoded `FileDescriptorSet`, for libraries that use reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/descriptors.bin");
