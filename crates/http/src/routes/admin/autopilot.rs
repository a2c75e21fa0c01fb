//! `GET /v1/cluster/autopilot`: the automatic changes of the membership, with their reasons.
//!
//! Any node accepts the request and asks the leader. While the setting `autopilot` is off, the
//! response lists the changes that the leader would make.

use axum::extract::State;
use mainstay_api::{Autopilot, AutopilotAdvice};
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::{AutopilotDecision, AutopilotState, Recommendation};
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, Query, query::NewestEntriesQuery},
    routes::admin::members::membership_problem,
    state::SharedState,
};

/// `GET /v1/cluster/autopilot`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(NewestEntriesQuery { limit }): Query<NewestEntriesQuery>,
) -> JsonResult<Autopilot> {
    let authorized = state.service.authorize(&context, "autopilot", Access::Status).await?;
    let cluster = authorized.cluster();
    let autopilot = cluster.autopilot(limit.0 as usize, context.deadline).await;
    let autopilot = autopilot.map_err(|error| membership_problem(&error))?;
    let names = MemberNames::of(&cluster.status());
    Ok(Json(report(autopilot, &names)))
}

fn report(state: AutopilotState, names: &MemberNames) -> Autopilot {
    Autopilot {
        enabled: state.enabled,
        leader: state.leader,
        leader_name: names.owned(state.leader),
        advice: state.advice.into_iter().map(advice).collect(),
        decisions: state.decisions.into_iter().map(decision).collect(),
    }
}

fn decision(decision: AutopilotDecision) -> mainstay_api::AutopilotDecision {
    mainstay_api::AutopilotDecision {
        at_ms: decision.wall_ms,
        term: decision.term,
        advice: advice(decision.advice),
        error: decision.outcome.err(),
    }
}

fn advice(advice: Recommendation) -> AutopilotAdvice {
    AutopilotAdvice {
        action: advice.action.as_str().to_owned(),
        id: advice.id,
        name: advice.name,
        replaces: advice.replaces,
        why: advice.why,
    }
}

#[cfg(test)]
mod tests {
    use mainstay_peer::message::AutopilotAction;

    use super::*;

    #[test]
    fn planned_actions_and_past_decisions_are_reported_with_their_reasons() {
        let names = MemberNames::from_iter([(11, "n1"), (13, "n3"), (14, "n3")]);
        let advice = Recommendation {
            action: AutopilotAction::Replace,
            id: 14,
            name: "n3".to_owned(),
            replaces: Some(13),
            why: "it keeps up".to_owned(),
        };
        let decision = AutopilotDecision {
            wall_ms: 5,
            term: 2,
            advice: advice.clone(),
            outcome: Err("busy".to_owned()),
        };
        let state = AutopilotState {
            enabled: true,
            leader: 11,
            advice: vec![advice],
            decisions: vec![decision],
        };
        assert_eq!(
            serde_json::to_string(&report(state, &names)).expect("is JSON"),
            r#"{"enabled":true,"leader":"11","leader_name":"n1","advice":[{"action":"replace","id":"14","name":"n3","replaces":"13","why":"it keeps up"}],"decisions":[{"at_ms":5,"term":"2","action":"replace","id":"14","name":"n3","replaces":"13","why":"it keeps up","error":"busy"}]}"#
        );
    }
}
