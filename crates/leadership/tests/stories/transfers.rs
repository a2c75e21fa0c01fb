//! When a leader transfers leadership, and to whom.

use mainstay_leadership::{
    BEHIND_MAX,
    Defect::{self, *},
    ElectionCause, Liveness, Role, Step, next, objection,
};

use crate::{Node, ms};

const STALL: ElectionCause = ElectionCause::Stall { oldest_sync_ms: 300, budget_ms: 300 };
const HOUR_MS: u64 = 3_600_000;

/// The first leader of a cluster whose voters have these defects, its own first.
fn leader_of(voters: &[&[Defect]]) -> Node {
    let mut node = Node::leader(voters.len() as u64, ElectionCause::NoLeader);
    (1..).zip(voters).for_each(|(id, defects)| node.set(id, defects));
    node
}

#[test]
fn a_leader_without_a_fault_stays() {
    assert_eq!(leader_of(&[&[], &[FullDisk], &[]]).until(HOUR_MS), "");
}

#[test]
fn a_leader_with_a_stalled_disk_tries_every_second_but_not_during_an_attempt() {
    let mut node = leader_of(&[&[StalledDisk], &[], &[]]);
    node.leading().faults = vec![STALL];
    assert_eq!(node.until(1_000), "0: stall to [2, 3], 1000: stall to [2, 3]");
    node.leading().is_transferring = true;
    assert_eq!(node.until(9_000), "");
}

#[test]
fn a_leader_stays_if_the_others_have_the_same_fault() {
    assert_eq!(leader_of(&[&[FullDisk], &[FullDisk], &[FullDisk]]).until(HOUR_MS), "");
    let mut node = leader_of(&[&[StalledDisk], &[StalledDisk], &[]]);
    (node.leading().faults, node.voter(3).usual_sync) = (vec![STALL], ms(200));
    assert_eq!(node.until(HOUR_MS), "");
}

#[test]
fn the_successor_has_the_fewest_defects_and_then_the_longest_log() {
    let mut node = leader_of(&[&[FullDisk, LossyLinks], &[LossyLinks], &[Slow], &[], &[]]);
    node.voter(4).behind = 7;
    assert_eq!(node.until(0), "0: disk_full to [5, 4, 3, 2]");
}

#[test]
fn only_a_stall_that_lasts_moves_leadership_to_a_voter_with_worse_links() {
    let mut node = leader_of(&[&[LossyLinks], &[StalledDisk], &[LossyLinks, LossyLinks]]);
    node.leading().faults = vec![STALL];
    assert_eq!(node.until(2_000), "");
    node.leading().faults = Vec::new();
    assert_eq!(node.until(10_000), "");
    node.leading().faults = vec![STALL];
    assert_eq!(node.until(13_000), "13000: stall to [3]");
}

#[test]
fn a_stall_must_last_even_if_another_cause_has_waited_for_long() {
    let mut node = Node::leader(3, ElectionCause::Operator);
    node.set(1, &[OutsideZone, LossyLinks]);
    node.set(2, &[LossyLinks]);
    node.set(3, &[LossyLinks, LossyLinks]);
    assert_eq!(node.until(60_000), "", "the return to the zone is held");
    node.leading().faults = vec![STALL];
    node.set(2, &[LossyLinks, StalledDisk]);
    assert_eq!(node.until(63_000), "63000: stall to [3]");
}

#[test]
fn a_transfer_is_given_up_if_its_cause_passes_or_its_successor_gets_worse() {
    let mut node = leader_of(&[&[], &[], &[]]);
    node.leading().faults = vec![STALL];
    let Step::Transfer(transfer) = next(&node.facts, &mut node.memory, node.now) else {
        panic!("the leader gives way");
    };
    node.leading().faults = vec![ElectionCause::Stall { oldest_sync_ms: 900, budget_ms: 300 }];
    node.set(2, &[StalledDisk]);
    assert_eq!([2, 3].map(|id| transfer.is_still_wanted(id, &node.facts)), [false, true]);
    node.leading().faults = vec![ElectionCause::SlowDisk];
    assert!(!transfer.is_still_wanted(3, &node.facts), "another cause has its own hold");
}

#[test]
fn an_operator_may_choose_a_worse_voter_unless_it_would_give_way_again() {
    let objection_to = |of_leader: &[Defect], of_voter: &[Defect]| {
        let facts = leader_of(&[of_leader, of_voter]).facts;
        objection(&facts.others[0], &facts.own)
    };
    assert_eq!(objection_to(&[], &[LossyLinks, OutsideZone]), None);
    assert_eq!(objection_to(&[], &[FullDisk]), Some("its disk is nearly full"));
    assert_eq!(objection_to(&[FullDisk], &[FullDisk]), None);
    for defect in [Damaged, NoReport, StalledDisk, Slow, Options] {
        assert!(objection_to(&[], &[defect]).is_some(), "{defect:?}");
    }
}

#[test]
fn a_voter_that_could_not_take_over_is_no_successor() {
    let mut node = leader_of(&[&[FullDisk], &[NoReport], &[UnheardVoters; 3], &[], &[]]);
    (node.voter(4).behind, node.voter(5).liveness) = (BEHIND_MAX + 1, Liveness::Crashed);
    assert_eq!(node.until(HOUR_MS), "");
}

#[test]
fn leadership_moves_to_a_lesser_defect_and_never_back() {
    assert_eq!(leader_of(&[&[Options], &[FullDisk], &[Options]]).until(0), "0: options to [2]");
    assert_eq!(leader_of(&[&[FullDisk], &[Options], &[Options]]).until(HOUR_MS), "");
}

#[test]
fn a_cause_for_which_nobody_is_better_does_not_hide_a_lesser_one() {
    let mut node = leader_of(&[&[Options, FullDisk], &[Options], &[Options, FullDisk]]);
    assert_eq!(node.until(0), "0: disk_full to [2]");
}

#[test]
fn a_voter_whose_options_are_unknown_is_not_known_to_be_better() {
    let mut node = leader_of(&[&[Options], &[], &[]]);
    node.voter(2).has_known_options = false;
    assert_eq!(node.until(0), "0: options to [3]");
}

#[test]
fn the_successor_of_a_leader_with_a_fault_stays_for_ten_seconds_unless_it_is_damaged() {
    let mut node = Node::leader(3, STALL);
    node.leading().faults = vec![STALL];
    assert_eq!(node.until(10_000), "10000: stall to [2, 3]");
    let mut node = Node::leader(3, STALL);
    node.leading().faults = vec![ElectionCause::Damaged];
    node.set(1, &[Damaged]);
    assert_eq!(node.until(0), "0: damaged to [2, 3]");
}

#[test]
fn a_slow_successor_of_a_slow_leader_stays_for_five_minutes() {
    let mut node = Node::leader(3, ElectionCause::SlowDisk);
    node.leading().faults = vec![ElectionCause::SlowDisk];
    node.set(2, &[LossyLinks]);
    assert_eq!(node.until(315_000), "300000: slow_disk to [3], 315000: slow_disk to [3]");
}

#[test]
fn a_leader_with_a_cut_link_gives_way_to_the_voter_that_hears_both_ends() {
    let mut node = leader_of(&[&[UnheardVoters], &[], &[NoReport]]);
    assert_eq!(node.until(400), "400: unheard to [2]");
}

#[test]
fn a_dead_voter_is_no_reason_to_give_way_even_if_the_leader_notices_it_first() {
    let mut node = leader_of(&[&[UnheardVoters], &[], &[NoReport]]);
    assert_eq!(node.until(399), "");
    node.set(2, &[UnheardVoters]);
    assert_eq!(node.until(HOUR_MS), "");
}

#[test]
fn a_voter_that_loses_packets_on_all_its_links_does_not_move_leadership() {
    let mut node = leader_of(&[&[LossyLinks], &[LossyLinks], &[LossyLinks, LossyLinks]]);
    for began_ms in (0..HOUR_MS).step_by(21_000) {
        node.set(1, &[UnheardVoters]);
        assert_eq!(node.until(began_ms + 20_000), "", "its link to the leader is silent by chance");
        node.set(1, &[LossyLinks]);
        assert_eq!(node.until(began_ms + 21_000), "");
    }
}

#[test]
fn a_lossy_link_is_better_than_one_that_stays_cut() {
    let mut node = leader_of(&[&[UnheardVoters], &[LossyLinks], &[NoReport]]);
    assert_eq!(node.until(30_000), "30000: unheard to [2]");
}

#[test]
fn a_link_that_was_lossy_before_it_fell_silent_gets_30_seconds_to_come_back() {
    let mut node = leader_of(&[&[UnheardVoters], &[], &[NoReport]]);
    node.leading().silent_lossy_links = 1;
    assert_eq!(node.until(30_000), "30000: unheard to [2]");
}

#[test]
fn leadership_does_not_move_over_a_link_that_cannot_carry_the_log() {
    assert_eq!(leader_of(&[&[FullDisk], &[FailingLink], &[FullDisk]]).until(HOUR_MS), "");
}

#[test]
fn leadership_returns_to_a_voter_of_the_zone_that_was_heard_for_30_seconds_without_a_break() {
    let mut node = leader_of(&[&[OutsideZone], &[OutsideZone], &[]]);
    assert_eq!(node.until(29_000), "");
    node.voter(3).liveness = Liveness::Suspected;
    assert_eq!(node.until(30_000), "");
    node.voter(3).liveness = Liveness::Alive;
    assert_eq!(node.until(59_000), "");
    node.voter(3).incarnation += 1;
    assert_eq!(node.until(89_000), "89000: preferred_zone to [3]");
}

#[test]
fn leadership_does_not_return_to_a_worse_voter_or_soon_against_an_operator() {
    for defect in [Lag, FullDisk, Options, UnheardVoters, LossyLinks, Slow] {
        assert_eq!(leader_of(&[&[OutsideZone], &[defect], &[defect]]).until(HOUR_MS), "");
    }
    let mut node = Node::leader(3, ElectionCause::Operator);
    node.set(1, &[OutsideZone]);
    assert_eq!(node.until(900_000), "900000: preferred_zone to [2, 3]");
}

#[test]
fn each_refused_return_doubles_the_pause() {
    let steps = leader_of(&[&[OutsideZone], &[]]).until(450_000);
    let times = steps.replace(": preferred_zone to [2]", "");
    assert_eq!(times, "30000, 90000, 210000, 450000");
}

#[test]
fn each_return_that_does_not_last_doubles_the_pause_and_one_that_lasts_resets_it() {
    let (mut node, mut now_s) = (leader_of(&[&[OutsideZone], &[]]), 0);
    let role = node.facts.role.clone();
    let pauses_s = [5, 5, 5, 5, 5, 5, 5, 599, 600, 5, 5].map(|stay_s| {
        (node.facts.leader, node.facts.is_leader_in_zone) = (Some(1), Some(false));
        node.facts.role = role.clone();
        let has_returned = |away_s: &u64| {
            let (facts, now) = (&node.facts, ms(1_000 * (now_s + away_s)));
            let step = next(facts, &mut node.memory, now);
            matches!(step, Step::Transfer(_))
        };
        let away_s = (0..10_000).find(has_returned).expect("leadership returns");
        (node.facts.leader, node.facts.is_leader_in_zone) = (Some(2), Some(true));
        (node.facts.role, node.now) = (Role::Observer, ms(1_000 * (now_s + away_s)));
        now_s += away_s + stay_s;
        node.until(1_000 * now_s);
        away_s
    });
    assert_eq!(pauses_s, [30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600, 30, 60]);
}
