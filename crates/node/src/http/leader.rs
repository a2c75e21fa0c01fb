//! `POST /v1/cluster/leader`: transfers the leadership.
//!
//! Any node accepts the request and forwards it to the leader. The answer is sent once the new
//! leader is known.

use std::time::Duration;

use crate::{
    http::{
        answer, context,
        front::{Answered, Asked, Front, SMALL_BODY_BYTES_MAX, SharedFront},
        json,
        problem::Problem,
        query::Query,
    },
    member_names::MemberNames,
};
use mainstay_api::{LeaderChange, LeaderRequest};
use mainstay_consensus::{HandOver, HandOverError};
use mainstay_kv::Origin;
use mainstay_service::TransferError;
use mainstay_world::whole_ms;

/// `POST /v1/cluster/leader`.
pub(crate) async fn transfer(front: SharedFront, mut request: Asked) -> Answered {
    let context = context::take(&mut request);
    let (head, body) = request.into_parts();
    Query::parse(head.uri.query(), &[])?;
    if context.origin != Origin::Unnumbered {
        let detail = "a change of leader is not stored and cannot be recognised when it is \
            repeated; leave Idempotency-Key and the session headers out";
        return Err(Problem::bad_request("bad_header", detail));
    }
    let body = front.read_body(body, SMALL_BODY_BYTES_MAX).await?;
    let request: LeaderRequest = json::parse(&body)?;
    let names = member_names(&front);
    if names.is_empty() {
        return Err(Problem::hand_over(&HandOverError::NotReady, &names));
    }
    let to = match &request.to {
        Some(word) => Some(names.find(word).ok_or_else(|| Problem::unknown_member(word, &names))?),
        None => None,
    };
    let done = front.door.transfer_leadership(&context, to).await;
    // A node that has just started may have learned the members only now.
    let names = member_names(&front);
    let change = match done {
        Ok(done) => answer(&done, true, &names),
        Err(TransferError::HandOver(HandOverError::AlreadyLeads { id })) => {
            let term = front.door.consensus().term();
            let took = Duration::ZERO;
            let leads = HandOver { from: id, leader: id, term, took, wanted: id };
            answer(&leads, false, &names)
        }
        Err(TransferError::HandOver(error)) => return Err(Problem::hand_over(&error, &names)),
        Err(TransferError::Denied(denied)) => return Err(denied.into()),
    };
    Ok(answer::json(front.stamp.now(), &change))
}

fn member_names(front: &Front) -> MemberNames {
    MemberNames::of(&front.door.consensus().status())
}

fn answer(done: &HandOver, changed: bool, names: &MemberNames) -> LeaderChange {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_tells_who_leads_and_who_was_wanted() {
        let names = MemberNames::for_tests(&[(11, "n1"), (12, "n2"), (13, "n3")]);
        let took = Duration::from_micros(12_700);
        let done = HandOver { from: 11, leader: 13, term: 5, took, wanted: 12 };
        assert_eq!(
            json::to_bytes(&answer(&done, true, &names)),
            r#"{"changed":true,"from":"11","from_name":"n1","leader":"13","leader_name":"n3","term":"5","took_ms":12,"wanted":"12","wanted_name":"n2"}"#
        );
    }
}
