//! The validated settings of monitoring.

use std::{path::PathBuf, time::Duration};

use mainstay_resilience::breaker::BreakerSettings;

use crate::{outbound::HttpUrl, slo::percent::Percent};

/// The settings of health checks, objectives, circuit breakers, webhooks and traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReliabilityConfig {
    /// The time between two health checks.
    pub check_interval: Duration,
    /// The share of requests that should not fail.
    pub availability_objective: Percent,
    /// The time that a write may take.
    pub latency_budget: Duration,
    /// Whether the measured commit time is added to it.
    pub latency_budget_adds_commit_time: bool,
    /// The share of writes that should take no longer.
    pub latency_objective: Percent,
    /// The circuit breakers of the dependencies.
    pub breaker: BreakerSettings,
    /// Where to send alerts.
    pub webhook_urls: Vec<HttpUrl>,
    /// The document that they get.
    pub webhook_format: WebhookFormat,
    /// The secret that signs it.
    pub webhook_secret_file: Option<PathBuf>,
    /// The value of their `Authorization` header.
    pub webhook_authorization_file: Option<PathBuf>,
    /// The collector of traces.
    pub trace_url: Option<HttpUrl>,
    /// The value of its `Authorization` header.
    pub trace_authorization_file: Option<PathBuf>,
    /// The share of writes that is traced.
    pub trace_sample: Percent,
}

/// The document that webhooks get.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WebhookFormat {
    /// One event for each change, as Standard Webhooks describes it.
    #[default]
    Standard,
    /// Alerts of Alertmanager's API v2, repeated while they fire.
    Alertmanager,
}

impl Default for ReliabilityConfig {
    fn default() -> Self {
        Self {
            check_interval: Duration::from_secs(30),
            availability_objective: Percent::of_millionths(999_000),
            latency_budget: Duration::from_millis(100),
            latency_budget_adds_commit_time: true,
            latency_objective: Percent::of_millionths(990_000),
            breaker: BreakerSettings::default(),
            webhook_urls: Vec::new(),
            webhook_format: WebhookFormat::default(),
            webhook_secret_file: None,
            webhook_authorization_file: None,
            trace_url: None,
            trace_authorization_file: None,
            trace_sample: Percent::of_millionths(10_000),
        }
    }
}
