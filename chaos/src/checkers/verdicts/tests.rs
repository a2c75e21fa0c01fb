//! Wrong verdicts that the checker must find, and right ones that it must leave alone.

use super::*;
use crate::{
    checkers::test_histories::{created, history, put},
    timeline::{FaultStart, Role},
};

const S: u64 = 1_000_000;

/// Three nodes that say for 30 s that all is well. Each has the log, which grows until `stalls_s`.
fn verdicts(stalls_s: u64) -> Vec<Verdict> {
    let of_second = |second: u64| {
        let index = second.min(stalls_s);
        (0..3).map(move |node| Verdict {
            at_us: second * S,
            node,
            member: node.into(),
            voters: vec![0, 1, 2],
            leads: node == 0,
            running: (0..3).map(|member| (member, index)).collect(),
            committed_index: index,
            applied_index: index,
            is_ready: true,
            says_healthy: true,
            is_headline_healthy: true,
            tolerated_by_node: Some(1),
            tolerated_by_status: Some(1),
            ..Verdict::default()
        })
    };
    (0..30).flat_map(of_second).collect()
}

/// The rules that are broken if node 0 gets a write every second, and those in `failing_s` fail.
fn broken(
    verdicts: &[Verdict],
    failing_s: std::ops::Range<u64>,
    fault: Option<Fault>,
) -> Vec<Rule> {
    let began = |fault| EventKind::FaultBegan(FaultStart::new(0, FaultKind::Step(fault), &[0]));
    broken_after(verdicts, failing_s, fault.map(|fault| (10 * S, began(fault))))
}

/// As [`broken`], with any `event` at its time instead of a fault.
fn broken_after(
    verdicts: &[Verdict],
    failing_s: std::ops::Range<u64>,
    event: Option<(u64, EventKind)>,
) -> Vec<Rule> {
    let write = |second: u64| {
        let outcome = if failing_s.contains(&second) { Outcome::Unknown } else { created(2) };
        (second * S, second * S + S / 2, put("a", "1"), outcome)
    };
    let mut history = history((0..30).map(write).collect());
    history.operations.iter_mut().for_each(|operation| operation.node = 0);
    let mut timeline = Timeline::default();
    timeline.record(0, Some(0), EventKind::Role { role: Role::Leader, term: 1 });
    if let Some((at_us, event)) = event {
        timeline.record(at_us, None, event);
    }
    let violations = check(verdicts, &history, &timeline, &CheckerTolerances::default());
    let mut rules: Vec<Rule> = violations.into_iter().map(|violation| violation.rule).collect();
    rules.dedup();
    rules
}

#[test]
fn each_verdict_that_hides_failing_writes_for_five_seconds_is_found() {
    let claims: [fn(&mut Verdict) -> &mut bool; 3] =
        [|it| &mut it.is_ready, |it| &mut it.says_healthy, |it| &mut it.is_headline_healthy];
    let mut truthful = verdicts(10);
    for verdict in truthful.iter_mut().filter(|verdict| verdict.at_us >= 15 * S) {
        claims.iter().for_each(|claim| *claim(verdict) = false);
    }
    assert_eq!(broken(&truthful, 10..30, None), []);
    for claim in claims {
        let mut hiding = truthful.clone();
        hiding.iter_mut().for_each(|verdict| *claim(verdict) = true);
        assert_eq!(broken(&hiding, 10..30, None), [Rule::FailureIsReported]);
    }
}

#[test]
fn a_short_outage_impatient_clients_and_faults_of_clients_need_no_report() {
    assert_eq!(broken(&verdicts(10), 10..16, None), []);
    assert_eq!(broken(&verdicts(30), 10..30, None), [], "the writes are committed");
    assert_eq!(broken(&verdicts(10), 10..30, Some(Fault::ClientPartition)), []);
}

#[test]
fn a_node_that_has_just_started_may_be_ready_only_if_it_has_applied_a_new_entry() {
    for (applied_index, expected) in [(11, &[][..]), (10, &[Rule::FailureIsReported])] {
        let mut verdicts = verdicts(10);
        verdicts.retain(|it| it.node != 0 || it.at_us < 10 * S || it.at_us == 20 * S);
        let after_start = verdicts.iter_mut().rfind(|it| it.node == 0).expect("it is kept");
        after_start.applied_index = applied_index;
        assert_eq!(broken(&verdicts, 10..30, None), expected);
    }
}

#[test]
fn an_entry_that_a_new_process_applies_before_its_first_verdict_counts_only_for_five_seconds() {
    let start = Some((19 * S + S / 2, EventKind::Named { id: 0 }));
    for (last_s, expected) in [(24, &[][..]), (25, &[Rule::FailureIsReported])] {
        let mut verdicts = verdicts(10);
        let runs_us = 20 * S..=last_s * S;
        verdicts.retain(|it| it.node != 0 || it.at_us < 10 * S || runs_us.contains(&it.at_us));
        let after_start = verdicts.iter_mut().filter(|it| it.node == 0 && it.at_us >= 20 * S);
        after_start.for_each(|verdict| verdict.applied_index = 11);
        assert_eq!(broken_after(&verdicts, 10..30, start.clone()), expected);
    }
}

#[test]
fn a_pause_delays_the_report_only_if_the_whole_cluster_was_paused() {
    let mut verdicts = verdicts(10);
    assert_eq!(broken(&verdicts, 10..30, Some(Fault::Pause)), [Rule::FailureIsReported]);
    for verdict in &mut verdicts {
        (verdict.voters, verdict.tolerated_by_node, verdict.tolerated_by_status) =
            (vec![0], Some(0), Some(0));
    }
    assert_eq!(broken(&verdicts, 10..30, Some(Fault::Pause)), []);
}

#[test]
fn a_voter_that_is_down_or_gets_no_entries_must_not_be_counted() {
    let (mut down, mut behind) = (verdicts(30), verdicts(30));
    for (down, behind) in down.iter_mut().zip(&mut behind).filter(|(it, _)| it.at_us > 10 * S) {
        down.running.remove(&2);
        behind.running.insert(2, 10);
    }
    for mut verdicts in [down, behind] {
        assert_eq!(broken(&verdicts, 0..0, Some(Fault::DropLarge)), [Rule::ToleranceIsTrue]);
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.at_us > 15 * S) {
            (verdict.tolerated_by_node, verdict.tolerated_by_status) = (Some(0), Some(0));
        }
        assert_eq!(broken(&verdicts, 0..0, Some(Fault::DropLarge)), []);
    }
}

#[test]
fn each_alarm_in_a_calm_cluster_is_found_unless_a_fault_or_a_failed_call_explains_it() {
    let alarms: [fn(&mut Verdict); 4] = [
        |verdict| verdict.is_ready = false,
        |verdict| verdict.tolerated_by_status = Some(0),
        |verdict| verdict.alerts.push("leader_lost".to_owned()),
        |verdict| verdict.repairs.push(("member_down", "n2 is down".to_owned())),
    ];
    for alarm in alarms {
        let mut verdicts = verdicts(30);
        alarm(&mut verdicts[3 * 25]);
        assert_eq!(broken(&verdicts, 0..0, None), [Rule::NoFalseAlarm]);
        assert_eq!(broken(&verdicts, 20..21, None), []);
        assert_eq!(broken(&verdicts, 0..0, Some(Fault::Delay)), []);
    }
}

#[test]
fn a_leadership_transfer_explains_only_the_alarm_of_a_node_that_knows_no_leader() {
    let transfer = |at_us| Some((at_us, EventKind::LeadershipTransferred { to: 1 }));
    let mut verdicts = verdicts(30);
    verdicts[3 * 25].is_ready = false;
    assert_eq!(broken_after(&verdicts, 0..0, transfer(25 * S - 1)), [Rule::NoFalseAlarm]);
    verdicts[3 * 25].tolerated_by_node = None;
    assert_eq!(broken_after(&verdicts, 0..0, transfer(25 * S - 1)), []);
    assert_eq!(broken_after(&verdicts, 0..0, transfer(23 * S)), [Rule::NoFalseAlarm]);
}

#[test]
fn a_new_node_may_count_as_not_responding_until_its_first_verdict_is_due() {
    let start = |at_us| Some((at_us, EventKind::Named { id: 3 }));
    let mut verdicts = verdicts(30);
    verdicts[3 * 25].repairs.push(("unreachable", "n4 does not respond to clients".to_owned()));
    assert_eq!(broken_after(&verdicts, 0..0, start(24 * S)), []);
    assert_eq!(broken_after(&verdicts, 0..0, start(23 * S)), [Rule::NoFalseAlarm]);
}
