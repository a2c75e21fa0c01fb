//! Random faults: the size of the cluster, its timings, the load and the faults derive from the
//! seed.
//!
//! Each seed first selects the kinds of faults, so some runs have only partitions and others all
//! kinds, and plays them as a scenario file would. Faults may overlap. A majority of disks always
//! survives. A run that loses no disk may also damage one store and one snapshot, also at the
//! same time, which their nodes have to repair. Some runs have slow links and disks, whose speeds change,
//! and all have periods without a call.

use std::path::Path;

use mainstay_node::Profile;
use mainstay_tools::scenario::{Fault, RandomFaults, ScenarioFile};
use mainstay_world::Rng;

use super::{
    Scenario, damaged_files, damaged_start::wait_until_all_run, distances::require_timely_service,
    locks, repair, steps::Steps,
};
use crate::{
    cluster::{ClusterSpec, SlowestTimes},
    driver::{ScenarioDriver, WAIT_MS_MAX, WaitTimeout},
    simulated::disk::{DiskDamage, FileDamage},
    workload::{Api, Workload},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "swarm",
    summary: "random faults, determined by the seed",
    spec,
    workload,
    script,
};

pub(super) const OVER_ETCD: Scenario = Scenario {
    name: "etcd-swarm",
    summary: "the faults of `swarm`, with clients that use the etcd protocol",
    spec,
    workload: over_etcd,
    script,
};

pub(super) const WITH_DAMAGED_FILES: Scenario = Scenario {
    name: "file-swarm",
    summary: "the faults of `swarm`, while whole files of one node are deleted, cut short or put back",
    spec,
    workload: with_locks,
    script: with_damaged_files,
};

pub(super) const WITH_LOCKS: Scenario = Scenario {
    name: "lock-swarm",
    summary: "the faults of `swarm`, while clients take locks in every way and some are taken from them",
    spec,
    workload: with_locks,
    script: without_wrong_stores,
};

/// The number of random faults in a run, and the least number of its rounds.
const ROUNDS: u32 = 14;

/// The steps of a run that has this kind of fault, beside its random faults.
const SEQUENCES: [(Fault, &str); 4] = [
    (Fault::PowerLoss, "{ after = '0s..5s', fault = 'power-loss', on = 'all', for = '50ms' }"),
    (
        Fault::Delay,
        "{ after = '0s..3s', fault = 'delay', on = 'leader', by = '0s..150ms', for = '2s' }",
    ),
    (
        Fault::FailedSync,
        "{ after = '0s..3s', fault = 'failed-sync', on = 'leader', for = '200ms' },
         { after = '1ms..300ms', fault = 'power-loss', on = 'same', for = '50ms..1s' }",
    ),
    (
        Fault::BitFlip,
        "{ after = '0s..3s', fault = 'bit-flip', on = 'random' },
         { fault = 'kill', on = 'same', for = '50ms..1s' }",
    ),
];

/// What is left of a small disk, at most: a few times the reserve of a simulated node.
const SMALL_DISK_FREE_BYTES_MAX: u64 = 384 * 1024;

/// For how long an operator waits for a dispute to end by itself.
const DISPUTE_MS_MAX: u64 = 5_000;

fn spec(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec {
        nodes: if rng.percent(70) { 3 } else { 5 },
        profile: if rng.percent(80) { Profile::Lan } else { Profile::Wan },
        link_ms_min: rng.below(3),
        link_ms_max: rng.between(3..=15),
        log_bytes_min: *rng.pick(&[8 * 1024, 32 * 1024, 64 * 1024 * 1024]),
        clock_error_per_mille: 110,
        may_draw_speeds: true,
        ..ClusterSpec::default()
    }
}

fn workload(rng: &mut Rng) -> Workload {
    Workload {
        writers: u32::try_from(rng.between(2..=5)).unwrap_or(2),
        keys: rng.between(2..=8),
        pause_ms: *rng.pick(&[10, 40, 80])..=200,
        stale_percent: *rng.pick(&[0, 8, 30]),
        value_bytes: *rng.pick(&[8, 100, 600]),
        watchers: 1,
        leases: u32::try_from(rng.below(3)).unwrap_or(0),
        ..Workload::default()
    }
}

fn with_locks(rng: &mut Rng) -> Workload {
    Workload { api: Api::Both, compactors: 1, ..locks::workload(workload(rng)) }
}

fn over_etcd(rng: &mut Rng) -> Workload {
    Workload { api: Api::Etcd, compactors: 1, history_readers: 1, ..workload(rng) }
}

/// Selects at least two kinds of faults for a run. Its nodes have no object store.
fn select_kinds(driver: &mut ScenarioDriver, except: &[Fault]) -> Vec<Fault> {
    let mut kinds: Vec<_> = Fault::NAMES.iter().map(|(_name, fault)| *fault).collect();
    kinds.retain(|fault| *fault != Fault::StoreOutage && !except.contains(fault));
    driver.rng().shuffle(&mut kinds);
    kinds.truncate(2 + driver.rng().index(kinds.len() - 1));
    if driver.rng().percent(30) {
        driver.delay_tasks(50);
    }
    kinds
}

fn draw_speeds(driver: &mut ScenarioDriver) {
    let places: Vec<_> = driver.nodes().map(|node| vec![node]).collect();
    driver.draw_speeds(&places);
}

/// Waits for the cluster. With slow links or disks it must serve in time: at the speeds at which it
/// was founded or at others, and perhaps without one of its nodes.
fn begin(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    draw_speeds(driver);
    driver.begin()?;
    if driver.spec().slowest == SlowestTimes::default() {
        return Ok(());
    }
    // Until the cluster has agreed on its secret and its format.
    let ms = 2_500 + driver.spec().slowest.failover_ms() / 2;
    driver.run_ms(ms);
    if driver.rng().percent(40) {
        draw_speeds(driver);
    }
    let down = driver.rng().percent(40).then(|| victim(driver));
    down.into_iter().for_each(|node| driver.kill_process(node));
    require_timely_service(driver)?;
    down.into_iter().for_each(|node| driver.restart(node));
    Ok(())
}

/// Plays faults of these kinds. Meanwhile, each round may change the speeds or let the clients rest,
/// and calls `beside` with its number for what no step can do.
fn play(
    driver: &mut ScenarioDriver,
    kinds: Vec<Fault>,
    mut beside: impl FnMut(&mut ScenarioDriver, u32),
) {
    let mut steps: Vec<_> =
        SEQUENCES.iter().filter(|it| kinds.contains(&it.0)).map(|it| it.1).collect();
    driver.rng().shuffle(&mut steps);
    let steps = [&steps[..], &["{ for = '0s' }"]].concat().join(",");
    let text = format!("topology.nodes = {}\nstep = [{steps}]", driver.spec().nodes);
    let mut file = ScenarioFile::parse(&text, Path::new("swarm")).expect("the sequences are valid");
    let round_ms = 50..=1_500 + 2 * driver.spec().slowest.write_ms();
    let for_ms = 50..=round_ms.end() * driver.rng().between(1..=3);
    file.random =
        Some(RandomFaults { line: 0, kinds, count: ROUNDS, every_ms: round_ms.clone(), for_ms });
    let mut steps = Steps::begin(&file, driver);
    steps.needs_effects = false;
    for round in 0.. {
        if driver.pace_rng.percent(10) {
            draw_speeds(driver);
        }
        let rest = driver.pace_rng.percent(15).then(|| driver.rest_clients());
        beside(driver, round);
        let is_left = (0..driver.rng().between(round_ms.clone())).all(|_ms| {
            driver.run_ms(1);
            steps.play_due(driver)
        });
        rest.into_iter().for_each(|rest| driver.end(rest));
        if !is_left && round + 1 >= ROUNDS {
            return;
        }
    }
}

fn with_damaged_files(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let kinds = select_kinds(driver, &[Fault::LostDisk, Fault::BitFlip]);
    begin(driver)?;
    // A node needs the cluster's secret to replace itself.
    driver.run_ms(2_500);
    let older: Vec<_> = driver.nodes().map(|node| driver.snapshot_disk(node)).collect();
    let mut strikes_from = Some(driver.rng().below(u64::from(ROUNDS) / 2));
    let (has_small_disks, mut open) = (kinds.contains(&Fault::DiskFull), Vec::new());
    play(driver, kinds, |driver, round| {
        while !open.is_empty() && driver.rng().percent(60) {
            open.pop().into_iter().for_each(|fault| driver.end(fault));
        }
        let node = victim(driver);
        let is_sound = driver.state(node).is_some() && !driver.has_fault(node);
        if strikes_from.take_if(|from| *from <= round.into() && is_sound).is_some() {
            open.push(driver.inject(Fault::Partition, &[node]));
            driver.run_ms(damaged_files::END_RECORDED_MS);
            if driver.rng().percent(50) {
                open.push(driver.inject(Fault::Kill, &[node]));
            }
            let damage = *driver.rng().pick(&FileDamage::ALL[..5]);
            damaged_files::strike(driver, node, damage, &older[node as usize]);
        } else if has_small_disks && driver.rng().percent(12) {
            for other in driver.nodes() {
                if other == node || driver.rng().percent(50) {
                    let free_bytes = driver.rng().below(SMALL_DISK_FREE_BYTES_MAX);
                    open.push(driver.shrink_disk(other, free_bytes));
                }
            }
        }
    });
    driver.heal();
    wait_until_all_run(driver)?;
    repair::wait_for_right_stores(driver)
}

/// A store that has gone wrong may give a wrong response until that is noticed, which the checker of
/// locks could not tell from a fault.
fn without_wrong_stores(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let kinds = select_kinds(driver, &[]);
    begin(driver)?;
    play(driver, kinds, |_driver, _round| {});
    driver.heal();
    locks::require_holds(driver, "after the last fault");
    Ok(())
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let kinds = select_kinds(driver, &[]);
    begin(driver)?;
    // A repair needs all other voters of three, and in a young cluster all of five.
    if kinds.contains(&Fault::LostDisk) || kinds.contains(&Fault::BitFlip) {
        play(driver, kinds, |_driver, _round| {});
        return Ok(());
    }
    let [of_store, of_snapshot] = [(); 2].map(|()| driver.rng().below(ROUNDS.into()));
    play(driver, kinds, |driver, round| {
        if of_store == u64::from(round) {
            let node = victim(driver);
            let _ends_with_the_run = repair::strike(driver, node);
        }
        if of_snapshot == u64::from(round) {
            let (node, damage) = (victim(driver), *driver.rng().pick(&DiskDamage::ALL));
            driver.damage_file(node, damage, "snapshot-");
        }
    });
    driver.heal();
    driver.wait("entry that goes wrong", WAIT_MS_MAX, |it| !it.has_pending_store_fault())?;
    end_dispute(driver);
    driver.run_ms(1_000);
    repair::wait_for_right_stores(driver)
}

fn has_wrong_store(driver: &ScenarioDriver) -> bool {
    driver.nodes().any(|node| driver.record().lock().is_store_wrong(node))
}

/// Follows the runbook if a dispute outlasts the faults, as it does when the voter that could decide
/// needs a snapshot: restarts one disputing voter after the other. If a voter then cannot
/// start, the operator accepts the data of the others, and restarts them once more.
pub fn end_dispute(driver: &mut ScenarioDriver) {
    let before = driver.acknowledged();
    // Writes alone do not show that it is over: they go on for the first second of a dispute.
    let is_over =
        |driver: &ScenarioDriver| driver.acknowledged() > before + 5 && !has_wrong_store(driver);
    let disputing = |driver: &ScenarioDriver| -> Vec<u32> {
        driver.nodes().filter(|node| driver.is_disputed(*node)).collect()
    };
    // What takes longer is no dispute, and the end of the run waits for it.
    let _timeout =
        driver.wait("dispute", DISPUTE_MS_MAX, |it| is_over(it) || !disputing(it).is_empty());
    let Some(first) = disputing(driver).first().copied() else { return };
    let _ends_below = driver.record_dispute(first);
    let restart_in_turn = |driver: &mut ScenarioDriver| {
        let mut restarted = Vec::new();
        while driver.wait("end of the dispute", DISPUTE_MS_MAX, is_over).is_err() {
            let next = disputing(driver).into_iter().find(|it| !restarted.contains(it));
            let Some(node) = next else { break };
            driver.kill_and_restart(node);
            restarted.push(node);
        }
    };
    restart_in_turn(driver);
    if driver.nodes().any(|node| driver.state(node).is_none()) {
        restart_in_turn(driver);
    }
    driver.heal();
}

/// A random node, with a preference for the leader.
fn victim(driver: &mut ScenarioDriver) -> u32 {
    match driver.leader() {
        Some(leader) if driver.rng().percent(60) => leader,
        _ => driver.random_node(),
    }
}
