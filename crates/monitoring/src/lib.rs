//! How a node observes itself: metrics, error and latency budgets, alerts and their webhooks, traces,
//! the circuit breakers of the systems that it calls, and the database of its local history.
//!
//! Requests only leave counts here. Nothing in this crate needs a quorum or serves a route.
//!
//! Start reading at [`monitor::run`] and [`Metrics`].

pub mod archive_status;
mod config;
mod drill_log;
mod history;
mod member_names;
mod metrics;
mod outbound;
mod percent;
pub mod process;
mod reliability;
mod requests;
pub mod site_status;
mod traffic;

use std::time::Duration;

pub use config::{ReliabilityConfig, WebhookFormat};
pub use drill_log::DrillLog;
pub use history::SledHistory;
pub use member_names::MemberNames;
pub use metrics::{ConnectionCounts, Metrics};
pub use outbound::{Dependency, HttpUrl, ReceiverError, Switch};
pub use percent::Percent;
pub use reliability::{Observed, Reliability, monitor, note_last_run};
pub use requests::{RequestTotals, Requests, RouteCounts};
pub use traffic::ClientTraffic;

/// The program's version, as reported to peers and clients.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A duration as the API reports it.
pub fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}
