//! The flags of `mainstay serve` for health checks, objectives, breakers, webhooks and traces.

use std::path::PathBuf;

use clap::Args;
use mainstay_node::{Percent, ReliabilityOptions};

#[derive(Debug, Args)]
#[command(next_help_heading = "Reliability")]
pub(super) struct ReliabilityFlags {
    /// How often the node checks its health [default: 30000]
    #[arg(long, value_name = "MS")]
    health_check_interval_ms: Option<u64>,
    /// The share of requests that should not fail [default: 99.9]
    #[arg(long, value_name = "PERCENT")]
    availability_objective: Option<Percent>,
    /// The time that a write may take [default: 100, or 500 with the profile wan]
    #[arg(long, value_name = "MS")]
    latency_budget_ms: Option<u64>,
    /// The share of writes that should keep the latency budget [default: 99]
    #[arg(long, value_name = "PERCENT")]
    latency_objective: Option<Percent>,
    /// The failed calls in a row that open a circuit breaker [default: 5]
    #[arg(long, value_name = "CALLS")]
    breaker_failures: Option<u32>,
    /// How long the breaker of a webhook or of the trace collector stays open [default: 60000]
    #[arg(long, value_name = "MS")]
    breaker_open_ms: Option<u64>,
    /// Where to post alerts
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    webhook_urls: Option<Vec<String>>,
    /// The secret that signs alerts, in base64
    #[arg(long, value_name = "FILE")]
    webhook_secret_file: Option<PathBuf>,
    /// The OpenTelemetry collector for traces (OTLP/HTTP)
    #[arg(long, value_name = "URL")]
    trace_url: Option<String>,
    /// The share of writes without a traceparent that is traced [default: 1]
    #[arg(long, value_name = "PERCENT")]
    trace_percent: Option<Percent>,
}

impl ReliabilityFlags {
    pub(super) fn into_options(self) -> ReliabilityOptions {
        ReliabilityOptions {
            health_check_interval_ms: self.health_check_interval_ms,
            availability_objective: self.availability_objective,
            latency_budget_ms: self.latency_budget_ms,
            latency_objective: self.latency_objective,
            breaker_failures: self.breaker_failures,
            breaker_open_ms: self.breaker_open_ms,
            webhook_urls: self.webhook_urls,
            webhook_secret_file: self.webhook_secret_file,
            trace_url: self.trace_url,
            trace_percent: self.trace_percent,
        }
    }
}
