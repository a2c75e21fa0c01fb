//! Table-driven tests of the rules, and property tests with random clusters and requests.

use proptest::prelude::*;

use super::*;

/// A member called `n<id>` at `h<id>:1`.
fn member(id: u64, responds: bool) -> MemberView {
    let record = MemberRecord {
        name: format!("n{id}"),
        directory_id: id,
        peer_address: format!("h{id}:1"),
        ..MemberRecord::default()
    };
    MemberView { record, responds, not_ready_reason: None }
}

/// Voters 1 to `voters`, of whom those in `dead` do not respond, and learners 11 and up; 1 leads.
fn cluster(voters: u64, dead: &[u64], learners: u64) -> ClusterView {
    let ids = (1..=voters).chain(11..11 + learners);
    ClusterView {
        cluster_id: 7,
        format: 1,
        leader: 1,
        voters: vec![(1..=voters).collect()],
        members: ids.map(|id| (id, member(id, !dead.contains(&id)))).collect(),
        removed: BTreeSet::from([99]),
    }
}

fn candidate(id: u64, name: &str, address: &str) -> JoiningNode {
    let record = MemberRecord {
        name: name.to_owned(),
        directory_id: id,
        peer_address: address.to_owned(),
        ..MemberRecord::default()
    };
    JoiningNode { record, cluster_id: 0, formats: (1, 1) }
}

fn refusal(view: &ClusterView, request: &ChangeRequest, force: bool) -> &'static str {
    decide(view, request, force).expect_err("it is refused").code()
}

fn after(view: &ClusterView, request: &ChangeRequest) -> (i64, i64) {
    let decision = decide(view, request, false).expect("it is granted");
    (decision.before, decision.after)
}

#[test]
fn the_failures_tolerated_are_the_voters_that_respond_minus_a_quorum() {
    for (voters, dead, tolerated) in [
        (1, &[][..], 0),
        (2, &[], 0),
        (3, &[], 1),
        (3, &[2], 0),
        (3, &[2, 3], -1),
        (4, &[], 1),
        (5, &[], 2),
        (5, &[5], 1),
    ] {
        let view = cluster(voters, dead, 0);
        assert_eq!(view.failures_tolerated(), tolerated, "{voters} voters, {dead:?} dead");
    }
    // In a joint configuration the worse voter set counts, and learners are ignored.
    let mut joint = cluster(5, &[5], 2);
    joint.voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 5])];
    assert_eq!(joint.failures_tolerated(), 0);
    assert_eq!(failures_tolerated(&[], |_id| true), 0);
}

#[test]
fn a_removal_is_granted_if_it_tolerates_no_fewer_failures_than_before() {
    for (voters, dead, id, expected) in [
        // Removing a surplus voter, or one that is dead anyway.
        (4, &[][..], 4, Ok((1, 1))),
        (3, &[3], 3, Ok((0, 0))),
        (4, &[4], 4, Ok((0, 1))),
        (2, &[], 2, Ok((0, 0))),
        // The leader too, after it has handed over.
        (4, &[], 1, Ok((1, 1))),
        (3, &[], 3, Err("lowers_failures_tolerated")),
        (5, &[], 5, Err("lowers_failures_tolerated")),
        (5, &[5], 4, Err("lowers_failures_tolerated")),
        // One of three is dead: removing a live voter would leave no quorum.
        (3, &[3], 2, Err("breaks_quorum")),
        (2, &[2], 2, Err("no_quorum")),
        (1, &[], 1, Err("last_voter")),
        (3, &[2, 3], 3, Err("no_quorum")),
        (3, &[], 99, Err("removed")),
        (3, &[], 50, Err("unknown_member")),
    ] {
        let view = cluster(voters, dead, 0);
        let decided = decide(&view, &ChangeRequest::Remove(id), false)
            .map(|decision| (decision.before, decision.after))
            .map_err(|refusal| refusal.code());
        assert_eq!(decided, expected, "{id} of {voters} voters, {dead:?} dead");
    }
}

#[test]
fn force_lowers_the_failures_tolerated_and_never_breaks_the_quorum() {
    let decision =
        decide(&cluster(3, &[], 0), &ChangeRequest::Remove(3), true).expect("it is forced");
    assert_eq!((decision.before, decision.after), (1, 0));
    assert_eq!(decision.plan, MembershipPlan::Remove { id: 3, voter: true, leads: false });
    assert_eq!(refusal(&cluster(3, &[3], 0), &ChangeRequest::Remove(2), true), "breaks_quorum");
    assert_eq!(refusal(&cluster(1, &[], 0), &ChangeRequest::Remove(1), true), "last_voter");
    assert_eq!(refusal(&cluster(3, &[], 0), &ChangeRequest::Remove(99), true), "removed");
}

#[test]
fn a_learner_can_always_be_removed_and_a_leader_hands_over_first() {
    let view = cluster(3, &[3, 11], 2);
    for id in [11, 12] {
        let decision = decide(&view, &ChangeRequest::Remove(id), false).expect("it is granted");
        assert_eq!(decision.plan, MembershipPlan::Remove { id, voter: false, leads: false });
        assert_eq!((decision.before, decision.after), (0, 0));
    }
    let decision =
        decide(&cluster(4, &[], 0), &ChangeRequest::Remove(1), false).expect("it is granted");
    assert_eq!(decision.plan, MembershipPlan::Remove { id: 1, voter: true, leads: true });
}

#[test]
fn a_learner_is_promoted_only_if_it_responds_and_keeps_up() {
    let mut view = cluster(3, &[], 2);
    assert_eq!(after(&view, &ChangeRequest::Promote(11)), (1, 1));
    assert_eq!(after(&cluster(4, &[], 1), &ChangeRequest::Promote(11)), (1, 2));
    assert_eq!(after(&cluster(3, &[3], 1), &ChangeRequest::Promote(11)), (0, 0));
    let twice = decide(&view, &ChangeRequest::Promote(3), false).expect("a voter is one already");
    assert_eq!(twice.plan, MembershipPlan::Nothing);
    let learner = view.members.get_mut(&11).expect("there is one");
    learner.not_ready_reason = Some("it is 7 log entries behind".to_owned());
    let lagging = decide(&view, &ChangeRequest::Promote(11), true).expect_err("it lags");
    assert!(lagging.to_string().contains("it is 7 log entries behind"), "{lagging}");
    assert_eq!(lagging.code(), "learner_lags");
    assert_eq!(refusal(&cluster(3, &[11], 1), &ChangeRequest::Promote(11), true), "silent");
    assert_eq!(refusal(&view, &ChangeRequest::Promote(99), false), "removed");
    assert_eq!(refusal(&view, &ChangeRequest::Promote(50), false), "unknown_member");
}

#[test]
fn a_node_with_the_name_of_a_dead_member_replaces_it_in_one_change() {
    let mut view = cluster(3, &[3], 0);
    let new = candidate(20, "n3", "h3:1");
    let decision = decide(&view, &ChangeRequest::Add(new.clone()), false).expect("it is granted");
    let (record, instead_of) = (new.record.clone(), BTreeSet::new());
    assert_eq!(decision.plan, MembershipPlan::Add { record, instead_of, replaces: Some(3) });
    // It is a learner now, and keeps up.
    let learner = MemberView { record: new.record, responds: true, not_ready_reason: None };
    view.members.insert(20, learner);
    let decision = decide(&view, &ChangeRequest::Promote(20), false).expect("it is granted");
    assert_eq!(decision.plan, MembershipPlan::Promote { id: 20, replaces: Some(3) });
    assert_eq!((decision.before, decision.after), (0, 1));
    assert_eq!(view.voters_after(&decision.plan), BTreeSet::from([1, 2, 20]));
    // The replacement loses its disk too before it is promoted: a third node replaces it as a
    // learner.
    view.members.get_mut(&20).expect("there is one").responds = false;
    let third = candidate(21, "n3", "h3:1");
    let decision = decide(&view, &ChangeRequest::Add(third.clone()), false).expect("it is granted");
    let (record, instead_of) = (third.record, BTreeSet::from([20]));
    assert_eq!(decision.plan, MembershipPlan::Add { record, instead_of, replaces: Some(3) });
    // If the old voter comes back after all, it is not replaced.
    view.members.get_mut(&20).expect("there is one").responds = true;
    view.members.get_mut(&3).expect("there is one").responds = true;
    assert_eq!(refusal(&view, &ChangeRequest::Promote(20), true), "name_taken");
}

#[test]
fn a_node_that_may_not_join_gets_the_reason() {
    let view = cluster(3, &[3], 1);
    let of_cluster = |cluster_id| JoiningNode { cluster_id, ..candidate(20, "n4", "h4:1") };
    let knows = |formats| JoiningNode { formats, ..candidate(20, "n4", "h4:1") };
    for (candidate, code) in [
        (candidate(20, "n2", "h4:1"), "name_taken"),
        (candidate(20, "n1", "h4:1"), "name_taken"),
        (candidate(20, "n4", "h2:1"), "address_taken"),
        // The dead one's address, under another name: it is no replacement.
        (candidate(20, "n4", "h3:1"), "address_taken"),
        (candidate(2, "n4", "h4:1"), "id_taken"),
        (candidate(99, "n4", "h4:1"), "removed"),
        (of_cluster(8), "other_cluster"),
        (knows((2, 3)), "format"),
        (knows((0, 0)), "format"),
    ] {
        let description = format!("{candidate:?}");
        assert_eq!(refusal(&view, &ChangeRequest::Add(candidate), true), code, "{description}");
    }
    let full = cluster(3, &[], MEMBERS_MAX as u64 - 3);
    assert_eq!(
        refusal(&full, &ChangeRequest::Add(candidate(60, "n", "h:1")), false),
        "too_many_members"
    );
}

#[test]
fn joining_twice_changes_nothing_and_a_moved_member_is_updated() {
    let view = cluster(3, &[], 1);
    let again = ChangeRequest::Add(JoiningNode { cluster_id: 7, ..candidate(11, "n11", "h11:1") });
    assert_eq!(
        decide(&view, &again, false).expect("it is so already").plan,
        MembershipPlan::Nothing
    );
    let moved = candidate(11, "n11", "h12:1").record;
    let decision =
        decide(&view, &ChangeRequest::Describe(moved.clone()), false).expect("it is granted");
    assert_eq!(decision.plan, MembershipPlan::Describe(moved));
    let onto_another = candidate(11, "n11", "h2:1").record;
    assert_eq!(refusal(&view, &ChangeRequest::Describe(onto_another), true), "address_taken");
    let renamed = candidate(11, "n12", "h11:1").record;
    assert_eq!(refusal(&view, &ChangeRequest::Describe(renamed), true), "id_taken");
}

/// Three voters, and the id 20 reserved for `h20:1`.
fn with_reservation() -> ClusterView {
    let view = cluster(3, &[], 0);
    let reserve = ChangeRequest::Reserve(reservations::reserved(20, "h20:1", &[], true));
    let decision = decide(&view, &reserve, false).expect("it is granted");
    executed(view, &decision.plan)
}

#[test]
fn a_reserved_id_is_claimed_by_one_directory_which_may_repeat_its_claim_until_it_votes() {
    let claim =
        |directory, name, address| ChangeRequest::Claim(candidate(directory, name, address));
    let view = with_reservation();
    assert_eq!(refusal(&view, &ChangeRequest::Promote(20), true), "silent");
    assert_eq!(refusal(&view, &claim(50, "new", "h21:1"), true), "no_reservation");
    assert_eq!(refusal(&view, &claim(50, "new", "h3:1"), true), "already_claimed");
    assert_eq!(refusal(&view, &claim(50, "n2", "h20:1"), true), "name_taken");
    let first = decide(&view, &claim(50, "new", "h20:1"), false).expect("it is granted").plan;
    let mut view = executed(view, &first);
    assert_eq!(view.name(20), "new");
    assert_eq!(decide(&view, &claim(50, "new", "h20:1"), false).expect("is repeated").plan, first);
    assert_eq!(refusal(&view, &claim(51, "new", "h20:1"), true), "already_claimed");
    view.members.get_mut(&20).expect("it is a member").responds = false;
    let add = ChangeRequest::Add(candidate(50, "new", "h20:1"));
    assert_eq!(refusal(&view, &add, true), "address_taken");
    view.voters[0].insert(20);
    assert_eq!(refusal(&view, &claim(50, "new", "h20:1"), true), "already_claimed");
}

#[test]
fn peer_urls_are_refused_if_another_member_has_one_or_the_quorum_needs_the_old_address() {
    let set = |id, other: &str| ChangeRequest::SetPeerUrls {
        id,
        peer_address: "new:1".to_owned(),
        peer_urls: vec!["http://new:1".to_owned(), format!("https://{other}")],
    };
    assert_eq!(refusal(&with_reservation(), &set(2, "h20:1"), true), "address_taken");
    assert_eq!(after(&with_reservation(), &set(2, "h2:1")), (1, 1));
    assert_eq!(refusal(&cluster(3, &[3], 0), &set(2, "h2:1"), true), "breaks_quorum");
    assert_eq!(after(&cluster(3, &[3], 0), &set(3, "h3:1")), (0, 0));
}

#[test]
fn no_change_begins_during_a_joint_configuration() {
    let mut view = cluster(3, &[], 1);
    view.voters = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3, 11])];
    for request in [
        ChangeRequest::Remove(2),
        ChangeRequest::Promote(11),
        ChangeRequest::Add(candidate(20, "n", "h:1")),
    ] {
        assert_eq!(refusal(&view, &request, true), "busy", "{request:?}");
    }
}

/// Any cluster of up to nine voters and four learners, of whom any may be dead or lag, where a
/// learner may have the name of a voter.
fn any_cluster() -> impl Strategy<Value = ClusterView> {
    let members = prop::collection::vec((any::<bool>(), any::<bool>(), any::<bool>()), 1..13);
    (members, 1..10_usize).prop_map(|(members, voters)| {
        let voters = voters.min(members.len()) as u64;
        let mut view = cluster(0, &[], 0);
        view.voters = vec![(1..=voters).collect()];
        for (id, (responds, lags, namesake)) in (1..).zip(members) {
            let mut member = member(id, responds || id == view.leader);
            if id > voters {
                member.not_ready_reason = lags.then(|| "it lags".to_owned());
                if namesake {
                    member.record.name = format!("n{}", id - voters);
                }
            }
            view.members.insert(id, member);
        }
        view
    })
}

fn any_change() -> impl Strategy<Value = ChangeRequest> {
    prop_oneof![
        (1..15_u64).prop_map(ChangeRequest::Promote),
        (1..15_u64).prop_map(ChangeRequest::Remove),
        (1..15_u64, 1..15_u64, 1..15_u64).prop_map(|(id, name, address)| {
            ChangeRequest::Add(candidate(id, &format!("n{name}"), &format!("h{address}:1")))
        }),
    ]
}

/// The cluster after the plan.
fn executed(mut view: ClusterView, plan: &MembershipPlan) -> ClusterView {
    view.voters = vec![view.voters_after(plan)];
    match plan {
        MembershipPlan::Nothing => {}
        MembershipPlan::Add { record, instead_of, .. } => {
            view.members.retain(|id, _member| !instead_of.contains(id));
            let new = MemberView { record: record.clone(), responds: true, not_ready_reason: None };
            view.members.insert(record.directory_id, new);
        }
        MembershipPlan::Promote { replaces, .. } => {
            view.members.retain(|id, _member| Some(*id) != *replaces);
        }
        MembershipPlan::Remove { id, .. } => {
            view.members.remove(id);
        }
        MembershipPlan::Describe(record) => {
            let member = view.members.get_mut(&record.directory_id).expect("it is a member");
            member.record = record.clone();
        }
    }
    view
}

proptest! {
    #[test]
    fn no_plan_lowers_the_failures_tolerated_unless_forced_or_leaves_no_quorum(
        mut view in any_cluster(),
        changes in prop::collection::vec((any_change(), any::<bool>()), 1..12),
    ) {
        for (request, force) in changes {
            let before = view.failures_tolerated();
            let Ok(decision) = decide(&view, &request, force) else { continue };
            let next = executed(view.clone(), &decision.plan);
            let after = next.failures_tolerated();
            prop_assert_eq!((decision.before, decision.after), (before, after));
            prop_assert!(force || after >= before, "{} to {}: {:?}", before, after, decision);
            prop_assert!(after >= 0, "no quorum is left: {:?}", decision);
            prop_assert!(!next.voters[0].is_empty());
            // During the joint configuration, the smaller of the two numbers of failures is
            // tolerated.
            let joint = [view.voters[0].clone(), next.voters[0].clone()];
            let meanwhile = failures_tolerated(&joint, |id| view.responds(id));
            prop_assert_eq!(meanwhile, before.min(after));
            // Old and new voters differ by one, or by one out and one in.
            prop_assert!(view.voters[0].difference(&next.voters[0]).count() <= 1);
            prop_assert!(next.voters[0].difference(&view.voters[0]).count() <= 1);
            // No two voters have the same name.
            let voters_named = |name: &str| {
                next.voters[0].iter().filter(|id| next.members[*id].record.name == name).count()
            };
            for member in next.members.values() {
                prop_assert!(voters_named(&member.record.name) <= 1);
            }
            view = next;
        }
    }

    #[test]
    fn a_learner_that_lags_or_is_silent_is_never_promoted(
        view in any_cluster(),
        id in 1..15_u64,
        force in any::<bool>(),
    ) {
        let Ok(decision) = decide(&view, &ChangeRequest::Promote(id), force) else { return Ok(()) };
        let member = &view.members[&id];
        let granted = matches!(decision.plan, MembershipPlan::Promote { .. });
        prop_assert!(!granted || member.responds && member.not_ready_reason.is_none());
    }
}
