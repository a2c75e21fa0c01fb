//! etcd's database file: written for the call `Snapshot`, and read for a restore or an import.

pub(crate) mod reader;
mod rows;
pub(crate) mod writer;
