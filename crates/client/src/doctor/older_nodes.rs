//! Reads a node of a release that has no single report, with one call for each part of it.

use mainstay_diagnosis::{Fact, FactKind, NodeView, Unanswered, doctor::Observation};
use mainstay_world::{Instant, wall_clock_ms};

use super::{
    ClusterProbe, EndpointProbe, NodeObservation, NodeResponse, clock_offset, lacks_route, reason,
};
use crate::{CallError, Client, Cluster, ErrorCode, Member, Response};

/// The numbers of elections and of repair events that are requested.
const ELECTIONS_MAX: u32 = 100;
const REPAIR_EVENTS_MAX: u32 = 50;

pub(super) async fn ask(client: &Client, endpoint: String) -> Result<NodeResponse, CallError> {
    let cluster = client.cluster().await?.value;
    let (before_ms, started) = (wall_clock_ms(), Instant::now());
    let node = client.node().await?.value;
    let clock = clock_offset(node.wall_clock_ms, before_ms, started.elapsed());
    let (detector, backup, site, warnings, integrity, repairs) = tokio::join!(
        Box::pin(client.failure_detector(ELECTIONS_MAX)),
        Box::pin(client.backup()),
        Box::pin(client.site()),
        Box::pin(client.warnings()),
        Box::pin(client.integrity()),
        Box::pin(client.repairs(REPAIR_EVENTS_MAX)),
    );
    let failed = &mut Vec::new();
    let (detector, backup) = (part("detector", detector, failed), part("archive", backup, failed));
    let observation = NodeObservation { cluster, node, clock, detector, backup };
    let mut view = view_of(endpoint, &observation);
    view.site = part("site", site, failed);
    view.warnings = part("warnings", warnings, failed);
    view.integrity = part("integrity", integrity, failed);
    view.repairs = part("repairs", repairs, failed);
    view.facts = Some([view.stated_facts().as_slice(), failed].concat());
    Ok(NodeResponse { observation, view })
}

/// The part, if the node has it. A call that has failed is not taken for its absence.
fn part<T>(
    name: &str,
    result: Result<Response<T>, CallError>,
    failed: &mut Vec<Fact>,
) -> Option<T> {
    let is_absent = |error: &CallError| lacks_route(error) || error.has_code(ErrorCode::NoArchive);
    if let Some(error) = result.as_ref().err().filter(|error| !is_absent(error)) {
        failed.push(FactKind::NotChecked.fact(reason(error)).about(name));
    }
    result.ok().map(|response| response.value)
}

/// The responses that follow from the probe alone.
pub(super) fn responses_of(probe: &ClusterProbe) -> Vec<Result<Observation, Unanswered>> {
    let response = |EndpointProbe { endpoint, observation }: &EndpointProbe| match observation {
        Ok(observed) => Ok(observed.with_view(view_of(endpoint.clone(), observed))),
        Err(error) => Err(Unanswered { endpoint: endpoint.clone(), error: error.clone() }),
    };
    probe.probes.iter().map(response).collect()
}

fn view_of(endpoint: String, observed: &NodeObservation) -> NodeView {
    let mut view = NodeView::new(endpoint, api_cluster(&observed.cluster));
    view.peers.clone_from(&observed.node.peers);
    view.detector.clone_from(&observed.detector);
    view.backup.clone_from(&observed.backup);
    view
}

/// The cluster in the form of the API, without the fields that the client does not keep.
fn api_cluster(cluster: &Cluster) -> mainstay_api::Cluster<()> {
    let member = |member: Member| mainstay_api::Member {
        id: member.id,
        name: member.name,
        role: member.role,
        voter: member.voter,
        peer_address: member.peer_address,
        client_urls: member.client_urls,
        zone: member.zone,
        site: String::new(),
        version: String::new(),
        healthy: member.healthy,
    };
    let node = cluster.node.clone();
    mainstay_api::Cluster {
        cluster_id: cluster.cluster_id,
        epoch: cluster.epoch,
        term: cluster.term,
        leader: cluster.leader,
        revision: cluster.revision,
        failures_tolerated: cluster.failures_tolerated,
        settings: (),
        members: cluster.members.iter().cloned().map(member).collect(),
        node: mainstay_api::NodeState {
            id: node.id,
            revision: node.revision,
            committed_index: node.committed_index,
            applied_index: node.applied_index,
            read_only: node.read_only,
            trouble: node.trouble,
            ..mainstay_api::NodeState::default()
        },
    }
}
