//! The verdict of `mainstay status` and the findings of `mainstay doctor`, from what this node learns
//! from all members.

use mainstay_api::{ClusterStatus, DoctorReport, MemberSummary, SiteSummary};
use mainstay_diagnosis::{Condition, Member, Site};

use crate::{node::Call, problem::Problem};

/// The verdict on the whole deployment.
///
/// # Errors
/// The caller is not admitted.
pub async fn status(Call { node, context }: Call) -> Result<ClusterStatus, Problem> {
    let examination =
        &node.examiner.examine(&node.authorize_viewer(&context).await?).await.examination;
    Ok(ClusterStatus {
        main: examination.diagnosis.main.report(),
        other_conditions: examination.diagnosis.others.iter().map(Condition::report).collect(),
        writes: examination.diagnosis.writes.as_str().to_owned(),
        witness: examination.deployment.witness_voters().to_vec(),
        sites: examination.deployment.sites.iter().map(site_summary).collect(),
    })
}

/// The results of all checks, and the conditions that follow from them.
///
/// # Errors
/// As [`status`].
pub async fn doctor(Call { node, context }: Call) -> Result<DoctorReport, Problem> {
    let examination =
        &node.examiner.examine(&node.authorize_viewer(&context).await?).await.examination;
    Ok(DoctorReport::new(examination.findings.clone(), examination.diagnosis.report()))
}

fn site_summary(site: &Site) -> SiteSummary {
    SiteSummary {
        name: site.name.clone(),
        cluster_id: site.cluster_id,
        role: site.role.as_str().to_owned(),
        leader: site.leader.and_then(|id| site.member(id)).map(|leader| leader.name.clone()),
        revision: site.revision,
        failures_tolerated: site.failures_tolerated,
        members: site.members.iter().map(member_summary).collect(),
    }
}

fn member_summary(member: &Member) -> MemberSummary {
    let (role, state) = (member.role.as_str().to_owned(), member.state.as_str().to_owned());
    MemberSummary { name: member.name.clone(), id: member.id, role, state, lag: member.lag }
}
