//! The load generator of `mainstay bench`.
//!
//! Each client has its own connection and either sends its next request after the answer to the
//! last one (a closed loop) or sends requests at a fixed rate (`--rate`, an open loop, whose
//! latencies count from the time at which a request was due). The program often runs on the same
//! machine as the cluster, so it builds and parses requests by hand to use little CPU, and reports
//! its own CPU time. It uses all cores, since one of its threads would be saturated before the
//! cluster is.

mod checked;
mod connection;
pub mod failover;
pub mod interruption;
mod load;
mod plan;
mod preload;
mod progress;
mod report;
mod request;
mod watching;

use mainstay_client::Client;
use mainstay_world::BoxFuture;

pub use connection::Network;
pub use plan::{Mode, Plan};
pub use report::Report;
pub use request::PREFIX;

/// Writes all keys of `plan`.
pub fn preload<'a>(plan: &'a Plan, client: &'a Client) -> BoxFuture<'a, anyhow::Result<()>> {
    Box::pin(preload::run(plan, client))
}

/// Runs the load of `plan`. The modes that measure an interruption have functions of their own.
pub fn measure<'a>(plan: &'a Plan, client: &'a Client) -> BoxFuture<'a, anyhow::Result<Report>> {
    match plan.mode {
        Mode::Watch => Box::pin(watching::run(plan, client)),
        Mode::Checked => Box::pin(checked::run(plan, client)),
        _ => Box::pin(load::run(plan)),
    }
}
