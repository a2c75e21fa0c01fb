//! How a node observes itself.
//!
//! | Module | Job |
//! |---|---|
//! | `metrics` | the page that Prometheus scrapes |
//! | `request_counters` | the atomics that every request updates |
//! | `report` | the node's facts, and its state in the forms of the API |
//! | `slo` | error and latency budgets |
//! | `alerts` | the state of alerts, and their webhooks |
//! | `warnings` | slow voters, and the time until a resource runs out |
//! | `traces` | the export of spans over OTLP |
//! | `outbound` | calls to other systems, behind circuit breakers |
//! | `history` | the node's local history in sled |
//! | `reliability` | the state of budgets, alerts and breakers, and its report |
//! | `monitor` | the background loops that update that state |
//!
//! Requests only leave counts here. Nothing in this crate needs a quorum or serves a route.
//!
//! Start reading at [`monitor::run`] and [`Metrics`].

mod alerts;
mod config;
mod drill_log;
mod history;
mod member_names;
mod metrics;
pub mod monitor;
mod outbound;
pub mod process;
mod reliability_state;
pub mod report;
mod request_counters;
mod slo;
mod traces;
mod warnings;

use std::time::Duration;

pub use config::{ReliabilityConfig, WebhookFormat};
pub use drill_log::DrillLog;
pub use history::SledHistory;
pub use member_names::MemberNames;
pub use metrics::{ConnectionCounts, Metrics};
pub use outbound::{BreakerCommand, Dependency, HttpUrl, ReceiverError};
pub use reliability_state::{MonitoredNode, Reliability};
pub use report::{
    archive_status, integrity_status, pair_status, repairs::repairs_report, site_status,
};
pub use request_counters::{
    PlannedRefusal, RequestCounters, RequestTotals, RouteCounts, traffic::ClientTraffic,
};
pub use slo::{ledger::record_last_run, percent::Percent};

/// The program's version, as reported to peers and clients.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A duration as the API reports it.
pub fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}
