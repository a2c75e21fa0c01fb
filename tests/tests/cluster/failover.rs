//! Tests in which nodes are killed, paused, damaged or restarted.

pub(crate) mod copies;
pub(crate) mod damage;
pub(crate) mod damaged_files;
pub(crate) mod damaged_logs;
pub(crate) mod full_disk;
pub(crate) mod grpc_restart;
pub(crate) mod kills;
pub(crate) mod leader_changes;
pub(crate) mod lost_directories;
pub(crate) mod rolling_restart;
