//! Transfers the leadership.
//!
//! Any node accepts a transfer and forwards it to the leader. The response is sent once the new
//! leader is known.

use std::time::Duration;

use http::StatusCode;
use mainstay_api::{ErrorCode, LeaderChange, LeaderRequest};
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::{CompletedLeaderTransfer, HandOverError};
use mainstay_service::ServiceError;
use mainstay_world::whole_ms;

use super::{Form, FormField, form_value};
use crate::{node::Call, problem::Problem};

pub(super) const FORMS: &[Form] = &[Form {
    name: "leader",
    title: "Hand over leadership",
    effect: "Writes wait for a moment.",
    field: |authorized| {
        let leader = authorized.cluster().status().leader;
        FormField::members(authorized, |member| member.voter && Some(member.id) != leader)
    },
    command_line: |_authorized, id| format!("mainstay leader transfer {id}"),
    submit: |call, id| Box::pin(submit(call, id)),
}];

async fn submit(call: Call, id: &str) -> Result<String, Problem> {
    let (to, dry_run) = (Some(form_value::<u64>("leader", id)?.to_string()), call.context.dry_run);
    let LeaderChange { changed, leader_name, term, .. } =
        transfer(call, LeaderRequest { to }).await?;
    let name = leader_name.unwrap_or_else(|| format!("node {id}"));
    Ok(match (changed, dry_run) {
        (false, _) => format!("{name} leads already"),
        (true, true) => format!("{name} would lead; writes wait for the hand-over"),
        (true, false) => format!("{name} leads, in term {term}"),
    })
}

/// Transfers the leadership to the named member, or to the most suitable one.
///
/// # Errors
/// The user is no administrator, or that member cannot lead now.
pub async fn transfer(call: Call, request: LeaderRequest) -> Result<LeaderChange, Problem> {
    let authorized = call.admit_user("transfer_leadership").await?;
    let member_names = || MemberNames::of(&authorized.cluster().status());
    let names = member_names();
    if names.is_empty() {
        return Err(transfer_problem(&HandOverError::NotReady, &names));
    }
    let to = match &request.to {
        Some(word) => Some(names.find(word).ok_or_else(|| unknown_member(word, &names))?),
        None => None,
    };
    let done = call.node.service.transfer_leadership(&call.context, to).await;
    // A node that has just started may have learned the members only now.
    let names = member_names();
    Ok(match done {
        Ok(done) => response(&done, true, &names),
        Err(ServiceError::HandOver(HandOverError::AlreadyLeads { id })) => {
            let term = call.node.service.term();
            let took = Duration::ZERO;
            let leads = CompletedLeaderTransfer { from: id, leader: id, term, took, wanted: id };
            response(&leads, false, &names)
        }
        Err(ServiceError::HandOver(error)) => return Err(transfer_problem(&error, &names)),
        Err(other) => return Err(other.into()),
    })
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
        Problem::conflict(code, "The leader stays", detail)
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
