//! Tests of metrics, alerts, traces and the console.

pub(crate) mod alert_rules;
pub(crate) mod console;
pub(crate) mod history;
pub(crate) mod metrics;
pub(crate) mod probes;
pub(crate) mod reliability;
pub(crate) mod traces;
pub(crate) mod webhooks;
