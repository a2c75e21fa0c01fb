//! `GET /v1/doctor`: the findings of `mainstay doctor`, from what this node learns from all members.

use axum::extract::State;
use mainstay_api::{Diagnosis, Finding};
use mainstay_client::doctor::Verdict;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery},
    state::SharedState,
};

pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Diagnosis> {
    let authorized = state.authorize_viewer(&context).await?;
    let findings = state.examiner.examine(&authorized).await.examination.findings.clone();
    let worst = findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Ok);
    let findings = findings.into_iter().map(|finding| Finding {
        status: finding.verdict.as_str().to_owned(),
        check: finding.check.to_owned(),
        node: finding.subject,
        found: finding.found,
        remedy: finding.remedy,
    });
    Ok(Json(Diagnosis { status: worst.as_str().to_owned(), findings: findings.collect() }))
}
