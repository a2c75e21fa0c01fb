//! How reliable a node has been: alerts, health checks, budgets and circuit breakers.

use serde::{Deserialize, Serialize};

use crate::{
    encoding::{As, Decimal},
    report_part::report_part,
};

/// The reliability of one node. Points in time are in milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Reliability {
    /// The name of the node.
    pub node: String,
    /// The alerts that fire now.
    pub alerts: Vec<Alert>,
    /// The results of its health checks.
    pub monitor: HealthMonitor,
    /// How many requests failed or were slow, against the objectives.
    pub error_budgets: Vec<ErrorBudget>,
    /// How long requests take, and in which stages.
    pub latency_budgets: Vec<LatencyBudget>,
    /// One for each dependency that the node calls.
    pub breakers: Vec<CircuitBreaker>,
}

/// A condition that needs an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Alert {
    /// The kind of condition, such as `leader_lost`.
    pub name: String,
    /// The member, reason, budget or breaker that it concerns; may be empty.
    pub subject: String,
    /// What is wrong, and what to do.
    pub summary: String,
    /// When the condition began.
    pub since_ms: u64,
}

/// The results of the regular health checks of a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HealthMonitor {
    /// The time between two checks.
    pub interval_ms: u64,
    /// The share of checks that passed, over an hour, a day and 30 days.
    pub uptime: Vec<Uptime>,
    /// The last 100 checks, newest first.
    pub checks: Vec<MonitorCheck>,
}

report_part! {
    /// The share of health checks that passed.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct Uptime {
        /// The period, such as `24h`.
        pub window: String,
        /// The share of this node's periodic health checks that passed.
        /// `None` without checks in that period.
        #[shown(Percent, gauge = "mainstay_uptime_ratio")]
        pub percent: Option<f64>,
    }
}

report_part! {
    /// The result of one health check.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct MonitorCheck {
        /// When it ended.
        pub at_ms: u64,
        /// How long the health check took.
        #[shown(Milliseconds, gauge = "mainstay_health_check_duration_seconds")]
        pub took_ms: f64,
        /// Why it failed; `None` if it passed.
        pub failure: Option<String>,
    }
}

report_part! {
    /// The bad requests of the last 30 days, against those that an objective allows.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct ErrorBudget {
        /// `availability` counts failed requests, `latency` those over their latency budget.
        pub name: String,
        /// The share of requests that should succeed or be fast enough, by error budget.
        #[shown(Percent, gauge = "mainstay_error_budget_objective_ratio")]
        pub objective_percent: f64,
        /// The share of an error budget that is left; negative if it is overspent.
        #[shown(Percent, gauge = "mainstay_error_budget_remaining_ratio")]
        pub remaining_percent: f64,
        /// How fast the budget is being spent.
        pub burn_rates: Vec<BurnRate>,
        /// `page` or `ticket` if the burn rates call for it.
        pub alert: Option<String>,
    }
}

report_part! {
    /// How fast an error budget was spent.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct BurnRate {
        /// The period, such as `5m`.
        pub window: String,
        /// How fast an error budget is spent; at 1 it lasts exactly 30 days.
        #[shown(Plain, gauge = "mainstay_error_budget_burn_rate")]
        pub rate: f64,
    }
}

report_part! {
    /// The latency of a sample of the requests of the last 5 to 10 minutes.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct LatencyBudget {
        /// The kind of requests: `write`.
        #[shown(Plain, column = "Latency")]
        pub name: String,
        /// The time that a write should take at most.
        #[shown(Milliseconds, column = "Budget", gauge = "mainstay_latency_budget_seconds")]
        pub budget_ms: u64,
        /// The number of requests in the sample.
        pub samples: u64,
        /// The median.
        #[shown(Milliseconds, column = "P50")]
        pub p50_ms: f64,
        /// The 99th percentile.
        #[shown(Milliseconds, column = "P99")]
        pub p99_ms: f64,
        /// The stage that most often took a request over its budget; `None` if all kept it.
        pub slowest_stage: Option<String>,
        /// The stages, in the order in which requests pass them.
        pub stages: Vec<LatencyStage>,
    }
}

report_part! {
    /// The time that requests spent in one stage.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct LatencyStage {
        /// The stage.
        pub name: String,
        /// The median.
        pub p50_ms: f64,
        /// The 99th percentile of the time that writes spend in a stage, over 5 to 10 minutes.
        #[shown(Milliseconds, gauge = "mainstay_latency_stage_p99_seconds")]
        pub p99_ms: f64,
        /// Writes that exceeded the latency budget, by their slowest processing stage.
        #[shown(Count, gauge = "mainstay_latency_stage_over_budget")]
        pub over_budget: u64,
    }
}

report_part! {
    /// The circuit breaker and the bulkhead of a dependency. Counts are since the start of the node.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
    pub struct CircuitBreaker {
        /// `archive`, `traces`, or `webhook-1` and so on.
        #[shown(Plain, column = "Breaker")]
        pub name: String,
        /// Where the dependency is, without credentials.
        pub target: String,
        /// `closed`, `open`, `half_open`, `forced_open` or `forced_closed`.
        #[shown(Plain, column = "State")]
        pub state: String,
        /// For how long it has been rejecting calls; `None` if it lets them through.
        pub open_for_ms: Option<u64>,
        /// How often calls to a dependency, such as the archive or a webhook, were suspended.
        #[shown(Count, counter = "mainstay_circuit_breaker_opened")]
        #[serde(with = "As::<Decimal>")]
        pub opened: u64,
        /// The calls that succeeded.
        #[shown(Count, column = "Succeeded")]
        #[serde(with = "As::<Decimal>")]
        pub succeeded: u64,
        /// The calls that failed.
        #[shown(Count, column = "Failed")]
        #[serde(with = "As::<Decimal>")]
        pub failed: u64,
        /// The calls that were not made, because the breaker was open or the bulkhead full.
        #[serde(with = "As::<Decimal>")]
        pub rejected: u64,
        /// Alerts or trace spans that could not be delivered.
        #[shown(Count, column = "Dropped", counter = "mainstay_dependency_dropped")]
        #[serde(with = "As::<Decimal>")]
        pub dropped: u64,
        /// Running calls to the archive, a webhook or the trace collector.
        #[shown(Count, gauge = "mainstay_dependency_calls_running")]
        pub running: u32,
        /// The calls that may run at once.
        pub running_max: u32,
        /// The error of the last call that failed.
        #[shown(Plain, column = "Last error")]
        pub last_error: Option<String>,
    }
}
