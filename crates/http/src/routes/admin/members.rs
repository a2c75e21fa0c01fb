//! `/v1/cluster/members...`: lists and changes the members.
//!
//! Any node accepts a change and forwards it to the leader. The response says how many failures
//! the cluster tolerates before and after.

use std::time::Duration;

use axum::extract::State;
use http::StatusCode;
use mainstay_api::{ErrorCode, Member, Members, NewMember};
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::{MemberChange, MemberOperation, MemberRequest, MembershipError};
use mainstay_service::{Access, RequestContext, ServiceError};
use mainstay_world::whole_ms;
use serde::Deserialize;

use crate::{
    extract::{Context, Json, JsonResult, NoQuery, Path, Query},
    problem::Problem,
    state::{AppState, SharedState},
};

/// The longest peer address.
const ADDRESS_BYTES_MAX: usize = 512;

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct MemberChangeQuery {
    /// Makes the change even if fewer failures are tolerated afterwards. It may also be given in the
    /// body.
    force: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct MemberPath {
    /// The name or id of a member.
    id: String,
}

/// `GET /v1/cluster/members`: the members as this node knows them.
pub(super) async fn list(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
) -> JsonResult<Members> {
    let authorized = state.service.authorize(&context, "members", Access::Status).await?;
    let status = authorized.cluster().status();
    let members = status
        .members
        .values()
        .map(|known| mainstay_monitoring::report::cluster_status::member(known, &status));
    Ok(Json(Members { members: members.collect() }))
}

/// `GET /v1/cluster/members/{id}`.
pub(super) async fn get(
    State(state): State<SharedState>,
    Context(context): Context,
    _: NoQuery,
    Path(MemberPath { id }): Path<MemberPath>,
) -> JsonResult<Member> {
    let authorized = state.service.authorize(&context, "members", Access::Status).await?;
    let status = authorized.cluster().status();
    let known = status.members.get(&member(&id, &MemberNames::of(&status))?);
    let unknown = || membership_problem(&MembershipError::UnknownMember { word: id });
    Ok(Json(mainstay_monitoring::report::cluster_status::member(
        known.ok_or_else(unknown)?,
        &status,
    )))
}

/// `POST /v1/cluster/members`: adds the node at a peer address as a learner.
pub(super) async fn add(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<MemberChangeQuery>,
    Json(NewMember { peer_address, id }): Json<NewMember>,
) -> JsonResult<mainstay_api::MemberChange> {
    let is_address = peer_address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty()
            && !host.contains(['/', '@'])
            && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if !is_address || peer_address.len() > ADDRESS_BYTES_MAX {
        let detail = "peer_address is written host:port, as in 127.0.0.1:2380";
        return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
    }
    change(&state, &context, query, |_names| Ok(MemberOperation::Add { peer_address, id })).await
}

/// `POST /v1/cluster/members/{id}/promote`: makes a learner a voter.
pub(super) async fn promote(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<MemberChangeQuery>,
    Path(MemberPath { id }): Path<MemberPath>,
) -> JsonResult<mainstay_api::MemberChange> {
    let wish = |names: &_| Ok(MemberOperation::Promote { id: member(&id, names)? });
    change(&state, &context, query, wish).await
}

/// `DELETE /v1/cluster/members/{id}`: removes a member permanently.
pub(super) async fn remove(
    State(state): State<SharedState>,
    Context(context): Context,
    Query(query): Query<MemberChangeQuery>,
    Path(MemberPath { id }): Path<MemberPath>,
) -> JsonResult<mainstay_api::MemberChange> {
    let wish = |names: &_| Ok(MemberOperation::Remove { id: member(&id, names)? });
    change(&state, &context, query, wish).await
}

async fn change(
    state: &AppState,
    context: &RequestContext,
    MemberChangeQuery { force }: MemberChangeQuery,
    wish: impl FnOnce(&MemberNames) -> Result<MemberOperation, Problem>,
) -> JsonResult<mainstay_api::MemberChange> {
    let authorized = state.service.authorize(context, "change_members", Access::Status).await?;
    let names = MemberNames::of(&authorized.cluster().status());
    if names.is_empty() {
        return Err(membership_problem(&MembershipError::NotReady));
    }
    let request = MemberRequest { operation: wish(&names)?, force, dry_run: context.dry_run };
    match state.service.change_members(context, &request).await {
        Ok(change) => Ok(Json(response(change))),
        Err(ServiceError::Membership(error)) => Err(membership_problem(&error)),
        Err(other) => Err(other.into()),
    }
}

/// The id of a member given by name or id. An unknown number is passed on, because the leader knows
/// removed members.
fn member(word: &str, names: &MemberNames) -> Result<u64, Problem> {
    let unknown = || membership_problem(&MembershipError::UnknownMember { word: word.to_owned() });
    match names.all_of(word)[..] {
        [id] => Ok(id),
        [] => word.parse().map_err(|_no_id| unknown()),
        [one, other, ..] => {
            // Ids are random; only the vote tells the old member from its replacement.
            let (old, new) = if names.is_learner(one) { (other, one) } else { (one, other) };
            let both = if names.is_learner(new) && !names.is_learner(old) {
                format!("the old node {old} and of the new node {new}, which replaces it")
            } else {
                format!("the nodes {one} and {other}")
            };
            let detail = format!("{word} is the name of {both}; say which you mean by its id");
            Err(Problem::bad_request(ErrorCode::AmbiguousMember, detail))
        }
    }
}

fn response(change: MemberChange) -> mainstay_api::MemberChange {
    mainstay_api::MemberChange {
        change: change.kind.as_str().to_owned(),
        id: change.id,
        name: change.name,
        replaces: change.replaces,
        dry_run: change.dry_run,
        failures_tolerated_before: change.failures_tolerated_before,
        failures_tolerated_after: change.failures_tolerated_after,
        cluster_id: change.cluster_id,
        epoch: change.epoch,
        took_ms: whole_ms(change.took),
    }
}

/// The error of a change of members.
pub(super) fn membership_problem(error: &MembershipError) -> Problem {
    let detail = error.to_string();
    let code = ErrorCode::from(error.code());
    let problem = match error {
        MembershipError::NoLeader => {
            return Problem::unavailable(code, detail).retry_after(Duration::from_millis(200));
        }
        MembershipError::NotReady | MembershipError::NoQuorum => {
            return Problem::unavailable(code, detail);
        }
        MembershipError::ShuttingDown => return Problem::shutting_down(),
        MembershipError::OutcomeUnknown => return Problem::outcome_unknown(detail),
        MembershipError::UnknownMember { .. } => {
            Problem::new(StatusCode::NOT_FOUND, code, "No such member", detail)
        }
        _refused => {
            let title = "The members stay as they are";
            Problem::new(StatusCode::CONFLICT, code, title, detail)
        }
    };
    if error.is_transient() { problem.retry_after(Duration::from_secs(1)) } else { problem }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mainstay_peer::message::MemberChangeKind;

    use super::*;

    #[test]
    fn a_member_is_found_by_name_or_id_and_an_ambiguous_name_is_refused() {
        let names = MemberNames::from_iter([(11, "n1"), (12, "n2"), (13, "n2"), (14, "a b")]);
        for (word, id) in [("n1", 11), ("12", 12), ("99", 99), ("a b", 14)] {
            assert_eq!(member(word, &names), Ok(id), "{word}");
        }
        assert_eq!(member("n2", &names).expect_err("two").code(), ErrorCode::AmbiguousMember);
        for (old, new) in [(12, 13), (13, 12)] {
            let refused = member("n2", &names.clone().with_learners([new])).expect_err("two");
            let both = format!("the old node {old} and of the new node {new}");
            assert!(refused.detail().contains(&both), "{}", refused.detail());
        }
        for word in ["n3", "", "-1"] {
            assert_eq!(member(word, &names).expect_err(word).code(), ErrorCode::UnknownMember);
        }
    }

    #[test]
    fn the_response_reports_the_change_and_the_failures_tolerated_after_it() {
        let change = MemberChange {
            kind: MemberChangeKind::Replaced,
            id: 14,
            name: "n3".to_owned(),
            replaces: Some(13),
            dry_run: false,
            failures_tolerated_before: 0,
            failures_tolerated_after: 1,
            cluster_id: 7,
            epoch: 1,
            took: Duration::from_millis(12),
        };
        assert_eq!(
            serde_json::to_string(&response(change)).expect("is JSON"),
            r#"{"change":"replaced","id":"14","name":"n3","replaces":"13","dry_run":false,"failures_tolerated_before":0,"failures_tolerated_after":1,"cluster_id":"7","epoch":"1","took_ms":12}"#
        );
    }
}
