//! Finds and repairs the damage of a running node, without an operator (ADR 31).
//!
//! `scrub` and `file_watch` find it. `policy` chooses the next step, `task` carries it out, and
//! `files` and `values` are the steps that need no restart. All that they need of the node is a
//! [`RepairHandle`]. What speaks the peer protocol is in `mainstay_consensus`: the comparison of
//! hashes, the grants, and the repair at the start.
//!
//! Start reading at `policy.rs`.

mod file_watch;
mod files;
mod policy;
mod scrub;
mod task;
mod values;

use mainstay_consensus::repair::{RepairHandle, ScrubRequests};
use mainstay_world as world;

/// Starts the tasks that scrub and repair the node; the value for `Options::repair_tasks` of
/// consensus.
pub fn start(node: RepairHandle, requests: ScrubRequests) {
    let scrubbed = node.clone();
    world::spawn_critical_job("scrub", async move { scrub::run(&scrubbed, requests).await });
    world::spawn_critical_job("repair", Box::pin(task::RepairTask::new(node).run()));
}
