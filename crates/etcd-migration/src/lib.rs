//! The ways from etcd to Mainstay and back: etcd's files, their conversion, and the import.
//!
//! | module | job |
//! |---|---|
//! | [`bbolt`] | the file format of etcd's database: pages and buckets, not their content |
//! | `db_file` | etcd's database: written by [`DatabaseWriter`], read by [`SavedDatabase`] |
//! | [`data_dir`] | recognises, converts and fences etcd's data directory, and reverts that |
//! | [`cluster_id`] | the id of a converted cluster |
//! | [`import`] | a client that copies a running etcd into a cluster |
//!
//! This crate serves no request; the etcd API is in `mainstay_etcd`. No content of a file makes it
//! panic or loop.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test is no node"))]

pub mod bbolt;
pub mod cluster_id;
pub mod data_dir;
mod db_file;
pub mod import;

pub use bbolt::FileBytes as DatabaseSource;
pub use db_file::{
    reader::{
        SavedDatabase, SavedDatabaseError,
        users::{SnapshotRole, SnapshotUser, SnapshotUsersAndRoles},
    },
    writer::{DatabaseLayoutPlanner, DatabaseMetadata, DatabaseWriter},
};
