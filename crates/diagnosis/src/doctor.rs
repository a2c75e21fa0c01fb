//! Judges a deployment as `mainstay doctor` does: with the measurements of its nodes.
//!
//! Start at [`judge`]. The checks yield conditions, as the rules of the diagnosis do, and a
//! [`Finding`] is a condition as a row of a table.

mod checks;
mod findings;
mod observation;
#[cfg(test)]
mod tests;

use mainstay_api::Finding;

pub use self::observation::{ClockOffset, Observation};
use crate::{
    condition::Diagnosis, deployment::Deployment, rules::diagnose_with, state::Severity,
    view::Unanswered,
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

/// Judges the response of each endpoint that was asked, at `now_ms` since 1970.
#[must_use]
pub fn judge(responses: &[Result<Observation, Unanswered>], now_ms: u64) -> Judgement {
    let nodes: Vec<&Observation> = responses.iter().flatten().collect();
    let views: Vec<_> = nodes.iter().map(|observed| observed.view.clone()).collect();
    let unanswered = responses.iter().filter_map(|response| response.as_ref().err().cloned());
    let deployment = Deployment::of(&views, &unanswered.collect::<Vec<_>>(), now_ms);

    let results = checks::conditions(&nodes, &deployment);
    let failed = results.iter().filter(|result| result.severity > Severity::Ok);
    let failed: Vec<_> = failed.cloned().collect();
    let diagnosis = diagnose_with(&deployment, &failed);
    let findings = findings::list(responses, &deployment, &diagnosis, &results);
    Judgement { deployment, diagnosis, findings }
}
