//! `/v1/cluster/leader`: names the leader, and transfers the leadership.
//!
//! Any node accepts a transfer and forwards it to the leader. The response is sent once the new
//! leader is known.

use std::time::Duration;

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{ErrorCode, LeaderChange, LeaderRequest, Member};
use mainstay_consensus::RequestRejection;
use mainstay_monitoring::{MemberNames, report::cluster_status};
use mainstay_peer::message::{CompletedLeaderTransfer, HandOverError};
use mainstay_service::{Access, ServiceError};
use mainstay_world::whole_ms;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Query, StoreResult, query::ReadQuery},
    problem::Problem,
    response::ResponseRevision,
    state::SharedState,
};

/// `GET /v1/cluster/leader`. Unless the read is stale, a quorum has just confirmed the leader.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(ReadQuery { consistency }): Query<ReadQuery>,
) -> StoreResult<Member> {
    let authorized = state.service.authorize(&context, "members", Access::Status).await?;
    let confirmation = state.service.read_settings(&context, consistency.into()).await?;
    let status = authorized.cluster().status();
    let leader = status.leader.and_then(|id| status.members.get(&id));
    let leader = leader.ok_or(ServiceError::from(RequestRejection::NoLeader))?;
    Ok((ResponseRevision::of_read(&confirmation), Json(cluster_status::member(leader, &status))))
}

/// `POST /v1/cluster/leader`.
pub(super) async fn transfer(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Json(request): Json<LeaderRequest>,
) -> JsonResult<LeaderChange> {
    let authorized =
        state.service.authorize(&context, "transfer_leadership", Access::Status).await?;
    let member_names = || MemberNames::of(&authorized.cluster().status());
    let names = member_names();
    if names.is_empty() {
        return Err(transfer_problem(&HandOverError::NotReady, &names));
    }
    let to = match &request.to {
        Some(word) => Some(names.find(word).ok_or_else(|| unknown_member(word, &names))?),
        None => None,
    };
    let done = state.service.transfer_leadership(&context, to).await;
    // A node that has just started may have learned the members only now.
    let names = member_names();
    let change = match done {
        Ok(done) => response(&done, true, &names),
        Err(ServiceError::HandOver(HandOverError::AlreadyLeads { id })) => {
            let term = state.service.term();
            let took = Duration::ZERO;
            let leads = CompletedLeaderTransfer { from: id, leader: id, term, took, wanted: id };
            response(&leads, false, &names)
        }
        Err(ServiceError::HandOver(error)) => return Err(transfer_problem(&error, &names)),
        Err(other) => return Err(other.into()),
    };
    Ok(Json(change))
}

fn response(done: &CompletedLeaderTransfer, changed: bool, names: &MemberNames) -> LeaderChange {
    LeaderChange {
        changed,
        from: done.from,
        from_name: names.owned(done.from),
        leader: done.leader,
        leader_name: names.owned(done.leader),
        term: done.term,
        took_ms: whole_ms(done.took),
        wanted: done.wanted,
        wanted_name: names.owned(done.wanted),
    }
}

fn unknown_member(word: &str, names: &MemberNames) -> Problem {
    let detail =
        format!("there is no member {word:?}; the members are {}; the leader stays", names.all());
    Problem::new(StatusCode::NOT_FOUND, ErrorCode::UnknownMember, "No such member", detail)
}

/// The error of a transfer of the leadership.
fn transfer_problem(error: &HandOverError, names: &MemberNames) -> Problem {
    let stays = |code, why: String| {
        let detail = format!("{why}; the leader stays");
        Problem::new(StatusCode::CONFLICT, code, "The leader stays", detail)
    };
    let soon = Duration::from_secs(1);
    match error {
        HandOverError::NoLeader => {
            let detail = "there is no leader that could hand over; nothing was done";
            Problem::unavailable(ErrorCode::NoLeader, detail)
                .retry_after(Duration::from_millis(200))
        }
        HandOverError::NotReady => Problem::unavailable(
            ErrorCode::NotReady,
            "this node is not in a cluster yet; ask another one",
        ),
        HandOverError::ShuttingDown => Problem::shutting_down(),
        HandOverError::UnknownMember { id } => unknown_member(&id.to_string(), names),
        HandOverError::NotAVoter { id } => stays(
            ErrorCode::NotAVoter,
            format!("{} has no vote and cannot lead", names.display_name(*id)),
        ),
        HandOverError::AlreadyLeads { id } => {
            stays(ErrorCode::AlreadyLeads, format!("{} leads already", names.display_name(*id)))
        }
        HandOverError::NotHealthy { id, why } => {
            let why = format!("{} cannot take over now: {why}", names.display_name(*id));
            stays(ErrorCode::NotHealthy, why).retry_after(soon)
        }
        HandOverError::Lagging { id, behind } => {
            let why = format!("{} is {behind} log entries behind", names.display_name(*id));
            stays(ErrorCode::Lagging, why).retry_after(soon)
        }
        HandOverError::NoCandidate => {
            let why = "no other voter is healthy and caught up";
            stays(ErrorCode::NoCandidate, why.to_owned()).retry_after(soon)
        }
        HandOverError::Busy => {
            stays(ErrorCode::Busy, "another hand-over is under way".to_owned()).retry_after(soon)
        }
        HandOverError::OutcomeUnknown => Problem::outcome_unknown(
            "the hand-over was begun, and no new leader was seen in time; GET /v1/cluster \
             tells who leads",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_names_the_actual_and_the_requested_leader() {
        let names = MemberNames::from_iter([(11, "n1"), (12, "n2"), (13, "n3")]);
        let took = Duration::from_micros(12_700);
        let done = CompletedLeaderTransfer { from: 11, leader: 13, term: 5, took, wanted: 12 };
        assert_eq!(
            serde_json::to_string(&response(&done, true, &names)).expect("is JSON"),
            r#"{"changed":true,"from":"11","from_name":"n1","leader":"13","leader_name":"n3","term":"5","took_ms":12,"wanted":"12","wanted_name":"n2"}"#
        );
    }
}
