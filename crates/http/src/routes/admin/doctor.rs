//! `GET /v1/status` and `/v1/doctor`: the verdict of `mainstay status`, and the findings of
//! `mainstay doctor`, from what this node learns from all members.

use axum::extract::State;
use mainstay_api::{ClusterStatus, DoctorReport, MemberSummary, SiteSummary};
use mainstay_diagnosis::{Condition, Member, Site};

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// `GET /v1/status`.
pub(super) async fn status(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<ClusterStatus> {
    let authorized = state.node.authorize_viewer(&context).await?;
    let examination = &state.node.examiner.examine(&authorized).await.examination;
    let mut status = ClusterStatus::default();
    status.main = examination.diagnosis.main.report();
    status.other_conditions = examination.diagnosis.others.iter().map(Condition::report).collect();
    status.sites = examination.deployment.sites.iter().map(site_summary).collect();
    Ok(Json(status))
}

/// `GET /v1/doctor`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<DoctorReport> {
    let authorized = state.node.authorize_viewer(&context).await?;
    let examination = &state.node.examiner.examine(&authorized).await.examination;
    Ok(Json(DoctorReport::new(examination.findings.clone(), examination.diagnosis.report())))
}

fn site_summary(site: &Site) -> SiteSummary {
    let mut summary = SiteSummary::default();
    (summary.name, summary.cluster_id) = (site.name.clone(), site.cluster_id);
    (summary.role, summary.revision) = (site.role.as_str().to_owned(), site.revision);
    summary.leader = site.leader.and_then(|id| site.member(id)).map(|leader| leader.name.clone());
    summary.failures_tolerated = site.failures_tolerated;
    summary.members = site.members.iter().map(member_summary).collect();
    summary
}

fn member_summary(member: &Member) -> MemberSummary {
    let mut summary = MemberSummary::default();
    (summary.name, summary.id, summary.lag) = (member.name.clone(), member.id, member.lag);
    summary.role = member.role.as_str().to_owned();
    summary.state = member.state.as_str().to_owned();
    summary
}
