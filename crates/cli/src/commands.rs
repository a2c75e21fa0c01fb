//! The commands, one file each, grouped by subject. Each translates its arguments into calls of the
//! client, and prints the results.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod config;
pub(crate) mod data;
pub(crate) mod dev;
pub(crate) mod etcd;
pub(crate) mod man;
pub(crate) mod node_timeout;
pub(crate) mod recovery;
pub(crate) mod serve;
