//! How a node observes itself.
//!
//! | Module | Job |
//! |---|---|
//! | `request_counters` | the atomics that every request updates |
//! | `slo` | error and latency budgets |
//! | `alerts` | the state of alerts, and their webhooks |
//! | `warnings` | slow voters, and the time until a resource runs out |
//! | `traces` | the export of spans over OTLP |
//! | `outbound` | calls to other systems, behind circuit breakers |
//! | `history` | the node's local history in sled |
//! | `reliability` | the state of budgets, alerts and breakers, and its report |
//! | `monitor` | the background loops that update that state |
//!
//! Requests only leave counts here. Nothing in this crate needs a quorum or serves a route; the
//! report and the metrics of `mainstay_admin` show what it records.
//!
//! Start reading at [`monitor::run`].

mod alerts;
mod config;
mod drill_log;
mod history;
mod member_names;
pub mod monitor;
mod outbound;
pub mod process;
mod reliability_state;
mod request_counters;
mod slo;
mod traces;
mod warnings;

use std::time::Duration;

pub use config::{ReliabilityConfig, WebhookFormat};
pub use drill_log::DrillLog;
pub use history::SledHistory;
pub use member_names::MemberNames;
pub use outbound::{BreakerCommand, Dependency, HttpUrl, ReceiverError};
pub use reliability_state::{MonitoredNode, Reliability};
pub use request_counters::{
    ClientTraffic, PlannedRefusal, RequestCounters, RequestTotals, RouteCounts,
};
pub use slo::{ledger::record_last_run, percent::Percent};
pub use warnings::{RESOURCES, option_differences::of as option_differences};

/// The program's version, as reported to peers and clients.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A duration as the API reports it.
pub fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}
