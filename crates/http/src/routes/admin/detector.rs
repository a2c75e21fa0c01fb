//! `GET /v1/failure-detector`: this node's view of its peers, and the last elections.
//!
//! The response is local, so two nodes may disagree about a third one.

use axum::extract::State;
use mainstay_api::{ErrorCode, FailureDetector};
use mainstay_monitoring::report::detector_status;
use mainstay_service::Access;

use crate::{
    extract::{Context, Json, JsonResult, Query, query::NewestEntriesQuery},
    problem::Problem,
    state::SharedState,
};

/// `GET /v1/failure-detector`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(NewestEntriesQuery { limit }): Query<NewestEntriesQuery>,
) -> JsonResult<FailureDetector> {
    let authorized = state.service.authorize(&context, "failure_detector", Access::Status).await?;
    let report = detector_status::of(authorized.cluster(), limit.0 as usize);
    let detail = "this node is not in a cluster yet: it watches nobody";
    report.map(Json).ok_or_else(|| Problem::unavailable(ErrorCode::NotReady, detail))
}

#[cfg(test)]
mod tests {
    use mainstay_monitoring::MemberNames;
    use mainstay_peer::message::{Election, ElectionCause, ElectionPhases};

    use super::*;
    use crate::json_writer;

    fn told(election: &Election) -> serde_json::Value {
        let names = MemberNames::from_iter([(11, "n1"), (12, "n2")]);
        let written = json_writer::to_bytes(&detector_status::election(election, &names));
        serde_json::from_slice(&written).expect("is JSON")
    }

    #[test]
    fn an_election_is_reported_with_names_cause_and_measurements() {
        let phases =
            ElectionPhases { silence_ms: Some(312), vote_ms: Some(6), ..Default::default() };
        let cause = ElectionCause::Silence { phi: 8.254_32, threshold: 8.0 };
        let election =
            Election { wall_ms: 1_700, term: 5, leader: 12, previous: Some(11), cause, phases };
        assert_eq!(
            told(&election),
            serde_json::json!({
                "term": "5", "leader": "12", "leader_name": "n2",
                "previous": "11", "previous_name": "n1", "at_ms": 1_700,
                "cause": "silence", "why": "the leader was silent (suspicion level phi 8.3, threshold 8.0)",
                "numbers": {"phi": 8.254, "threshold": 8},
                "phases": {"silence_ms": 312, "pre_vote_ms": null, "vote_ms": 6, "ready_ms": null},
            })
        );
    }

    #[test]
    fn a_node_that_has_left_keeps_its_id_and_loses_its_name() {
        let election = Election {
            wall_ms: 0,
            term: 1,
            leader: 99,
            previous: None,
            cause: ElectionCause::NoLeader,
            phases: ElectionPhases::default(),
        };
        let told = told(&election);
        assert_eq!((&told["leader"], &told["leader_name"]), (&"99".into(), &().into()));
        assert_eq!((&told["previous"], &told["previous_name"]), (&().into(), &().into()));
        assert_eq!(told["numbers"], serde_json::json!({}));
    }
}
