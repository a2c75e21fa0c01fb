//! Diagnoses a cluster: queries the state of every member, judges the responses by documented
//! thresholds, and says what to do about each problem.
//!
//! Every member is asked directly, because only a node knows the state of its own disk, clock and
//! links. Start at [`examine`], whose result the commands and the console show. Nothing is changed.

mod checks;
mod examination;
mod findings;
mod older_nodes;
mod probing;

use std::time::Duration;

use mainstay_diagnosis::Severity;
use mainstay_world::{BoxFuture, whole_ms};

pub use self::examination::{Examination, examine};
use crate::{Backup, Client, Cluster, Endpoint, FailureDetector, NodeReport};

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No problem.
    Ok,
    /// A problem that does not yet cause any refusals.
    Warn,
    /// Something does not work, or data is in danger.
    Fail,
}

impl Verdict {
    /// The verdict in one word.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub verdict: Verdict,
    /// The name of the check, in one word.
    pub check: &'static str,
    /// The node or file that was checked; `-` for the whole cluster.
    pub subject: String,
    /// The observed state.
    pub found: String,
    /// What to do about it; empty if there is no problem.
    pub remedy: String,
}

impl Finding {
    /// A finding without a problem.
    #[must_use]
    pub fn ok(check: &'static str, subject: &str, found: String) -> Self {
        let subject = subject.to_owned();
        Self { verdict: Verdict::Ok, check, subject, found, remedy: String::new() }
    }

    /// A problem that does not yet cause any refusals.
    #[must_use]
    pub fn warn(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        let (subject, remedy) = (subject.to_owned(), remedy.to_owned());
        Self { verdict: Verdict::Warn, check, subject, found, remedy }
    }

    /// Something does not work, or data is in danger.
    #[must_use]
    pub fn fail(check: &'static str, subject: &str, found: String, remedy: &str) -> Self {
        let (subject, remedy) = (subject.to_owned(), remedy.to_owned());
        Self { verdict: Verdict::Fail, check, subject, found, remedy }
    }

    /// The finding about a measurement that [`thresholds`](mainstay_diagnosis::thresholds) has judged.
    #[must_use]
    pub fn judged(
        severity: Severity,
        check: &'static str,
        subject: &str,
        found: String,
        remedy: &str,
    ) -> Self {
        match severity {
            Severity::Ok | Severity::Notice => Self::ok(check, subject, found),
            Severity::Warning => Self::warn(check, subject, found, remedy),
            Severity::Critical => Self::fail(check, subject, found, remedy),
        }
    }
}

/// The responses of all nodes.
#[derive(Debug)]
pub struct ClusterProbe {
    /// Each endpoint that was asked.
    pub probes: Vec<EndpointProbe>,
    /// This machine's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The response of one endpoint.
#[derive(Debug)]
pub struct EndpointProbe {
    /// The endpoint.
    pub endpoint: String,
    /// The response, or why there is none.
    pub observation: Result<NodeObservation, String>,
}

/// The response of one node.
#[derive(Debug)]
pub struct NodeObservation {
    /// The cluster as it sees it.
    pub cluster: Cluster,
    /// Its measurements.
    pub node: NodeReport,
    /// Its wall clock.
    pub clock: ClockOffset,
    /// Its failure detector; `None` if it is in no cluster.
    pub detector: Option<FailureDetector>,
    /// Its archive; `None` if its version has none.
    pub backup: Option<Backup>,
}

/// The difference between a node's wall clock and this machine's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockOffset {
    /// How far the node's clock is ahead, in milliseconds.
    pub offset_ms: i64,
    /// The maximum error of the offset: half of the round trip.
    pub uncertainty_ms: u64,
}

impl ClockOffset {
    /// Computed from a response that arrived `took` after the request, which was sent at
    /// `before_ms`.
    fn of(report: &NodeReport, before_ms: u64, took: Duration) -> Self {
        let half_ms = whole_ms(took) / 2;
        let middle_ms = before_ms.saturating_add(half_ms);
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        let offset_ms = signed(report.wall_clock_ms) - signed(middle_ms);
        Self { offset_ms, uncertainty_ms: half_ms + 1 }
    }
}

impl EndpointProbe {
    /// The cluster as the node sees it.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.observation.as_ref().ok().map(|status| &status.cluster)
    }

    fn id(&self) -> Option<u64> {
        self.observation.as_ref().ok().map(|status| status.node.id)
    }
}

impl ClusterProbe {
    /// Judges the responses. [`examine`] also asks for the state of sites, and so judges them better.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        examination::judge(self, &older_nodes::views_of(self)).findings
    }
}

/// Asks these endpoints, and every member that any of them knows. Each has the timeout of `client`
/// to respond.
pub fn probe_cluster(client: &Client, endpoints: Vec<Endpoint>) -> BoxFuture<'_, ClusterProbe> {
    Box::pin(async move { probing::ask_members(client, endpoints).await.0 })
}
