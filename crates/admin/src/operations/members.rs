//! Adds, promotes and removes members.
//!
//! Any node accepts a change and forwards it to the leader. The response says how many failures
//! the cluster tolerates before and after.

use mainstay_api::{ErrorCode, Member, MemberChange, NewMember};
use mainstay_monitoring::MemberNames;
use mainstay_peer::message::{self, MemberOperation, MemberRequest, MembershipError};
use mainstay_world::whole_ms;

use super::{Form, FormField, form_value};
use crate::{node::Call, problem::Problem, report::cluster_status};

/// The longest peer address.
const ADDRESS_BYTES_MAX: usize = 512;

pub(super) const FORMS: &[Form] = &[
    Form {
        name: "promote",
        title: "Promote a learner",
        effect: "It gets a vote.",
        field: |authorized| FormField::members(authorized, |member| !member.voter),
        command_line: |_authorized, id| format!("mainstay member promote {id}"),
        submit: |call, id| {
            Box::pin(async move {
                form_value::<u64>("promote", id)?;
                promote(call, id, false).await.map(summary)
            })
        },
    },
    Form {
        name: "remove",
        title: "Remove a member",
        effect: "It leaves for good.",
        field: |authorized| FormField::members(authorized, |_any| true),
        command_line: |_authorized, id| format!("mainstay member remove {id}"),
        submit: |call, id| {
            Box::pin(async move {
                form_value::<u64>("remove", id)?;
                remove(call, id, false).await.map(summary)
            })
        },
    },
];

fn summary(change: MemberChange) -> String {
    let (before, after) = (change.failures_tolerated_before, change.failures_tolerated_after);
    let (name, verb) = (change.name, if change.dry_run { "would be" } else { "was" });
    format!("{name} {verb} {}; failures tolerated: {before} before, {after} after", change.change)
}

/// Adds the node at a peer address as a learner. With `force`, fewer failures may be tolerated
/// afterwards.
///
/// # Errors
/// The user is no administrator, or the leader refuses the change.
pub async fn add(call: Call, new: NewMember, force: bool) -> Result<MemberChange, Problem> {
    let NewMember { peer_address, id } = new;
    let is_address = peer_address.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty()
            && !host.contains(['/', '@'])
            && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if !is_address || peer_address.len() > ADDRESS_BYTES_MAX {
        let detail = "peer_address is written host:port, as in 127.0.0.1:2380";
        return Err(Problem::bad_request(ErrorCode::BadRequest, detail));
    }
    change(&call, force, |_names| Ok(MemberOperation::Add { peer_address, id })).await
}

/// Makes the learner with this name or id a voter.
///
/// # Errors
/// As [`add`].
pub async fn promote(call: Call, word: &str, force: bool) -> Result<MemberChange, Problem> {
    change(&call, force, |names| Ok(MemberOperation::Promote { id: member(word, names)? })).await
}

/// Removes the member with this name or id permanently.
///
/// # Errors
/// As [`add`].
pub async fn remove(call: Call, word: &str, force: bool) -> Result<MemberChange, Problem> {
    change(&call, force, |names| Ok(MemberOperation::Remove { id: member(word, names)? })).await
}

/// The member with this name or id, as this node knows it.
///
/// # Errors
/// There is none, or two have that name.
pub async fn find(call: Call, word: String) -> Result<Member, Problem> {
    let status = call.admit_user("members").await?.cluster().status();
    let known = status.members.get(&member(&word, &MemberNames::of(&status))?);
    let known = known.ok_or_else(|| Problem::from(MembershipError::UnknownMember { word }))?;
    Ok(cluster_status::member(known, &status))
}

async fn change(
    call: &Call,
    force: bool,
    wish: impl FnOnce(&MemberNames) -> Result<MemberOperation, Problem>,
) -> Result<MemberChange, Problem> {
    let (Call { node, context }, authorized) = (call, call.admit_user("change_members").await?);
    let names = MemberNames::of(&authorized.cluster().status());
    if names.is_empty() {
        return Err(MembershipError::NotReady.into());
    }
    let request = MemberRequest { operation: wish(&names)?, force, dry_run: context.dry_run };
    Ok(response(node.service.change_members(context, &request).await?))
}

/// The id of a member given by name or id. An unknown number is passed on, because the leader knows
/// removed members.
fn member(word: &str, names: &MemberNames) -> Result<u64, Problem> {
    let unknown = || MembershipError::UnknownMember { word: word.to_owned() }.into();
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

fn response(change: message::MemberChange) -> MemberChange {
    MemberChange {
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
        let change = message::MemberChange {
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
