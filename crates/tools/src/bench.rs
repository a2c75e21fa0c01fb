//! The load generator of `mainstay bench`.
//!
//! Each client either sends its next request after the response to the last one (a closed loop) or
//! sends requests at a fixed rate (`--rate`, an open loop, in which a request that the last one
//! delays counts from the time at which it was due). With the native API each client has its own
//! connection; with etcd's they share a few, as in etcd's own benchmark.
//!
//! The program often runs on the same machine as the cluster, so it builds and parses native
//! requests by hand to use little CPU, and reports its own CPU time. It uses all cores, since one
//! of its threads would be saturated before the cluster is.
//!
//! Start reading at [`LoadPlan`], then at `load`, which runs the clients. `sender` sends one
//! operation, through `http_connection`, `etcd` or the Rust client. `watch_load`, `checked_writes`,
//! `kubernetes`, `renewals` and [`interruption`] are the other modes, and `report` prints the result.

mod checked_writes;
mod etcd;
mod failure;
mod http_connection;
pub mod interruption;
mod kubernetes;
mod load;
mod plan;
mod preload;
mod renewals;
mod report;
mod request;
mod sender;
mod watch_load;

use anyhow::Context as _;
use mainstay_client::Client;

pub use checked_writes::compare_with_store;
pub use kubernetes::{KubernetesOptions, Objects, POD_BYTES_MEAN, measure_kubernetes};
pub use plan::{LoadMode, LoadPlan, TargetApi, WatchLoadOptions};
pub use preload::preload;
pub use report::Report;
pub use request::PREFIX;
pub use watch_load::fan_out::measure_fan_out;

/// Checks that the first endpoint accepts a gRPC connection.
pub async fn reach_etcd(plan: &LoadPlan) -> anyhow::Result<()> {
    let connection = etcd::Connection::open(plan, 0).await;
    connection.map(drop).with_context(|| format!("connect to {}", plan.endpoint(0)))
}

/// Runs the load of `plan`. The load of Kubernetes and the modes that measure an interruption have
/// functions of their own.
pub async fn measure(plan: &LoadPlan, client: &Client) -> anyhow::Result<Report> {
    match plan.mode {
        LoadMode::Watch => watch_load::run(plan, client).await,
        LoadMode::Renew => renewals::run(plan).await,
        LoadMode::Checked => checked_writes::run(plan, client).await,
        _ => load::run(plan, client).await,
    }
}
