//! Examines a cluster: queries the state of every member, and has [`mainstay_diagnosis::doctor`] judge
//! the responses and say what to do about each problem.
//!
//! Every member is asked directly, because only a node knows the state of its own disk, clock and
//! links. Start at [`examine`], whose result the commands and the console show. Nothing is changed.

mod probing;

use std::time::Duration;

pub use mainstay_api::{DoctorReport, Finding, Verdict};
pub use mainstay_diagnosis::doctor::ClockOffset;
use mainstay_diagnosis::{
    Deployment, Diagnosis,
    doctor::{Judgement, judge},
};
use mainstay_world::{BoxFuture, whole_ms};

use crate::{Backup, CallError, Client, Cluster, Endpoint, Failure, FailureDetector, NodeReport};

/// The state of a deployment, from the responses to the diagnosis.
#[derive(Debug)]
#[non_exhaustive]
pub struct Examination {
    /// The responses of the nodes.
    pub probe: ClusterProbe,
    /// The model that follows from them.
    pub deployment: Deployment,
    /// The headline, the root causes and the advice.
    pub diagnosis: Diagnosis,
    /// The same as a list of checks, including those that passed.
    pub findings: Vec<Finding>,
}

/// Asks these endpoints, and every member that any of them knows. Each call has the timeout of
/// `client`.
///
/// The other site of a pair is asked only if it is among the endpoints. Otherwise it is known from
/// its report at the witness, which has an endpoint for the next examination.
pub fn examine(client: &Client, endpoints: Vec<Endpoint>) -> BoxFuture<'_, Examination> {
    Box::pin(async move {
        let (probe, responses) = probing::ask_members(client, endpoints).await;
        let Judgement { deployment, diagnosis, findings, .. } = judge(&responses, probe.now_ms);
        Examination { probe, deployment, diagnosis, findings }
    })
}

/// The responses of all nodes.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClusterProbe {
    /// Each endpoint that was asked.
    pub probes: Vec<EndpointProbe>,
    /// This machine's wall clock, in milliseconds since 1970.
    pub now_ms: u64,
}

/// The response of one endpoint.
#[derive(Debug)]
#[non_exhaustive]
pub struct EndpointProbe {
    /// The endpoint.
    pub endpoint: String,
    /// The response, or why there is none.
    pub observation: Result<NodeObservation, String>,
}

/// The response of one node.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeObservation {
    /// The cluster as it sees it.
    pub cluster: Cluster,
    /// Its measurements.
    pub node: NodeReport,
    /// Its wall clock.
    pub clock: ClockOffset,
    /// Its failure detector; `None` if it is in no cluster.
    pub detector: Option<FailureDetector>,
    /// Its archive.
    pub backup: Backup,
}

/// The offset of a clock that showed `node_ms` in a response. The request was sent at `before_ms`,
/// and the response arrived `took` later.
fn clock_offset(node_ms: u64, before_ms: u64, took: Duration) -> ClockOffset {
    let half_ms = whole_ms(took) / 2;
    let middle_ms = before_ms.saturating_add(half_ms);
    let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    ClockOffset { offset_ms: signed(node_ms) - signed(middle_ms), uncertainty_ms: half_ms + 1 }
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

/// Why a call has failed, without saying that it had no effect.
fn reason(error: &CallError) -> String {
    match &error.failure {
        Failure::Unreachable { source, .. } => source.to_string(),
        failure => failure.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_measured_from_the_middle_of_the_round_trip() {
        let clock = clock_offset(10_600, 10_000, Duration::from_millis(200));
        assert_eq!(clock, ClockOffset { offset_ms: 500, uncertainty_ms: 101 });
    }
}
