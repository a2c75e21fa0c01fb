//! Commands for trying things out: a local cluster, and benchmarks.

pub(crate) mod bench;
pub(crate) mod local_cluster;
