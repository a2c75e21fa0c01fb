//! Asks each member for its report, with one call.

use std::collections::BTreeSet;

use mainstay_diagnosis::{NodeView, Unanswered, doctor::Observation};
use mainstay_world::{Instant, spawn, wall_clock_ms};

use super::{ClusterProbe, EndpointProbe, NodeObservation, clock_offset, reason};
use crate::{CallError, Client, Endpoint};

/// Asks these endpoints, and every member that any of them knows.
pub(super) async fn ask_members(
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
