//! Starts the tasks of `disaster-recovery`, and the conversion of etcd's data, with
//! the node's configuration.

pub(crate) mod archive;
pub(crate) mod drills;
pub(crate) mod etcd_data;
pub(crate) mod proposed_options;
pub(crate) mod sites;
