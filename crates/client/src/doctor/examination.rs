//! Examines a deployment: probes its nodes, and has their responses judged.

use mainstay_diagnosis::{
    Deployment, Diagnosis,
    doctor::{Judgement, judge},
};
use mainstay_world::BoxFuture;

use super::{ClusterProbe, Finding, probing};
use crate::{Client, Endpoint};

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
