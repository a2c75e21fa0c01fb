//! Calls that inspect or administer the cluster, one file for each group of routes.

pub(crate) mod auth;
pub(crate) mod autopilot;
pub(crate) mod backup;
pub(crate) mod cluster_status;
pub(crate) mod failure_detector;
pub(crate) mod import;
pub(crate) mod integrity;
pub(crate) mod jobs;
pub(crate) mod leader_transfer;
pub(crate) mod membership;
pub(crate) mod node_report;
pub(crate) mod read_only;
pub(crate) mod refusals;
pub(crate) mod reliability;
pub(crate) mod repairs;
pub(crate) mod sites;
pub(crate) mod snapshot;
