//! When a follower requests an election.

use mainstay_leadership::{Defect, Liveness, Role};

use crate::{Node, ms};

/// A follower whose last append arrived at 1 s, and which finds its leader in this state then.
fn loses_leader(id: u64, voters: u64, leader: Liveness) -> Node {
    let mut node = Node::follower(id, voters);
    node.following().last_append = Some(ms(1_000));
    assert_eq!(node.until(1_000), "");
    (node.following().leader, node.voter(1).liveness) = (leader, leader);
    node
}

/// The time of the node's next pre-vote, in milliseconds.
fn next_pre_vote(node: &mut Node) -> u64 {
    let now = u64::try_from(node.now.as_millis()).expect("stories are short");
    (now..now + 10_000).find(|at| node.until(*at).contains("pre-vote")).expect("it campaigns")
}

#[test]
fn a_silent_leader_gets_its_lease_and_then_the_voters_take_turns() {
    let mut first = loses_leader(2, 3, Liveness::Suspected);
    assert_eq!(first.until(1_350), "1300: pre-vote, 1325: pre-vote, 1350: pre-vote");
    let mut second = loses_leader(3, 3, Liveness::Suspected);
    assert_eq!(second.until(1_450), "1350: pre-vote, 1425: pre-vote");
}

#[test]
fn a_leader_whose_heartbeats_arrive_gets_two_seconds_without_an_append() {
    assert_eq!(loses_leader(2, 3, Liveness::Alive).until(3_000), "3000: pre-vote");
}

#[test]
fn a_leader_that_says_that_it_does_not_lead_gets_only_its_lease() {
    let mut node = loses_leader(2, 3, Liveness::Alive);
    node.following().denied_at = Some(ms(1_000));
    assert_eq!(node.until(1_300), "1300: pre-vote");
}

#[test]
fn a_crashed_leader_is_replaced_as_soon_as_the_others_have_seen_the_crash() {
    let mut node = loses_leader(2, 3, Liveness::Crashed);
    assert_eq!(node.until(1_002), "1000: end the lease");
    node.voter(3).has_seen_crash = true;
    assert_eq!(node.until(1_010), "1002: pre-vote");
}

#[test]
fn the_report_of_a_crash_may_show_that_another_voter_has_the_longer_log() {
    let mut node = loses_leader(2, 3, Liveness::Crashed);
    node.voter(3).has_seen_crash = true;
    node.voter(3).last_entry.index = 11;
    assert_eq!(node.until(1_050), "1000: end the lease, 1050: pre-vote");
}

#[test]
fn a_voter_that_has_not_seen_the_crash_finds_the_usual_turns_when_the_lease_ends() {
    for (id, turn_ms) in [(2, 1_300), (3, 1_350)] {
        let mut node = loses_leader(id, 3, Liveness::Crashed);
        node.until(1_299);
        assert_eq!(next_pre_vote(&mut node), turn_ms);
    }
}

#[test]
fn a_false_alarm_ends_with_the_evidence_and_the_next_crash_is_reported_again() {
    let mut node = loses_leader(2, 3, Liveness::Crashed);
    assert_eq!(node.until(1_060), "1000: end the lease, 1050: pre-vote");
    (node.following().leader, node.following().last_append) = (Liveness::Alive, Some(ms(1_060)));
    assert_eq!(node.until(2_000), "");
    (node.following().leader, node.following().last_append) = (Liveness::Crashed, Some(ms(2_000)));
    assert_eq!(node.until(2_000), "2000: end the lease");
}

#[test]
fn an_unwell_voter_reports_a_crash_and_campaigns_only_as_the_last_resort() {
    for defect in [Defect::Damaged, Defect::StalledDisk, Defect::Lag] {
        let mut node = loses_leader(2, 3, Liveness::Crashed);
        node.set(2, &[defect]);
        assert_eq!(node.until(3_000), "1000: end the lease, 3000: pre-vote", "{defect:?}");
    }
}

#[test]
fn a_voter_with_a_defect_lets_the_others_go_first() {
    for (defect, turn_ms) in [
        (Defect::FullDisk, 1_450),
        (Defect::Options, 1_450),
        (Defect::LossyLinks, 1_450),
        (Defect::Slow, 1_650),
    ] {
        let mut node = loses_leader(2, 5, Liveness::Suspected);
        node.set(2, &[defect]);
        assert_eq!(next_pre_vote(&mut node), turn_ms, "{defect:?}");
    }
}

#[test]
fn nobody_waits_for_the_turn_of_a_dead_voter() {
    let mut node = loses_leader(4, 5, Liveness::Suspected);
    (node.voter(2).liveness, node.voter(3).liveness) = (Liveness::Crashed, Liveness::Suspected);
    assert_eq!(node.until(1_300), "1300: pre-vote");
}

#[test]
fn pre_votes_that_keep_failing_slow_down_to_one_in_400_ms() {
    let mut node = loses_leader(2, 3, Liveness::Suspected);
    node.until(60_000);
    assert_eq!(node.until(64_000).matches("pre-vote").count(), 10);
}

#[test]
fn a_candidate_gets_twice_the_time_for_each_term_without_a_leader_up_to_a_limit() {
    for (term, least_ms) in [(2, 150), (3, 300), (4, 600), (5, 1_200), (99, 1_200)] {
        let mut node = loses_leader(2, 3, Liveness::Suspected);
        (node.facts.term, node.facts.leader, node.following().is_candidate) = (term, None, true);
        let waited_ms = next_pre_vote(&mut node) - 1_000;
        assert!((least_ms..=least_ms * 3 / 2).contains(&waited_ms), "term {term}: {waited_ms} ms");
    }
}

#[test]
fn a_voter_waits_for_its_candidate_unless_that_one_is_dead_or_has_a_shorter_log() {
    let waits = |change: fn(&mut Node)| {
        let mut node = loses_leader(2, 3, Liveness::Suspected);
        (node.facts.term, node.facts.leader, node.following().voted_for) = (2, None, Some(3));
        change(&mut node);
        node.until(2_999).is_empty()
    };
    assert!(waits(|_node| ()));
    assert!(!waits(|node| node.voter(3).liveness = Liveness::Crashed));
    assert!(!waits(|node| node.voter(3).last_entry.index = 9));
}

#[test]
fn a_node_without_a_vote_never_campaigns() {
    let mut node = loses_leader(2, 3, Liveness::Crashed);
    node.facts.role = Role::Observer;
    assert_eq!(node.until(1_000_000), "");
}
