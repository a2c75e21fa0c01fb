//! `GET /v1/status` and `/v1/doctor`: the verdict of `mainstay status`, and the findings of
//! `mainstay doctor`, from what this node learns from all members.

use axum::extract::State;
use mainstay_api::{
    ClusterStatus, ConditionReport, Diagnosis, Finding, MemberSummary, SiteSummary,
};
use mainstay_client::doctor::Verdict;
use mainstay_diagnosis::{Condition, Member, Site};
use serde::Serialize;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

/// The results of all checks, and the conditions that follow from them.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Diagnosis"))]
pub(super) struct DoctorReport {
    #[serde(flatten)]
    checks: Diagnosis,
    /// The conditions with their advice, the most important one first.
    diagnosis: Vec<ConditionReport>,
}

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
    let findings = examination.findings.clone();
    let worst = findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Ok);
    let findings = findings.into_iter().map(|finding| Finding {
        status: finding.verdict.as_str().to_owned(),
        check: finding.check.to_owned(),
        node: finding.subject,
        found: finding.found,
        remedy: finding.remedy,
    });
    Ok(Json(DoctorReport {
        checks: Diagnosis { status: worst.as_str().to_owned(), findings: findings.collect() },
        diagnosis: examination.diagnosis.conditions().map(Condition::report).collect(),
    }))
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
