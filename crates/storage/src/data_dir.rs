//! The data directory as a whole: whose it is (`node_record`), the `peer_secret`, which files it has
//! (`inventory`), and reading them without a running node (`offline_reader`).

pub(crate) mod inventory;
pub(crate) mod node_record;
pub(crate) mod offline_reader;
pub(crate) mod peer_secret;
