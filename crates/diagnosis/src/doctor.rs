//! Judges a deployment as `mainstay doctor` does: with the measurements of its nodes.
//!
//! Start at [`judge`]. The checks yield conditions, as the rules of the diagnosis do, and a
//! [`Finding`] is a condition as a row of a table.

mod checks;
mod findings;
#[cfg(test)]
mod tests;

use mainstay_api::{CertificateReport, Finding, NodeReport};

use crate::{
    condition::Diagnosis,
    deployment::Deployment,
    rules::diagnose_with,
    state::Severity,
    view::{NodeView, Unanswered},
};

/// What follows from the responses of the nodes.
#[derive(Debug)]
#[non_exhaustive]
pub struct Judgement {
    /// The model of the deployment.
    pub deployment: Deployment,
    /// The headline, the root causes and the advice.
    pub diagnosis: Diagnosis,
    /// The same as a list of checks, including those that passed.
    pub findings: Vec<Finding>,
}

/// Judges the response of each endpoint that was asked, and the certificate with which the
/// caller has logged in, at `now_ms` since 1970.
#[must_use]
pub fn judge(
    responses: &[Result<Observation, Unanswered>],
    own_certificate: Option<&CertificateReport>,
    now_ms: u64,
) -> Judgement {
    let nodes: Vec<&Observation> = responses.iter().flatten().collect();
    let views: Vec<_> = nodes.iter().map(|observed| observed.view.clone()).collect();
    let unanswered = responses.iter().filter_map(|response| response.as_ref().err().cloned());
    let deployment = Deployment::of(&views, &unanswered.collect::<Vec<_>>(), now_ms);

    let mut results = checks::conditions(&nodes, &deployment);
    results.extend(own_certificate.map(|it| checks::own_certificate(it, now_ms)));
    let failed = results.iter().filter(|result| result.severity > Severity::Ok);
    let failed: Vec<_> = failed.cloned().collect();
    let diagnosis = diagnose_with(&deployment, &failed);
    let findings = findings::list(responses, &deployment, &diagnosis, &results);
    Judgement { deployment, diagnosis, findings }
}

/// What one node has reported.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Observation {
    /// Its part of the model.
    pub view: NodeView,
    /// Its measurements.
    pub node: NodeReport,
    /// Its wall clock.
    pub clock: ClockOffset,
}

/// The difference between a node's wall clock and this machine's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockOffset {
    /// How far the node's clock is ahead, in milliseconds.
    pub offset_ms: i64,
    /// The maximum error of the offset: half of the round trip.
    pub uncertainty_ms: u64,
}

impl Observation {
    /// The observation that has these parts.
    #[must_use]
    pub const fn new(view: NodeView, node: NodeReport, clock: ClockOffset) -> Self {
        Self { view, node, clock }
    }

    /// The name of the node, or its id if it has none.
    fn name(&self) -> String {
        self.node.name.clone().unwrap_or_else(|| self.node.id.to_string())
    }
}
