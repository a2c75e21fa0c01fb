//! etcd's database file: written for the call `Snapshot`, and read for a restore, an import or a
//! conversion.

pub(crate) mod reader;
mod rows;
pub(crate) mod writer;
