//! Examines a deployment: probes its nodes, and has their responses judged.

use std::collections::BTreeMap;

use mainstay_diagnosis::{
    Deployment, Diagnosis, Unanswered,
    doctor::{Judgement, Observation, judge},
};
use mainstay_world::BoxFuture;

use super::{ClusterProbe, Finding, older_nodes, probing};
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
        let (probe, responses) = probing::ask_members(client, endpoints).await;
        Examination::judged(probe, &responses)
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
        let mut responses = older_nodes::responses_of(&probe);
        for Observation { view, .. } in responses.iter_mut().flatten() {
            view.site = sites.get(&view.endpoint).cloned();
            view.warnings = warnings.get(&view.endpoint).cloned();
            view.integrity = integrity.get(&view.endpoint).cloned();
            view.repairs = repairs.get(&view.endpoint).cloned();
        }
        Self::judged(probe, &responses)
    }

    fn judged(probe: ClusterProbe, responses: &[Result<Observation, Unanswered>]) -> Self {
        let Judgement { deployment, diagnosis, findings, .. } = judge(responses, probe.now_ms);
        Self { probe, deployment, diagnosis, findings }
    }
}
