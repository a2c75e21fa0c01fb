//! Examines a deployment: probes its nodes, merges their responses into one model, and diagnoses it.

use std::collections::BTreeMap;

use mainstay_diagnosis::{Deployment, Diagnosis, FailedCheck, NodeView, Unanswered, diagnose};
use mainstay_world::BoxFuture;

use super::{ClusterProbe, Finding, Verdict, checks, findings, older_nodes, probing};
use crate::{Client, Endpoint, Integrity, Repairs, SiteStatus, Warnings};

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
        let (probe, views) = probing::ask_members(client, endpoints).await;
        Examination::of_views(probe, &views)
    })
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
        let mut views = older_nodes::views_of(&probe);
        for view in &mut views {
            view.site = sites.get(&view.endpoint).cloned();
            view.warnings = warnings.get(&view.endpoint).cloned();
            view.integrity = integrity.get(&view.endpoint).cloned();
            view.repairs = repairs.get(&view.endpoint).cloned();
        }
        Self::of_views(probe, &views)
    }

    fn of_views(probe: ClusterProbe, views: &[NodeView]) -> Self {
        let Judgement { deployment, diagnosis, findings } = judge(&probe, views);
        Self { probe, deployment, diagnosis, findings }
    }
}

pub(super) struct Judgement {
    deployment: Deployment,
    diagnosis: Diagnosis,
    pub(super) findings: Vec<Finding>,
}

pub(super) fn judge(probe: &ClusterProbe, views: &[NodeView]) -> Judgement {
    let unanswered = probe.probes.iter().filter_map(|asked| {
        let error = asked.observation.as_ref().err()?.clone();
        Some(Unanswered { endpoint: asked.endpoint.clone(), error })
    });
    let mut deployment = Deployment::of(views, &unanswered.collect::<Vec<_>>(), probe.now_ms);
    let measured = checks::measure(probe, &deployment);
    let failed = measured.iter().filter(|finding| finding.verdict != Verdict::Ok);
    deployment.failed_checks = failed.map(failed_check).collect();
    let diagnosis = diagnose(&deployment);
    let mut findings = findings::of_state(probe, &deployment, &diagnosis);
    findings.extend(measured);
    Judgement { deployment, diagnosis, findings }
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
