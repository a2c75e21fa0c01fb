//! What a node says about itself, in the forms of the API. It judges nothing; the table in `diagnosis`
//! says what follows from each fact.
//!
//! `mainstay_api` declares each field with its unit, column and metric, and one module here fills it in.
//! [`parts`] serves the result to a caller, and [`verdict`] what follows from the reports of all members.

pub(crate) mod archive_status;
mod autopilot;
pub(crate) mod cluster_status;
pub(crate) mod detector_status;
mod facts;
pub(crate) mod integrity_status;
pub(crate) mod measurements;
pub mod parts;
pub(crate) mod site_status;
pub mod verdict;

use mainstay_api::{AllSettings, Report};

pub use self::facts::health;
use crate::node::Node;

/// The report without the failure detector, past events and the free space on the disk, which no alert
/// depends on.
pub fn present_state(node: &Node) -> Report<AllSettings> {
    let (site, alarms) = node.sites.as_ref().map(site_status::with_alarms).unzip();
    Report {
        facts: facts::all(node, alarms.unwrap_or_default()),
        cluster: cluster_status::of(node),
        node: measurements::of(node, None),
        detector: None,
        times: detector_status::times(&node.cluster),
        backup: archive_status::of(node),
        site,
        warnings: node.reliability.warnings(&node.replica, &node.cluster),
        integrity: integrity_status::of(node),
        repairs: integrity_status::repairs(node, 0),
    }
}
