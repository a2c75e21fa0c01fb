//! The automatic changes of the membership, in the form of the API.

use mainstay_api::{Autopilot, AutopilotAdvice};
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::{AutopilotDecision, AutopilotState, Recommendation};

pub(super) fn report(state: AutopilotState, names: &MemberNames) -> Autopilot {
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
