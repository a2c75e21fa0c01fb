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
            sites: (0..3).map(|node| (node, 0)).collect(),
            writable_site: Some(0),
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
    broken_by(verdicts, history((0..30).map(write).collect()), failing_s, event)
}

/// As [`broken_after`], with any writes to node 0.
fn broken_by(
    verdicts: &[Verdict],
    mut history: History,
    failing_s: std::ops::Range<u64>,
    event: Option<(u64, EventKind)>,
) -> Vec<Rule> {
    history.operations.iter_mut().for_each(|operation| operation.node = 0);
    let mut timeline = Timeline::default();
    timeline.record(0, Some(0), EventKind::Role { role: Role::Leader, term: 1 });
    if let Some((at_us, event)) = event {
        timeline.record(at_us, None, event);
    }
    let patient = |second| PatientCall {
        node: 0,
        kind: CallKind::Write,
        sent_us: second * S,
        has_failed: true,
        is_read_only: false,
    };
    let patient: Vec<_> = failing_s.map(patient).collect();
    let (bounds, mut coverage) = (CheckerTolerances::default(), Coverage::default());
    let violations = check(verdicts, (&history, &patient), &timeline, &bounds, &mut coverage);
    let counted = coverage.get("verdicts-judged") + coverage.get("verdicts-excused");
    assert_eq!(counted, verdicts.len() as u64);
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
fn a_node_that_recovers_just_before_the_next_fault_is_right_to_say_so() {
    let mut verdicts = verdicts(10);
    for verdict in verdicts.iter_mut().filter(|it| it.at_us >= 15 * S && it.at_us != 20 * S) {
        (verdict.is_ready, verdict.says_healthy, verdict.is_headline_healthy) =
            (false, false, false);
    }
    let kill_at = |at_us| {
        let kill = FaultStart::new(0, FaultKind::Step(Fault::Kill), &[1]);
        broken_after(&verdicts, 10..30, Some((at_us, EventKind::FaultBegan(kill))))
    };
    assert_eq!(kill_at(19 * S + S / 2), []);
    assert_eq!(kill_at(20 * S + S / 10), []);
    assert_eq!(kill_at(12 * S), [Rule::FailureIsReported]);
    assert_eq!(kill_at(23 * S), [Rule::FailureIsReported]);
    assert_eq!(broken_after(&verdicts, 10..30, Some((20 * S, EventKind::FailoverForced))), []);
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

#[test]
fn a_node_whose_writes_fail_is_not_excused_by_applying_those_of_others() {
    assert_eq!(broken(&verdicts(30), 10..30, None), [Rule::FailureIsReported]);
    assert_eq!(broken(&verdicts(10), 10..16, None), [], "a short outage needs no report");
}

#[test]
fn a_fault_of_clients_excuses_only_a_node_that_it_cuts_off() {
    let on = |fault, node| {
        Some((10 * S, EventKind::FaultBegan(FaultStart::new(0, FaultKind::Step(fault), &[node]))))
    };
    assert_eq!(broken_after(&verdicts(10), 10..30, on(Fault::ClientPartition, 0)), []);
    for event in [on(Fault::ClientPartition, 1), on(Fault::ClientDelay, 0)] {
        assert_eq!(broken_after(&verdicts(10), 10..30, event), [Rule::FailureIsReported]);
    }
}

#[test]
fn damage_excuses_an_alarm_only_until_it_is_repaired() {
    for (repaired_s, expected) in [(20, &[][..]), (10, &[Rule::NoFalseAlarm])] {
        let mut verdicts = verdicts(30);
        for verdict in &mut verdicts {
            verdict.has_unrepaired_damage = verdict.at_us < repaired_s * S;
            verdict.alerts.push("damaged".to_owned());
        }
        assert_eq!(broken(&verdicts, 0..0, None), expected);
    }
}

#[test]
fn a_status_that_overlooks_the_site_that_takes_writes_is_found_unless_it_cannot_know_that_site() {
    let found = &[Rule::WritesAreLocated][..];
    for (out_of_touch_until_s, expected) in [(0, found), (20, found), (26, &[])] {
        let mut verdicts = verdicts(30);
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.node == 2) {
            verdict.sites.insert(2, 1);
            verdict.writable_site = None;
            verdict.is_out_of_touch = verdict.at_us < out_of_touch_until_s * S;
        }
        assert_eq!(broken(&verdicts, 0..0, None), expected);
    }
}

#[test]
fn while_all_writes_fail_the_status_must_be_critical_and_name_no_site() {
    for (writable_site, reports_outage, is_true) in
        [(None, true, true), (None, false, false), (Some(0), true, false)]
    {
        let mut verdicts = verdicts(10);
        verdicts.retain(|verdict| verdict.node == 0);
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.at_us >= 15 * S) {
            verdict.sites.retain(|node, _site| *node == 0);
            (verdict.is_ready, verdict.says_healthy, verdict.is_headline_healthy) =
                (false, false, false);
            (verdict.writable_site, verdict.reports_outage) = (writable_site, reports_outage);
        }
        assert_eq!(broken(&verdicts, 10..30, None).is_empty(), is_true);
    }
}

#[test]
fn a_status_that_says_full_while_puts_succeed_is_found() {
    let mut verdicts = verdicts(30);
    for verdict in &mut verdicts {
        (verdict.writable_site, verdict.says_full) = (None, true);
    }
    assert_eq!(broken(&verdicts, 0..0, None), [Rule::WritesAreLocated]);
}

#[test]
fn writes_that_wait_through_an_outage_do_not_contradict_a_status_that_reports_it() {
    let mut verdicts = verdicts(30);
    for verdict in verdicts.iter_mut().filter(|it| (10 * S..=16 * S).contains(&it.at_us)) {
        verdict.writable_site = None;
    }
    let rules_if_held_until = |until_s: u64| {
        let write = |second: u64| {
            let answered_s = if second < 10 { second } else { second.max(until_s) };
            (second * S, answered_s * S + S / 2, put("a", "1"), created(2))
        };
        broken_by(&verdicts, history((0..30).map(write).collect()), 0..0, None)
    };
    assert_eq!(rules_if_held_until(15), []);
    assert_eq!(rules_if_held_until(0), [Rule::WritesAreLocated]);
}
