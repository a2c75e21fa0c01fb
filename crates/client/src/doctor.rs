//! Examines a cluster: queries the state of every member, and has [`mainstay_diagnosis::doctor`] judge
//! the responses and say what to do about each problem.
//!
//! Every member is asked directly, because only a node knows the state of its own disk, clock and
//! links. Start at [`examine`], whose result the commands and the console show. Nothing is changed.

use std::{collections::BTreeSet, time::Duration};

use mainstay_diagnosis::{
    Deployment, Diagnosis, NodeView, Unanswered,
    doctor::{Judgement, Observation, judge},
};
use mainstay_world::{BoxFuture, Instant, spawn, wall_clock_ms, whole_ms};

use crate::{Backup, CallError, Client, Cluster, Endpoint, Failure, FailureDetector, NodeReport};

pub use mainstay_api::{DoctorReport, Finding, Verdict};
pub use mainstay_diagnosis::doctor::ClockOffset;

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
        let (probe, responses) = ask_members(client, endpoints).await;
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

/// Asks these endpoints, and every member that any of them knows.
async fn ask_members(
    client: &Client,
    endpoints: Vec<Endpoint>,
) -> (ClusterProbe, Vec<Result<Observation, Unanswered>>) {
    let (mut probes, mut responses) = ask_all(client, endpoints).await;
    let members = probes.iter().filter_map(EndpointProbe::cluster).flat_map(|it| &it.members);
    let silent = members.filter(|member| probes.iter().all(|it| it.id() != Some(member.id)));
    let more: BTreeSet<Endpoint> = silent
        .filter_map(|member| client.endpoint_of(member.client_urls.first()?))
        .filter(|endpoint| probes.iter().all(|it| it.endpoint != endpoint.to_string()))
        .collect();
    let (more_probes, more_responses) = ask_all(client, more.into_iter().collect()).await;
    probes.extend(more_probes);
    responses.extend(more_responses);
    (ClusterProbe { probes, now_ms: wall_clock_ms() }, responses)
}

/// Asks all at once, so that the timeouts of silent ones do not add up.
async fn ask_all(
    client: &Client,
    endpoints: Vec<Endpoint>,
) -> (Vec<EndpointProbe>, Vec<Result<Observation, Unanswered>>) {
    let start = |endpoint: Endpoint| {
        let (name, client) = (endpoint.to_string(), client.only(endpoint));
        (name.clone(), spawn(async move { ask(&client, name).await }))
    };
    let calls: Vec<_> = endpoints.into_iter().map(start).collect();
    let (mut probes, mut responses) = (Vec::new(), Vec::new());
    for (endpoint, call) in calls {
        let response = match call.await {
            Ok(response) => response.map_err(|error| reason(&error)),
            Err(error) => Err(error.to_string()),
        };
        let observation = match response {
            Ok((observation, view)) => {
                responses.push(Ok(Observation::new(
                    view,
                    observation.node.clone(),
                    observation.clock,
                )));
                Ok(observation)
            }
            Err(error) => {
                responses
                    .push(Err(Unanswered { endpoint: endpoint.clone(), error: error.clone() }));
                Err(error)
            }
        };
        probes.push(EndpointProbe { endpoint, observation });
    }
    (probes, responses)
}

/// What one node says, in the forms that programs and the diagnosis take.
async fn ask(client: &Client, endpoint: String) -> Result<(NodeObservation, NodeView), CallError> {
    let (before_ms, started) = (wall_clock_ms(), Instant::now());
    let report = client.report().await?.value;
    let clock = clock_offset(report.node.wall_clock_ms, before_ms, started.elapsed());
    let view = NodeView::of(endpoint, &report);
    let observation = NodeObservation {
        cluster: report.cluster,
        node: report.node,
        clock,
        detector: report.detector,
        backup: report.backup,
    };
    Ok((observation, view))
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
