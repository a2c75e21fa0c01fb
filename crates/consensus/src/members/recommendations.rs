//! Recommends the next changes of members: whom to promote, to remove, or to wait for, with
//! reasons.
//!
//! Pure, and bound by the same [`rules`](crate::members::rules) as operators. A dead voter is
//! removed only if the cluster then tolerates more failures, which requires that its replacement is
//! a voter already; in a cluster of three voters a dead one stays.

use std::{collections::BTreeMap, time::Duration};

use mainstay_peer::{
    member_record::MemberRecord,
    message::{AutopilotAction, Recommendation},
};

use crate::members::rules::{
    ChangeRequest, ClusterView, MembershipDecision, MembershipPlan, decide,
};

/// One recommendation for each learner and for each voter that does not respond, most urgent first.
/// `silent` says for how long members have not responded; after `dead_after` a member counts as
/// dead.
pub(crate) fn advise(
    view: &ClusterView,
    silent: &BTreeMap<u64, Duration>,
    dead_after: Duration,
) -> Vec<Recommendation> {
    let mut advice = Vec::new();
    for (id, member) in &view.members {
        if !view.is_voter(*id) {
            advice.push(
                advice_for_reservation(&member.record)
                    .unwrap_or_else(|| advice_for_learner(view, *id)),
            );
        } else if !member.responds {
            let silence = silent.get(id).copied().unwrap_or_default();
            advice.push(advice_for_silent_voter(view, *id, silence, dead_after));
        }
    }
    advice.sort_by_key(|advice| (advice.action, advice.id));
    advice
}

/// Recommends waiting if autopilot must not promote this member; `None` otherwise.
///
/// etcd's API adds a member by reserving an id, which a node claims when it starts. Such a member
/// is not promoted while its id is unclaimed, or if it was explicitly added as a learner.
fn advice_for_reservation(record: &MemberRecord) -> Option<Recommendation> {
    let MemberRecord { name, peer_address, .. } = record;
    let why = if record.is_unclaimed() {
        format!(
            "its id is reserved, and no node has started at {peer_address} yet; start one, or \
             remove the reservation: mainstay member remove {name}"
        )
    } else if record.reservation?.is_learner {
        format!(
            "it was added as a learner, and is promoted on request: mainstay member promote {name}"
        )
    } else {
        return None;
    };
    let id = record.directory_id;
    Some(Recommendation {
        action: AutopilotAction::Wait,
        id,
        name: name.clone(),
        replaces: None,
        why,
    })
}

/// Recommends promoting the learner `id` if [`decide`] allows that without `force`. The learner
/// then replaces an unresponsive voter of the same name, if there is one. Otherwise the
/// recommendation is to wait, with the reason why the promotion is not allowed.
fn advice_for_learner(view: &ClusterView, id: u64) -> Recommendation {
    let name = view.name(id);
    let decision = decide(view, &ChangeRequest::Promote(id), false);
    let MembershipDecision { plan, before, after } = match decision {
        Ok(decision) => decision,
        Err(refusal) => {
            let why = refusal.to_string();
            return Recommendation { action: AutopilotAction::Wait, id, name, replaces: None, why };
        }
    };
    let replaces =
        if let MembershipPlan::Promote { replaces, .. } = plan { replaces } else { None };
    let action =
        if replaces.is_some() { AutopilotAction::Replace } else { AutopilotAction::Promote };
    let effect = match replaces {
        Some(old) => format!("takes the place of node {old}, which does not answer"),
        None => "gets a vote".to_owned(),
    };
    let why =
        format!("it keeps up and {effect}; failures tolerated: {before} before, {after} after");
    Recommendation { action, id, name, replaces, why }
}

/// The recommendation for the voter `id`, which has not responded for `silence`. It is to remove
/// the voter if all of these hold, and otherwise to wait:
/// - No other member has the same name. Such a member would replace the voter when promoted.
/// - The cluster would tolerate more failures after the removal than before.
/// - The silence has lasted for `dead_after`.
fn advice_for_silent_voter(
    view: &ClusterView,
    id: u64,
    silence: Duration,
    dead_after: Duration,
) -> Recommendation {
    let name = view.name(id);
    // The silence is not timed while the cluster has no quorum, so it can be zero.
    let silent = match silence.as_secs() {
        0 => "it does not respond to the leader".to_owned(),
        seconds => format!("it has not responded to the leader for {seconds} s"),
    };
    let wait = |why: String| (AutopilotAction::Wait, why);
    let namesake = view.ids_with_name(&name).find(|other| *other != id);
    let (action, why) = match (namesake, decide(view, &ChangeRequest::Remove(id), false)) {
        (Some(other), _) => {
            wait(format!("it does not answer; node {other} takes its place when it keeps up"))
        }
        // The removal makes the quorum smaller, for example from three of four to two of three.
        (None, Ok(MembershipDecision { before, after, .. })) if after > before => {
            let why = format!(
                "{silent}, and a replacement has a vote; failures \
                 tolerated: {before} before, {after} after"
            );
            if silence >= dead_after {
                (AutopilotAction::Remove, why)
            } else {
                let dead_after_s = dead_after.as_secs();
                wait(format!("{why}; it is let go after {dead_after_s} s"))
            }
        }
        (None, Ok(_)) => wait(format!(
            "{silent}, and stays a member because removing it would not help; start it again, \
             repair the network to it, or replace it: start {name} with an empty data directory, \
             and with the option join"
        )),
        (None, Err(refusal)) => wait(format!("{silent}; {refusal}")),
    };
    Recommendation { action, id, name, replaces: None, why }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use mainstay_peer::member_record::Reservation;

    use super::*;
    use crate::members::rules::MemberView;

    const DEAD_AFTER: Duration = Duration::from_secs(600);

    /// Voters with whether they respond, and learners with what they lack; names by id.
    fn cluster(voters: &[(u64, bool)], learners: &[(u64, &str, Option<&str>)]) -> ClusterView {
        let member = |id: u64, name: String, responds, not_ready_reason: Option<&str>| {
            let record = MemberRecord { name, directory_id: id, ..MemberRecord::default() };
            (
                id,
                MemberView {
                    record,
                    responds,
                    not_ready_reason: not_ready_reason.map(str::to_owned),
                },
            )
        };
        let named =
            voters.iter().map(|(id, responds)| member(*id, format!("n{id}"), *responds, None));
        let learning = learners.iter().map(|(id, name, not_ready_reason)| {
            member(*id, (*name).to_owned(), true, *not_ready_reason)
        });
        ClusterView {
            cluster_id: 7,
            format: 1,
            leader: 1,
            voters: vec![voters.iter().map(|(id, _responds)| *id).collect()],
            members: named.chain(learning).collect(),
            removed: BTreeSet::new(),
        }
    }

    fn actions(view: &ClusterView, silence: Duration) -> Vec<(u64, AutopilotAction)> {
        let silent = view.members.keys().map(|id| (*id, silence)).collect();
        let advice = advise(view, &silent, DEAD_AFTER);
        advice.iter().map(|advice| (advice.id, advice.action)).collect()
    }

    #[test]
    fn nothing_is_recommended_for_a_healthy_cluster() {
        let view = cluster(&[(1, true), (2, true), (3, true)], &[]);
        assert_eq!(actions(&view, DEAD_AFTER), []);
    }

    #[test]
    fn a_learner_is_promoted_once_it_keeps_up() {
        use AutopilotAction::{Promote, Wait};
        let three = [(1, true), (2, true), (3, true)];
        let view = cluster(&three, &[(4, "n4", None), (5, "n5", Some("it lags"))]);
        assert_eq!(actions(&view, Duration::ZERO), [(4, Promote), (5, Wait)]);
    }

    #[test]
    fn a_reservation_is_promoted_only_if_it_is_claimed_and_was_added_as_a_voter() {
        use AutopilotAction::{Promote, Wait};
        for (is_learner, claimed_by, action) in
            [(false, None, Wait), (true, Some(9), Wait), (false, Some(9), Promote)]
        {
            let mut view = cluster(&[(1, true)], &[(4, "n4", None)]);
            let learner = view.members.get_mut(&4).expect("is a member");
            learner.record.reservation = Some(Reservation { is_learner, claimed_by });
            assert_eq!(actions(&view, Duration::ZERO), [(4, action)]);
        }
    }

    #[test]
    fn a_dead_voter_is_removed_only_after_a_while_and_once_its_replacement_is_a_voter() {
        use AutopilotAction::{Remove, Wait};
        let dead = cluster(&[(1, true), (2, true), (3, false)], &[]);
        assert_eq!(actions(&dead, DEAD_AFTER * 10), [(3, Wait)], "of three it stays for ever");
        let replaced = cluster(&[(1, true), (2, true), (3, false), (4, true)], &[]);
        assert_eq!(actions(&replaced, DEAD_AFTER), [(3, Remove)]);
        assert_eq!(actions(&replaced, DEAD_AFTER / 2), [(3, Wait)]);
        let of_five = cluster(&[(1, true), (2, true), (3, true), (4, true), (5, false)], &[]);
        assert_eq!(actions(&of_five, DEAD_AFTER), [(5, Wait)]);
    }

    #[test]
    fn a_learner_with_the_name_of_a_dead_voter_replaces_it() {
        use AutopilotAction::{Replace, Wait};
        let three = [(1, true), (2, true), (3, false)];
        let lagging = cluster(&three, &[(9, "n3", Some("it lags"))]);
        assert_eq!(actions(&lagging, DEAD_AFTER), [(3, Wait), (9, Wait)]);
        let ready = cluster(&three, &[(9, "n3", None)]);
        assert_eq!(actions(&ready, DEAD_AFTER), [(9, Replace), (3, Wait)]);
    }

    #[test]
    fn without_a_quorum_the_only_advice_is_to_wait() {
        use AutopilotAction::Wait;
        let view = cluster(&[(1, true), (2, false), (3, false)], &[(4, "n4", None)]);
        let expected = [(2, Wait), (3, Wait), (4, Wait)];
        assert_eq!(actions(&view, DEAD_AFTER), expected);
    }
}
