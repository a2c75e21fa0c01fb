//! Situations that random faults rarely reach. Each script brings its situation about, and waits
//! for it, so a run in which it does not occur fails.

use std::{assert_matches, collections::BTreeSet};

use mainstay_chaos::{
    checkers::Rule,
    cluster::{ClusterSpec, FaultId, SlowestTimes},
    driver::{ScenarioDriver, WaitTimeout},
    history::{Call, Outcome, WriteIdentity},
    run::{self, RunPlan, RunReport},
    scenarios::{AnyScenario, Scenario, end_dispute},
    simulated::disk::DiskDamage,
    timeline::{FaultKind, Role},
    workload::{AdminOp, AdminOutcome, RevokedRight, Workload},
};
use mainstay_peer::message::ElectionCause;
use mainstay_repair::RepairMode;
use mainstay_tools::scenario::Fault;

/// Three nodes and a spare host with the usual clients.
const PLAIN: Scenario = Scenario {
    name: "situation",
    summary: "",
    spec: |_rng| ClusterSpec { spares: 1, ..ClusterSpec::default() },
    workload: |_rng| Workload::default(),
    script: |_driver| Ok(()),
};

/// Runs the scenario, which must break no rule.
fn play(scenario: Scenario) -> RunReport {
    play_seed(scenario, 1)
}

fn play_seed(scenario: Scenario, seed: u64) -> RunReport {
    let scenario = AnyScenario::Code(Box::leak(Box::new(scenario)));
    let report = run::run(RunPlan { scenario, seed, planted: None, log: false });
    let violations: Vec<_> = report.violations.iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    report
}

/// Starts the cluster; returns its leader and the followers, the one with the smaller id first.
fn begin(driver: &mut ScenarioDriver) -> Result<[u32; 3], WaitTimeout> {
    driver.begin()?;
    driver.run_ms(3_500);
    let leader = driver.wait_for_leader()?;
    let mut followers: Vec<u32> = driver.nodes().filter(|node| *node != leader).collect();
    followers.sort_by_key(|node| driver.identity(*node));
    Ok([leader, followers[0], followers[1]])
}

#[test]
#[ignore = "second tier"]
fn a_killed_leader_is_replaced_long_before_its_lease_ends() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        for _round in 0..10 {
            let [old, ..] = begin(driver)?;
            let term = driver.leadership()?.term;
            driver.kill_process(old);
            driver.wait("new leader", 100, |it| it.leader().is_some_and(|new| new != old))?;
            driver.run_ms(500);
            assert_eq!(driver.leadership()?.term, term + 1, "no vote is split");
            driver.require_election_cause(
                old,
                mainstay_client::ElectionCause::Crash,
                Rule::TitleKept,
            )?;
            driver.restart(old);
        }
        Ok(())
    }
    play(Scenario { script, ..PLAIN });
    let spec = |_rng: &mut _| ClusterSpec { nodes: 5, ..ClusterSpec::default() };
    play(Scenario { spec, script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn the_successor_of_a_leader_without_power_reports_the_silence_and_the_phases_of_its_election() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [old, ..] = begin(driver)?;
        driver.cut_power(old);
        driver.run_ms(2_000);
        let new = driver.wait_for_leader()?;
        let election = driver.newest_election(new).expect("it was elected");
        assert_eq!(election.previous, driver.identity(old));
        let ElectionCause::Silence { phi, threshold } = election.cause else {
            panic!("{election:?}")
        };
        assert!(phi >= threshold, "{election:?}");
        assert!(election.phases.silence_ms.and(election.phases.ready_ms).is_some(), "{election:?}");
        Ok(())
    }
    play(Scenario { script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn no_node_reports_a_missing_leader_after_it_has_heard_the_new_one() {
    /// The longest time until the first append of a new leader has arrived.
    const HEARD_WITHIN_MS: u64 = 20;
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        for _round in 0..5 {
            let [old, new, other] = begin(driver)?;
            let _outcome = driver.send(AdminOp::Transfer { through: old, to: Some(new) });
            driver.wait("new leader", 2_000, |driver| driver.leader() == Some(new))?;
            for ms in 0..150 {
                let nodes = if ms < HEARD_WITHIN_MS { &[new][..] } else { &[new, old, other] };
                assert!(driver.all_report_a_leader(nodes), "after {ms} ms");
            }
        }
        Ok(())
    }
    play(Scenario { script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_write_with_a_key_that_was_forwarded_to_a_killed_leader_is_retried_by_the_follower() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        for _round in 0..3 {
            let [old, followers @ ..] = begin(driver)?;
            // The leader keeps the forwarded writes open, because no follower can confirm them.
            let stalls = driver.inject(Fault::DiskStall, &followers);
            driver.run_ms(100);
            driver.kill_process(old);
            driver.end(stalls);
            driver.run_ms(1_000);
            driver.restart(old);
        }
        Ok(())
    }
    let workload = |_rng: &mut _| Workload { local_writers: 4, ..Workload::default() };
    let report = play(Scenario { script, workload, ..PLAIN });
    let faults = report.timeline.faults();
    let kills = faults.iter().filter(|window| window.fault.kind == FaultKind::Step(Fault::Kill));
    let interrupted = kills.flat_map(|kill| {
        report.history.operations.iter().filter(move |call| {
            call.call.write().is_some()
                && *call.call.origin() != WriteIdentity::Unnumbered
                && !kill.fault.nodes.contains(&call.node)
                && (call.invoked_us..call.settled_us()).contains(&kill.began_us)
        })
    });
    let outcomes: Vec<_> = interrupted.map(|call| &call.outcome).collect();
    assert!(!outcomes.is_empty(), "no write was under way");
    assert!(!outcomes.contains(&&Outcome::Unknown), "{outcomes:?}");
}

#[test]
#[ignore = "second tier"]
fn a_voter_that_the_leader_alone_cannot_reach_gets_a_leader_that_reaches_it() {
    const SERVED_MS: u64 = 2_000;
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [old, lost, between] = begin(driver)?;
        let cuts = [driver.cut_between(&[old], &[lost]), driver.cut_between(&[lost], &[old])];
        driver
            .wait("leader that reaches all", 20_000, |driver| driver.leader() == Some(between))?;
        driver.run_ms(SERVED_MS);
        let cause = driver.newest_election(between).map(|election| election.cause);
        assert_eq!(cause, Some(ElectionCause::Unheard { voters: 1 }));
        cuts.into_iter().for_each(|cut| driver.end(cut));
        Ok(())
    }
    let report = play(Scenario { script, ..PLAIN });
    let healed_us = report.timeline.faults()[0].ended_us.expect("the cut has ended");
    let served = report.history.operations.iter().filter(|call| {
        matches!((&call.call, &call.outcome), (Call::Put { .. }, Outcome::Ok { .. }))
            && (healed_us - SERVED_MS * 1_000..healed_us).contains(&call.settled_us())
    });
    let nodes: BTreeSet<_> = served.map(|call| call.node).collect();
    assert_eq!(nodes.len(), 3, "only {nodes:?} took writes");
}

#[test]
#[ignore = "second tier"]
fn a_leader_without_a_quorum_hands_over_to_the_voter_that_still_reaches_all() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [old, between, _] = begin(driver)?;
        let lost: Vec<u32> = driver.nodes().filter(|node| ![old, between].contains(node)).collect();
        let mut cuts = vec![driver.cut_between(&[old], &lost)];
        // These three are no quorum either.
        for node in &lost {
            let others: Vec<u32> = driver.nodes().filter(|other| *other != between).collect();
            cuts.push(driver.cut_between(&[*node], &others));
        }
        driver.wait("leader that reaches all", 3_000, |driver| driver.leader() == Some(between))?;
        driver.wait_for_writes(10)?;
        let cause = driver.newest_election(between).map(|election| election.cause);
        assert_matches!(cause, Some(ElectionCause::NoQuorum { .. }));
        cuts.into_iter().for_each(|cut| driver.end(cut));
        Ok(())
    }
    let spec = |_rng: &mut _| ClusterSpec { nodes: 5, ..ClusterSpec::default() };
    play(Scenario { spec, script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_new_leader_finds_in_few_round_trips_that_a_distant_follower_needs_a_snapshot() {
    const ROUND_TRIP_MS: u64 = 200;
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [old, next, distant] = begin(driver)?;
        driver.set_distance(&[distant], &[old, next], ROUND_TRIP_MS / 2);
        driver.run_ms(2_000);
        let cut = driver.inject(Fault::Partition, &[distant]);
        driver.run_ms(2_000);
        let had = driver.state(distant).and_then(|it| it.last);
        driver.wait("purge", 60_000, |driver| driver.state(next).and_then(|it| it.purged) > had)?;
        driver.kill_process(old);
        driver.end(cut);
        driver.wait("next leader", 5_000, |driver| driver.leader() == Some(next))?;
        let (before, elected_us) = (driver.acknowledged(), driver.now_us());
        driver.wait("write", 30_000, |driver| driver.acknowledged() > before)?;
        let round_trips = (driver.now_us() - elected_us) / (1_000 * ROUND_TRIP_MS);
        // A conflict, two connections of two each, the snapshot's opening and its end, and an append.
        assert!(round_trips <= 8, "{round_trips} round trips");
        Ok(())
    }
    play(Scenario {
        spec: |_rng| {
            let slowest = SlowestTimes { round_trip_ms: ROUND_TRIP_MS, sync_ms: 0 };
            ClusterSpec { log_bytes_min: 64 * 1024, slowest, ..ClusterSpec::default() }
        },
        script,
        ..PLAIN
    });
}

#[test]
#[ignore = "second tier"]
fn voters_that_are_close_to_each_other_wait_for_a_distant_candidate() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [old, target, near] = begin(driver)?;
        let far: Vec<u32> = driver.nodes().filter(|node| ![target, near].contains(node)).collect();
        driver.set_distance(&[target], &far, 200);
        driver.run_ms(5_000);
        let term = driver.leadership()?.term;
        let transfer = driver.send(AdminOp::Transfer { through: old, to: Some(target) });
        driver.wait_for_admin_op(transfer)?;
        driver.run_ms(2_000);
        let leadership = driver.leadership()?;
        assert_eq!((leadership.leader, leadership.term), (target, term + 1));
        Ok(())
    }
    let spec = |_rng: &mut _| {
        let slowest = SlowestTimes { round_trip_ms: 400, sync_ms: 0 };
        ClusterSpec { nodes: 5, slowest, ..ClusterSpec::default() }
    };
    play(Scenario { spec, script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_node_that_is_saving_its_vote_does_not_depose_the_candidate() {
    /// Longer than the second in rank waits for the first.
    const SYNC_MS: u64 = 90;
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [old, candidate, voter] = begin(driver)?;
        let term = driver.leadership()?.term;
        // With equal logs the smaller id campaigns first, and either follower could win.
        driver.wait("moment at which all have applied the whole log", 5_000, |driver| {
            let last = driver.state(old).and_then(|state| state.last);
            driver.nodes().all(|node| driver.state(node).and_then(|state| state.applied) == last)
        })?;
        driver.kill_process(old);
        let slow = driver.inject_by(
            Fault::SlowDisk,
            &[voter],
            SYNC_MS.cast_signed()..=SYNC_MS.cast_signed(),
        );
        let is_candidate = |driver: &ScenarioDriver| {
            driver.state(candidate).is_some_and(|state| state.role == Role::Candidate)
        };
        driver.wait("candidate", 2_000, is_candidate)?;
        driver.run_ms(SYNC_MS - 10);
        assert!(is_candidate(driver), "the vote is still being saved");
        driver.run_ms(2_000);
        let leadership = driver.leadership()?;
        assert_eq!((leadership.leader, leadership.term), (candidate, term + 1));
        driver.end(slow);
        Ok(())
    }
    play(Scenario { script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_node_that_joins_causes_no_election() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [leader, ..] = begin(driver)?;
        let (leadership, node) = (driver.leadership()?, driver.spares()[0]);
        driver.start_to_join(node, leader);
        driver.wait("fourth voter", 30_000, |driver| driver.voters() == Some(4))?;
        driver.require_same_leader(leadership, "a node joined");
        Ok(())
    }
    play(Scenario { script, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_disputing_leader_hands_over_if_it_has_purged_what_the_third_voter_needs() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        driver.set_repair_mode(RepairMode::Off);
        let [leader, other, away] = begin(driver)?;
        let lacks_entries_for_the_third = |driver: &ScenarioDriver, node| {
            driver.state(node).and_then(|it| it.purged) > driver.state(away).and_then(|it| it.last)
        };
        let cut = driver.inject(Fault::Partition, &[away]);
        // A node that can write no snapshot keeps its log.
        let no_files =
            driver.inject_disk_fault(other, FaultKind::PassingError, "no files", |disk| {
                disk.refuses_files = true;
            });
        driver.wait("purge", 20_000, |driver| lacks_entries_for_the_third(driver, leader))?;
        let wrong = driver.apply_wrongly(leader);
        driver.wait("dispute of the two", 5_000, |driver| {
            driver.is_disputed(leader) && driver.is_disputed(other)
        })?;
        driver.end(no_files);
        assert_eq!(driver.leader(), Some(leader));
        assert!(!lacks_entries_for_the_third(driver, other));

        driver.end(cut);
        let is_settled = driver.run_until(5_000, |cluster| !cluster.damage(leader).is_empty());
        driver.require(is_settled, Rule::DamageContained, || "the dispute goes on".to_owned());
        driver.wait_for_writes(5)?;
        // A start loads the store from the disk again.
        driver.kill_process(leader);
        driver.restart(leader);
        driver.wait_for_agreement()?;
        driver.end(wrong);
        Ok(())
    }
    play(Scenario { script, ..SHORT_LOGS });
}

/// Three nodes that soon purge their logs.
const SHORT_LOGS: Scenario = Scenario {
    spec: |_rng| ClusterSpec { log_bytes_min: 8 * 1024, ..ClusterSpec::default() },
    workload: |_rng| Workload { value_bytes: 200, ..Workload::default() },
    ..PLAIN
};

/// Cuts `lagging` off until it needs a snapshot from `leader`. Then the store of `wrong` goes wrong,
/// and that node is cut off before it is compared. Returns the partitions of these two.
fn isolate_both_followers(
    driver: &mut ScenarioDriver,
    [leader, lagging, wrong]: [u32; 3],
) -> Result<[FaultId; 2], WaitTimeout> {
    let lagging_cut = driver.inject(Fault::Partition, &[lagging]);
    driver.wait("purge", 20_000, |driver| {
        driver.state(leader).and_then(|it| it.purged) > driver.state(lagging).and_then(|it| it.last)
    })?;
    let _ends_with_the_run = driver.apply_wrongly(wrong);
    driver.wait("entry that goes wrong", 5_000, |driver| !driver.has_pending_store_fault())?;
    Ok([lagging_cut, driver.inject(Fault::Partition, &[wrong])])
}

#[test]
#[ignore = "second tier"]
fn a_voter_that_has_copied_a_state_from_before_a_divergence_breaks_the_tie() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let nodes @ [_leader, _copy, wrong] = begin(driver)?;
        let [copy_cut, wrong_cut] = isolate_both_followers(driver, nodes)?;
        driver.end(copy_cut);
        driver.wait_for_writes(5)?;
        // A restart cannot put this store right, so the node needs the others' verdict and snapshot.
        driver.damage_file(wrong, DiskDamage::UnreadableSector, "snapshot-").expect("a snapshot");
        driver.end(wrong_cut);
        driver.wait("verdict on the wrong store", 5_000, |driver| {
            driver.damage(wrong).iter().any(|damage| damage.affects_store())
        })?;
        driver.wait("repair", 20_000, |driver| {
            driver.state(wrong).is_some() && driver.damage(wrong).is_empty()
        })?;
        driver.heal();
        driver.wait_for_writes(5)
    }
    // With some seeds, a checkpoint that every round compares happens to lie before the divergence.
    for seed in 1..=3 {
        play_seed(Scenario { script, ..SHORT_LOGS }, seed);
    }
}

/// Brings about a dispute that no hash can decide: one voter has copied the leader's state from after
/// the divergence, and the wrong one has a damaged snapshot. That one is the node with the highest
/// number, which the operator restarts last. Returns the leader, the copy and the wrong node.
fn begin_undecidable_dispute(driver: &mut ScenarioDriver) -> Result<[u32; 3], WaitTimeout> {
    let wrong = 2;
    if begin(driver)?[0] == wrong {
        let transfer = driver.send(AdminOp::Transfer { through: wrong, to: Some(0) });
        driver.wait_for_admin_op(transfer)?;
    }
    let leader = driver.wait_for_leader()?;
    let nodes = [leader, 1 - leader, wrong];
    let [copy_cut, wrong_cut] = isolate_both_followers(driver, nodes)?;
    let snapshot = driver.send(AdminOp::TakeSnapshot { node: leader });
    driver.wait_for_admin_op(snapshot)?;
    driver.end(copy_cut);
    driver.wait_for_writes(5)?;
    driver.end(wrong_cut);
    driver.wait("dispute of all", 10_000, |it| it.nodes().all(|node| it.is_disputed(node)))?;
    driver.damage_file(wrong, DiskDamage::UnreadableSector, "snapshot-").expect("a snapshot");
    Ok(nodes)
}

#[test]
#[ignore = "second tier"]
fn a_dispute_goes_on_when_the_voter_that_differs_has_lost_its_store() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [leader, copy, wrong] = begin_undecidable_dispute(driver)?;
        driver.kill_and_restart(wrong);
        driver.run_ms(10_000);
        assert!(driver.is_disputed(leader) && driver.is_disputed(copy), "it may have been right");
        assert!(driver.state(wrong).is_none(), "a disputed state is not passed on");
        end_dispute(driver);
        driver.wait_for_writes(5)
    }
    play(Scenario { script, ..SHORT_LOGS });
}

#[test]
#[ignore = "second tier"]
fn the_advice_ends_a_dispute_in_which_a_restart_costs_the_last_voter_its_store() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [.., wrong] = begin_undecidable_dispute(driver)?;
        end_dispute(driver);
        driver.wait("start of the last voter", 20_000, |driver| driver.state(wrong).is_some())?;
        driver.wait_for_writes(5)
    }
    play(Scenario { script, ..SHORT_LOGS });
}

#[test]
#[ignore = "second tier"]
fn a_follower_that_lags_behind_rejects_an_administrator_who_has_just_lost_the_role() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [_leader, lagging, _other] = begin(driver)?;
        let delay = driver.inject_by(Fault::Delay, &[lagging], 60..=60);
        driver.run_ms(5_000);
        driver.end(delay);
        Ok(())
    }
    let workload = |_rng: &mut _| Workload {
        has_auth: true,
        revoked_right: RevokedRight::RootRole,
        ..Workload::default()
    };
    play(Scenario { spec: |_rng| ClusterSpec::default(), script, workload, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_space_limit_holds_on_a_lagging_follower_and_after_restarts() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        for _round in 0..3 {
            let [leader, lagging, _other] = begin(driver)?;
            let delay = driver.inject_by(Fault::Delay, &[lagging], 60..=60);
            driver.run_ms(3_000);
            driver.kill(leader);
            driver.run_ms(1_000);
            driver.restart(leader);
            driver.end(delay);
        }
        Ok(())
    }
    let workload = |_rng: &mut _| Workload {
        has_auth: true,
        revoked_right: RevokedRight::Space,
        ..Workload::default()
    };
    play(Scenario { spec: |_rng| ClusterSpec::default(), script, workload, ..PLAIN });
}

#[test]
#[ignore = "second tier"]
fn a_fast_follower_waits_for_the_outcome_of_a_transfer_to_a_voter_with_a_slow_disk() {
    fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
        let [leader, through, to] = begin(driver)?;
        let slow: Vec<u32> = driver.nodes().filter(|it| ![leader, through].contains(it)).collect();
        slow.into_iter().for_each(|node| driver.set_sync_time(node, 650..=700));
        driver.record_speed_change("three disks need 700 ms for a sync");
        driver.run_ms(15_000);
        assert_eq!(driver.leader(), Some(leader));
        let transfer = driver.send(AdminOp::Transfer { through, to: Some(to) });
        assert_eq!(driver.wait_for_admin_op(transfer)?, AdminOutcome::Transferred(Some(to)));
        Ok(())
    }
    let spec = |_rng: &mut _| ClusterSpec {
        nodes: 5,
        slowest: SlowestTimes { round_trip_ms: 0, sync_ms: 700 },
        ..ClusterSpec::default()
    };
    play(Scenario { spec, script, ..PLAIN });
}
