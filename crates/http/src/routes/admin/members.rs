//! `/v1/cluster/members...`: changes the membership.
//!
//! Any node accepts the request and forwards it to the leader. The answer says how many failures
//! the cluster tolerates before and after. `?dry_run=true` only reports what would change. `GET
//! /v1/cluster` lists the members.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use mainstay_api::NewMember;
use mainstay_consensus::{MemberChange, MemberRequest, MemberWish, MembershipError};
use mainstay_kv::Origin;
use mainstay_monitoring::MemberNames;
use mainstay_service::MembersError;
use mainstay_world::whole_ms;
use percent_encoding::percent_decode_str;

use crate::{
    answer, context,
    front::SMALL_BODY_BYTES_MAX,
    json,
    problem::Problem,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// The longest peer address.
const ADDRESS_BYTES_MAX: usize = 512;

const MEMBERS_PATH: &str = "/v1/cluster/members/";

/// `POST /v1/cluster/members`: adds the node at a peer address as a learner.
pub(crate) async fn add(node: Arc<RunningNode>, request: Asked) -> Answered {
    change(node, request, |_path, _names, body| {
        let member: NewMember = json::parse(body)?;
        let is_address = member.peer_address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty()
                && !host.contains('/')
                && port.parse::<u16>().is_ok_and(|port| port != 0)
        });
        if !is_address || member.peer_address.len() > ADDRESS_BYTES_MAX {
            let detail = "peer_address is written host:port, as in 127.0.0.1:2380";
            return Err(Problem::bad_request("bad_request", detail));
        }
        Ok(MemberWish::Add { peer_address: member.peer_address, id: member.id })
    })
    .await
}

/// `POST /v1/cluster/members/{id}/promote`: makes a learner a voter.
pub(crate) async fn promote(node: Arc<RunningNode>, request: Asked) -> Answered {
    change(node, request, |path, names, body| {
        json::parse_nothing(body)?;
        let word = path.strip_suffix("/promote").unwrap_or(path);
        Ok(MemberWish::Promote { id: member(word, names)? })
    })
    .await
}

/// `DELETE /v1/cluster/members/{id}`: removes a member permanently.
pub(crate) async fn remove(node: Arc<RunningNode>, request: Asked) -> Answered {
    change(node, request, |path, names, body| {
        json::parse_nothing(body)?;
        Ok(MemberWish::Remove { id: member(path, names)? })
    })
    .await
}

async fn change(
    node: Arc<RunningNode>,
    mut request: Asked,
    wish: impl FnOnce(&str, &MemberNames, &[u8]) -> Result<MemberWish, Problem>,
) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    let query = Query::parse(head.uri.query(), &["dry_run", "force"])?;
    let (dry_run, force) = (query.flag("dry_run")?, query.flag("force")?);
    if context.origin != Origin::Unnumbered {
        let detail = "a change of members is recognised by the member, not by a number or a key; \
            leave Idempotency-Key and the session headers out";
        return Err(Problem::bad_request("bad_header", detail));
    }
    let body = node.front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let names = MemberNames::of(&node.door.consensus().status());
    if names.is_empty() {
        return Err(membership_problem(&MembershipError::NotReady));
    }
    let path = head.uri.path().strip_prefix(MEMBERS_PATH).unwrap_or_default();
    let request = MemberRequest { wish: wish(path, &names, &body)?, force, dry_run };
    match node.door.change_members(&context, &request).await {
        Ok(change) => Ok(answer::json(node.front.stamp.now(), &answer(change))),
        Err(MembersError::Membership(error)) => Err(membership_problem(&error)),
        Err(MembersError::Denied(denied)) => Err(denied.into()),
    }
}

/// The id of a member given by name or id. An unknown number is passed on, because the leader knows
/// removed members.
fn member(word: &str, names: &MemberNames) -> Result<u64, Problem> {
    let unknown = || membership_problem(&MembershipError::UnknownMember { word: word.to_owned() });
    let word = percent_decode_str(word).decode_utf8().map_err(|_not_text| unknown())?;
    match names.all_of(&word)[..] {
        [id] => Ok(id),
        [] => word.parse().map_err(|_no_id| unknown()),
        [one, other, ..] => {
            let detail = format!(
                "{word} is the name of node {one} and of node {other}, which replaces the first \
                 one; say which you mean by its id"
            );
            Err(Problem::bad_request("ambiguous_member", detail))
        }
    }
}

fn answer(change: MemberChange) -> mainstay_api::MemberChange {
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
pub(crate) fn membership_problem(error: &MembershipError) -> Problem {
    let detail = error.to_string();
    let problem = match error {
        MembershipError::NoLeader => {
            return Problem::unavailable(error.code(), detail)
                .retry_after(Duration::from_millis(200));
        }
        MembershipError::NotReady | MembershipError::NoQuorum => {
            return Problem::unavailable(error.code(), detail);
        }
        MembershipError::ShuttingDown => return Problem::shutting_down(),
        MembershipError::OutcomeUnknown => return Problem::outcome_unknown(detail),
        MembershipError::UnknownMember { .. } => {
            Problem::new(StatusCode::NOT_FOUND, error.code(), "No such member", detail)
        }
        _refused => {
            let title = "The members stay as they are";
            Problem::new(StatusCode::CONFLICT, error.code(), title, detail)
        }
    };
    if error.passes() { problem.retry_after(Duration::from_secs(1)) } else { problem }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mainstay_consensus::MemberChangeKind;

    use super::*;
    use crate::json_writer;

    #[test]
    fn a_member_is_found_by_name_or_id_and_an_ambiguous_name_is_refused() {
        let names = MemberNames::from_iter([(11, "n1"), (12, "n2"), (13, "n2"), (14, "a b")]);
        for (word, id) in [("n1", 11), ("12", 12), ("99", 99), ("a%20b", 14)] {
            assert_eq!(member(word, &names), Ok(id), "{word}");
        }
        assert_eq!(member("n2", &names).expect_err("two").code(), "ambiguous_member");
        for word in ["n3", "", "-1", "%ff"] {
            assert_eq!(member(word, &names).expect_err(word).code(), "unknown_member");
        }
    }

    #[test]
    fn the_answer_reports_the_change_and_the_failures_tolerated_after_it() {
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
            json_writer::to_bytes(&answer(change)),
            r#"{"change":"replaced","id":"14","name":"n3","replaces":"13","dry_run":false,"failures_tolerated_before":0,"failures_tolerated_after":1,"cluster_id":"7","epoch":"1","took_ms":12}"#
        );
    }
}
