//! Calls that inspect or administer the cluster, one file for each group of routes.

pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod import;
pub(crate) mod membership;
pub(crate) mod node;
pub(crate) mod read_only;
pub(crate) mod sites;
pub(crate) mod snapshot;
