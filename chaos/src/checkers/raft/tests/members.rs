//! Tests for the rules of membership changes.

use crate::checkers::raft::tests::*;

/// Starts an additional node that has the first entries of the log on its disk.
fn joined(fixture: &mut Fixture, node: u32, entries: u64) {
    fixture.record_event(node, start(u64::from(node), Vec::new()));
    let log: Vec<_> = (0..entries).map(|index| mark(index, 1)).collect();
    fixture.replicated(&[node], &log);
}

/// Makes these nodes members for longer than the minimum time.
fn known(fixture: &mut Fixture, ids: &[u64]) {
    fixture.cluster.members.since_us.extend(ids.iter().map(|id| (*id, 0)));
    fixture.at_us += 10_000_000;
}

/// Persists a configuration entry on these nodes.
fn changed(fixture: &mut Fixture, nodes: &[u32], index: u64, voters: &[&[u64]], learners: &[u64]) {
    fixture.configured(nodes[0], index, 1, voters, learners);
    fixture.replicated(nodes, &[mark(index, 1)]);
}

fn committed(fixture: &mut Fixture, index: u64) {
    fixture.observe_state(0, state(Role::Leader, 1, index));
    fixture.cluster.step_ended(fixture.at_us);
}

#[test]
fn both_majorities_decide_while_the_voters_change() {
    for (nodes, rules) in [
        (&[0, 1][..], &[Rule::DurableOnMajority][..]),
        (&[0, 1, 3], &[]),
        (&[0, 3, 4], &[Rule::DurableOnMajority]),
    ] {
        let mut fixture = Fixture::settled();
        joined(&mut fixture, 3, 4);
        joined(&mut fixture, 4, 4);
        known(&mut fixture, &[3, 4]);
        changed(&mut fixture, nodes, 4, &[&[0, 1, 2], &[2, 3, 0]], &[]);
        committed(&mut fixture, 4);
        assert_eq!(fixture.rules(), rules, "{nodes:?}");
    }
}

#[test]
fn an_entry_may_be_committed_by_the_majority_of_a_later_configuration() {
    let mut fixture = Fixture::settled();
    joined(&mut fixture, 3, 4);
    known(&mut fixture, &[3]);
    changed(&mut fixture, &[0, 1, 3], 4, &[&[0, 1, 2], &[0, 3]], &[]);
    committed(&mut fixture, 4);
    fixture.configured(0, 6, 1, &[&[0, 3]], &[]);
    fixture.replicated(&[0, 3], &[mark(5, 1), mark(6, 1)]);
    committed(&mut fixture, 6);
    assert_eq!(fixture.rules(), []);
}

#[test]
fn a_change_of_voters_in_one_step_is_found() {
    for (voters, rules) in [
        (&[&[0, 1, 2, 3][..]][..], &[Rule::JointChange][..]),
        (&[&[0, 1]], &[Rule::JointChange]),
        (&[&[0, 1], &[0, 1, 2]], &[Rule::JointChange]),
        (&[&[0, 1, 2], &[0, 1]], &[]),
        (&[&[0, 1, 2]], &[]),
    ] {
        let mut fixture = Fixture::settled();
        joined(&mut fixture, 3, 4);
        known(&mut fixture, &[3]);
        changed(&mut fixture, &[0, 1], 4, voters, &[9]);
        assert_eq!(fixture.rules(), rules, "{voters:?}");
    }
}

#[test]
fn a_change_proposed_before_the_previous_one_is_committed_is_found() {
    let mut fixture = Fixture::settled();
    changed(&mut fixture, &[0], 4, &[&[0, 1, 2], &[0, 1]], &[]);
    fixture.cluster.step_ended(fixture.at_us);
    assert_eq!(fixture.rules(), []);
    changed(&mut fixture, &[0], 5, &[&[0, 1]], &[]);
    fixture.cluster.step_ended(fixture.at_us);
    assert_eq!(fixture.rules(), [Rule::OneChangeAtATime]);
}

#[test]
fn an_id_that_was_removed_and_comes_back_is_found() {
    let mut fixture = Fixture::settled();
    changed(&mut fixture, &[0, 1], 4, &[&[0, 1, 2]], &[9]);
    committed(&mut fixture, 4);
    changed(&mut fixture, &[0, 1], 5, &[&[0, 1, 2]], &[]);
    committed(&mut fixture, 5);
    assert_eq!(fixture.rules(), []);
    changed(&mut fixture, &[0, 1], 6, &[&[0, 1, 2]], &[9]);
    assert_eq!(fixture.rules(), [Rule::IdentityReused]);
}

#[test]
fn the_promotion_of_a_lagging_or_newly_added_learner_is_found() {
    let promoted = |has: u64, after_s: u64| {
        let mut fixture = Fixture::settled();
        fixture.cluster.step_ended(fixture.at_us);
        changed(&mut fixture, &[0, 1], 4, &[&[0, 1, 2]], &[3]);
        committed(&mut fixture, 4);
        joined(&mut fixture, 3, has);
        fixture.at_us += after_s * 1_000_000;
        changed(&mut fixture, &[0, 1], 5, &[&[0, 1, 2], &[0, 1, 2, 3]], &[]);
        fixture.rules()
    };
    assert_eq!(promoted(4, 10), [Rule::VoterKeepsUp]);
    assert_eq!(promoted(5, 5), [Rule::VoterKeepsUp]);
    assert_eq!(promoted(5, 10), []);
}

#[test]
fn a_leader_without_the_votes_of_a_majority_is_found() {
    for (votes, rules) in
        [(&[0, 1][..], &[][..]), (&[0], &[Rule::ElectedByMajority]), (&[1, 2], &[])]
    {
        let mut fixture = Fixture::settled();
        fixture.replicated(&[2], &(0..4).map(|index| mark(index, 1)).collect::<Vec<_>>());
        for voter in votes {
            fixture.record_event(
                *voter,
                RaftNodeEvent::VoteSaved(Vote { term: 2, voted_for: Some(1) }),
            );
        }
        let at_us = fixture.at_us;
        fixture.cluster.observe_state(at_us, 1, state(Role::Leader, 2, 3));
        assert_eq!(fixture.rules(), rules, "{votes:?}");
    }
}

#[test]
fn a_leader_that_is_not_a_voter_is_found() {
    let mut fixture = Fixture::settled();
    joined(&mut fixture, 3, 4);
    fixture.observe_state(3, state(Role::Leader, 2, 3));
    assert_eq!(fixture.rules(), [Rule::ElectedByMajority]);
}

#[test]
fn the_vote_of_a_wiped_node_does_not_count_for_its_old_id() {
    let mut fixture = Fixture::settled();
    fixture.record_event(1, RaftNodeEvent::Stopped);
    fixture.record_event(1, RaftNodeEvent::DiskLost);
    fixture.record_event(1, start(77, Vec::new()));
    for voter in [1, 2] {
        fixture.record_event(voter, RaftNodeEvent::VoteSaved(Vote { term: 2, voted_for: Some(2) }));
    }
    fixture.replicated(&[2], &(0..4).map(|index| mark(index, 1)).collect::<Vec<_>>());
    let at_us = fixture.at_us;
    fixture.cluster.observe_state(at_us, 2, state(Role::Leader, 2, 3));
    assert_eq!(fixture.rules(), [Rule::ElectedByMajority]);
}

#[test]
fn changes_of_voters_are_reported_with_the_old_and_the_new_set() {
    let mut fixture = Fixture::settled();
    changed(&mut fixture, &[0, 1], 4, &[&[0, 1, 2]], &[9]);
    committed(&mut fixture, 4);
    assert_eq!(fixture.cluster.take_voter_changes(), []);
    changed(&mut fixture, &[0, 1], 5, &[&[0, 1, 2], &[0, 1]], &[9]);
    let change = VoterChange { leader: 0, from: (0..3).collect(), to: (0..2).collect() };
    assert_eq!(fixture.cluster.take_voter_changes(), [change]);
    assert_eq!(fixture.cluster.configurations().len(), 2);
}
