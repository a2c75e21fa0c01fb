//! Tests in which nodes join, leave and replace each other.

pub(crate) mod add_and_remove;
pub(crate) mod concurrent_change;
pub(crate) mod identical_options;
pub(crate) mod installers;
pub(crate) mod interrupted_change;
pub(crate) mod join_errors;
pub(crate) mod replace_all_nodes;
pub(crate) mod wiped_data_dir;
