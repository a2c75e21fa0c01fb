//! Examines a deployment: probes its nodes, merges their responses into one model, and diagnoses it.

use std::collections::BTreeMap;

use mainstay_diagnosis::{Deployment, Diagnosis, FailedCheck, NodeView, Unanswered, diagnose};
use mainstay_world::{BoxFuture, spawn};

use super::{ClusterProbe, Finding, NodeObservation, Verdict, checks, findings, probe_cluster};
use crate::{
    CallError, Client, Cluster, Endpoint, Integrity, Member, Repairs, Response, SiteStatus,
    Warnings,
};

/// The number of repair events that are requested from each node.
const REPAIR_EVENTS_MAX: u32 = 50;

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
        let probe = probe_cluster(client, endpoints).await;
        let calls = probe.probes.iter().filter_map(|asked| {
            // A node without an archive has no site.
            asked.observation.as_ref().ok()?.backup.as_ref()?.archive.as_ref()?;
            let (node, name) = (client.only(asked.endpoint.parse().ok()?), asked.endpoint.clone());
            Some(spawn(async move { Some((name, node.site().await.ok()?.value)) }))
        });
        let calls: Vec<_> = calls.collect();
        let warnings = of_each(client, &probe, |node| async move { node.warnings().await }).await;
        let integrity = of_each(client, &probe, |node| async move { node.integrity().await }).await;
        let repairs = |node: Client| async move { node.repairs(REPAIR_EVENTS_MAX).await };
        let repairs = of_each(client, &probe, repairs).await;
        let mut sites = BTreeMap::new();
        for call in calls {
            sites.extend(call.await.ok().flatten());
        }
        Examination::of(probe, &sites, &warnings, &integrity, &repairs)
    })
}

/// The responses to a call that earlier releases lack, from the nodes that have responded before, by
/// endpoint.
async fn of_each<T: Send + 'static, F>(
    client: &Client,
    probe: &ClusterProbe,
    call: impl Fn(Client) -> F,
) -> BTreeMap<String, T>
where
    F: Future<Output = Result<Response<T>, CallError>> + Send + 'static,
{
    let mut calls = Vec::new();
    for asked in probe.probes.iter().filter(|asked| asked.observation.is_ok()) {
        let Ok(endpoint) = asked.endpoint.parse() else { continue };
        let (name, response) = (asked.endpoint.clone(), call(client.only(endpoint)));
        calls.push(spawn(async move { Some((name, response.await.ok()?.value)) }));
    }
    let mut responses = BTreeMap::new();
    for call in calls {
        responses.extend(call.await.ok().flatten());
    }
    responses
}

impl Examination {
    /// Judges responses; the maps have those of each endpoint that reported them.
    #[must_use]
    pub fn of(
        probe: ClusterProbe,
        sites: &BTreeMap<String, SiteStatus>,
        warnings: &BTreeMap<String, Warnings>,
        integrity: &BTreeMap<String, Integrity>,
        repairs: &BTreeMap<String, Repairs>,
    ) -> Self {
        let (deployment, diagnosis, findings) = judge(&probe, sites, warnings, integrity, repairs);
        Self { probe, deployment, diagnosis, findings }
    }
}

pub(super) fn judge(
    probe: &ClusterProbe,
    sites: &BTreeMap<String, SiteStatus>,
    warnings: &BTreeMap<String, Warnings>,
    integrity: &BTreeMap<String, Integrity>,
    repairs: &BTreeMap<String, Repairs>,
) -> (Deployment, Diagnosis, Vec<Finding>) {
    let (mut views, mut unanswered) = (Vec::new(), Vec::new());
    for asked in &probe.probes {
        let endpoint = asked.endpoint.clone();
        match &asked.observation {
            Ok(observed) => {
                let mut view = view(endpoint, observed, sites.get(&asked.endpoint));
                view.warnings = warnings.get(&asked.endpoint).cloned();
                view.integrity = integrity.get(&asked.endpoint).cloned();
                view.repairs = repairs.get(&asked.endpoint).cloned();
                views.push(view);
            }
            Err(error) => unanswered.push(Unanswered { endpoint, error: error.clone() }),
        }
    }
    let mut deployment = Deployment::of(&views, &unanswered, probe.now_ms);
    let measured = checks::measure(probe, &deployment);
    let failed = measured.iter().filter(|finding| finding.verdict != Verdict::Ok);
    deployment.failed_checks = failed.map(failed_check).collect();
    let diagnosis = diagnose(&deployment);
    let mut findings = findings::of_state(probe, &deployment, &diagnosis);
    findings.extend(measured);
    (deployment, diagnosis, findings)
}

fn failed_check(finding: &Finding) -> FailedCheck {
    FailedCheck {
        check: finding.check,
        node: if finding.subject == "-" { String::new() } else { finding.subject.clone() },
        is_serious: finding.verdict == Verdict::Fail,
        found: finding.found.clone(),
        remedy: finding.remedy.clone(),
    }
}

fn view(endpoint: String, observed: &NodeObservation, site: Option<&SiteStatus>) -> NodeView {
    let mut view = NodeView::new(endpoint, api_cluster(&observed.cluster));
    view.peers.clone_from(&observed.node.peers);
    view.detector.clone_from(&observed.detector);
    view.backup.clone_from(&observed.backup);
    view.site = site.cloned();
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
