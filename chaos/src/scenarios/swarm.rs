//! Random faults: the size of the cluster, its timings, the load and the faults derive from the
//! seed.
//!
//! Each seed first selects the kinds of faults, so some runs have only partitions and others all
//! kinds. Faults may overlap. A majority of disks always survives. A run that loses no disk may
//! also damage one store and one snapshot, which their nodes have to repair. Some runs have slow
//! links and disks, whose speeds change, and all have periods without a call.

use mainstay_node::Profile;
use mainstay_world::Rng;

use super::{
    Scenario, damaged_files, damaged_start::wait_until_all_run, distances::require_timely_service,
    locks, repair,
};
use crate::{
    cluster::{ClusterSpec, FaultId, SlowestTimes},
    driver::{ScenarioDriver, WAIT_MS_MAX, WaitTimeout},
    simulated::disk::{DiskDamage, FileDamage},
    timeline::FaultKind,
    workload::{ClientApi, Workload},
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

/// The number of faults in a run.
const ROUNDS: u64 = 14;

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
        workers: u32::try_from(rng.between(2..=5)).unwrap_or(2),
        keys: rng.between(2..=8),
        think_ms: *rng.pick(&[10, 40, 80])..=200,
        stale_percent: *rng.pick(&[0, 8, 30]),
        value_len: *rng.pick(&[8, 100, 600]),
        watchers: 1,
        holders: u32::try_from(rng.below(3)).unwrap_or(0),
        ..Workload::default()
    }
}

fn with_locks(rng: &mut Rng) -> Workload {
    Workload { protocol: ClientApi::Both, compactors: 1, ..locks::workload(workload(rng)) }
}

fn over_etcd(rng: &mut Rng) -> Workload {
    Workload { protocol: ClientApi::Etcd, compactors: 1, past_readers: 1, ..workload(rng) }
}

/// The kinds of faults.
const KINDS: &[FaultChoice] = &[
    FaultChoice::Partition,
    FaultChoice::OneWay,
    FaultChoice::Bridge,
    FaultChoice::Links,
    FaultChoice::Hold,
    FaultChoice::Pause,
    FaultChoice::Kill,
    FaultChoice::Power,
    FaultChoice::AllPower,
    FaultChoice::Disk,
    FaultChoice::FailedSync,
    FaultChoice::IoError,
    FaultChoice::Clock,
    FaultChoice::LostDisk,
    FaultChoice::BitFlip,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultChoice {
    Partition,
    OneWay,
    Bridge,
    Links,
    Hold,
    Pause,
    Kill,
    Power,
    AllPower,
    Disk,
    FailedSync,
    IoError,
    Clock,
    LostDisk,
    BitFlip,
    /// Only beside damaged files.
    SmallDisks,
}

/// Selects at least two of `all` kinds of faults for a run.
fn select_kinds(driver: &mut ScenarioDriver, all: &[FaultChoice]) -> Vec<FaultChoice> {
    let mut kinds = all.to_vec();
    driver.rng().shuffle(&mut kinds);
    let known = driver.rng().between(2..=all.len() as u64);
    kinds.truncate(usize::try_from(known).unwrap_or(all.len()));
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

/// Injects a fault, lets it act, and ends some of those that last.
fn run_round(
    driver: &mut ScenarioDriver,
    kinds: &[FaultChoice],
    open: &mut Vec<FaultId>,
    down: &mut Vec<u32>,
) {
    if driver.pace_rng.percent(10) {
        draw_speeds(driver);
    }
    let rest = driver.pace_rng.percent(15).then(|| driver.rest_clients());
    let kind = *driver.rng().pick(kinds);
    inject(driver, kind, open, down);
    let ms_max = 1_500 + 2 * driver.spec().slowest.write_ms();
    let ms = driver.rng().between(50..=ms_max);
    driver.run_ms(ms);
    rest.into_iter().for_each(|rest| driver.end(rest));
    while driver.rng().percent(60) && !(open.is_empty() && down.is_empty()) {
        if let Some(fault) = open.pop() {
            driver.end(fault);
        } else if let Some(node) = down.pop() {
            driver.restart(node);
        }
    }
}

fn with_damaged_files(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let mut kinds = KINDS.to_vec();
    kinds.retain(|kind| ![FaultChoice::LostDisk, FaultChoice::BitFlip].contains(kind));
    kinds.push(FaultChoice::SmallDisks);
    let kinds = select_kinds(driver, &kinds);
    begin(driver)?;
    // A node needs the cluster's secret to replace itself.
    driver.run_ms(2_500);
    let (mut open, mut down) = (Vec::new(), Vec::new());
    let older: Vec<_> = driver.nodes().map(|node| driver.snapshot_disk(node)).collect();
    let mut strikes_from = Some(driver.rng().below(ROUNDS / 2));
    for round in 0..ROUNDS {
        let node = victim(driver);
        let is_sound = driver.state(node).is_some() && !driver.has_fault(node);
        if strikes_from.take_if(|from| *from <= round && is_sound).is_some() {
            open.push(driver.partition(&[node]));
            driver.run_ms(damaged_files::END_RECORDED_MS);
            if driver.rng().percent(50) {
                driver.kill_process(node);
                down.push(node);
            }
            let damage = *driver.rng().pick(&FileDamage::ALL[..5]);
            damaged_files::strike(driver, node, damage, &older[node as usize]);
        }
        run_round(driver, &kinds, &mut open, &mut down);
    }
    driver.heal();
    wait_until_all_run(driver)?;
    repair::wait_for_right_stores(driver)
}

/// A store that has gone wrong may give a wrong response until that is noticed, which the checker of
/// locks could not tell from a fault.
fn without_wrong_stores(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let kinds = select_kinds(driver, KINDS);
    begin(driver)?;
    let (mut open, mut down) = (Vec::new(), Vec::new());
    (0..ROUNDS).for_each(|_round| run_round(driver, &kinds, &mut open, &mut down));
    driver.heal();
    locks::require_holds(driver, "after the last fault");
    Ok(())
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let kinds = select_kinds(driver, KINDS);
    begin(driver)?;
    let (mut open, mut down) = (Vec::new(), Vec::new());
    // A repair needs all other voters of three, and in a young cluster all of five.
    let may_damage =
        !kinds.contains(&FaultChoice::LostDisk) && !kinds.contains(&FaultChoice::BitFlip);
    let damage_rounds = may_damage.then(|| [(); 2].map(|()| driver.rng().below(ROUNDS)));
    for round in 0..ROUNDS {
        if let Some([of_store, of_snapshot]) = damage_rounds {
            let node = victim(driver);
            if round == of_store {
                let _ends_with_the_run = repair::strike(driver, node);
            } else if round == of_snapshot {
                let damage = *driver.rng().pick(&DiskDamage::ALL);
                driver.damage_file(node, damage, "snapshot-");
            }
        }
        run_round(driver, &kinds, &mut open, &mut down);
    }
    if may_damage {
        driver.heal();
        driver.wait("entry that goes wrong", WAIT_MS_MAX, |it| !it.has_pending_store_fault())?;
        end_dispute(driver);
        driver.run_ms(1_000);
        repair::wait_for_right_stores(driver)?;
    }
    Ok(())
}

/// Follows the runbook if a dispute outlasts the faults, as it does when the voter that could decide
/// needs a snapshot (ADR 29): restarts one disputing voter after the other.
fn end_dispute(driver: &mut ScenarioDriver) {
    let before = driver.acknowledged();
    // Writes alone do not show that it is over: they go on for the first second of a dispute.
    let is_over = |driver: &ScenarioDriver| {
        driver.acknowledged() > before + 5
            && !driver.nodes().any(|node| driver.record().lock().is_store_wrong(node))
    };
    let disputing = |driver: &ScenarioDriver| -> Vec<u32> {
        driver.nodes().filter(|node| driver.is_disputed(*node)).collect()
    };
    // What takes longer is no dispute, and the end of the run waits for it.
    let _timeout =
        driver.wait("dispute", DISPUTE_MS_MAX, |it| is_over(it) || !disputing(it).is_empty());
    let Some(first) = disputing(driver).first().copied() else { return };
    let _ends_below = driver.record_dispute(first);
    let mut restarted = Vec::new();
    while driver.wait("end of the dispute", DISPUTE_MS_MAX, is_over).is_err() {
        let Some(node) = disputing(driver).into_iter().find(|it| !restarted.contains(it)) else {
            break;
        };
        driver.kill_process(node);
        driver.restart(node);
        restarted.push(node);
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

fn inject(
    driver: &mut ScenarioDriver,
    kind: FaultChoice,
    open: &mut Vec<FaultId>,
    down: &mut Vec<u32>,
) {
    let node = victim(driver);
    match kind {
        FaultChoice::Partition => open.push(driver.partition(&[node])),
        FaultChoice::OneWay if driver.rng().percent(50) => open.push(driver.drop_outgoing(&[node])),
        FaultChoice::OneWay => open.push(driver.drop_incoming(&[node])),
        FaultChoice::Bridge => open.push(driver.partition_with_bridge(node)),
        FaultChoice::Links => {
            let fault = match driver.rng().below(3) {
                0 => driver.slow_links(&[node], 40),
                1 => driver.jittery_links(&[node], 150),
                _ => driver.lossy_links(&[node], 30),
            };
            open.push(fault);
        }
        FaultChoice::Hold => open.push(driver.hold(&[node])),
        FaultChoice::Pause if driver.is_up(node) => open.push(driver.pause(node)),
        FaultChoice::Pause => {}
        FaultChoice::Kill => {
            driver.kill_process(node);
            down.push(node);
        }
        FaultChoice::Power => {
            driver.cut_power(node);
            down.push(node);
        }
        FaultChoice::AllPower => {
            driver.cut_all_power();
            driver.run_ms(50);
            for node in driver.nodes() {
                driver.restart(node);
            }
        }
        FaultChoice::Disk => open.push(match driver.rng().below(3) {
            0 => {
                driver.inject_disk_fault(node, FaultKind::DiskStall, "", |disk| disk.stalled = true)
            }
            1 => driver.inject_disk_fault(node, FaultKind::SlowDisk, "10 to 80 ms", |disk| {
                disk.sync_ms = 10..=80;
            }),
            _ => driver
                .inject_disk_fault(node, FaultKind::DiskFull, "", |disk| disk.capacity_bytes = 0),
        }),
        FaultChoice::SmallDisks => {
            for other in driver.nodes() {
                if other == node || driver.rng().percent(50) {
                    let free_bytes = driver.rng().below(SMALL_DISK_FREE_BYTES_MAX);
                    open.push(driver.shrink_disk(other, free_bytes));
                }
            }
        }
        FaultChoice::FailedSync => {
            let fault =
                driver.inject_disk_fault(node, FaultKind::FailedSync, "the next sync", |disk| {
                    disk.failing_syncs = 1;
                });
            driver.run_ms(200);
            driver.kill_process(node);
            driver.end(fault);
            driver.restart(node);
            let ms = driver.rng().between(1..=300);
            driver.run_ms(ms);
            driver.cut_power(node);
            down.push(node);
        }
        FaultChoice::IoError => fail_calls(driver, node),
        FaultChoice::Clock => {
            let ms = i64::try_from(driver.rng().below(20_000)).unwrap_or(0) - 10_000;
            driver.jump_clock(node, ms);
            let per_mille = driver.rng().between(900..=1_100);
            open.push(driver.set_clock_rate(node, per_mille));
        }
        FaultChoice::LostDisk => {
            if driver.destroy_disk(node) {
                down.push(node);
            }
        }
        FaultChoice::BitFlip => {
            if driver.flip_bit(node) {
                driver.kill_process(node);
                down.push(node);
            }
        }
    }
}

/// Makes a write fail while the node is running, or a read while it starts. Afterwards the node is
/// restarted, as by a supervisor.
fn fail_calls(driver: &mut ScenarioDriver, node: u32) {
    let writes = driver.rng().percent(50);
    let (detail, ms) = if writes { ("the next write", 300) } else { ("the next read", 100) };
    let fault = driver.inject_disk_fault(node, FaultKind::IoError, detail, |disk| {
        (disk.failing_writes, disk.failing_reads) = (u32::from(writes), u32::from(!writes));
    });
    if !writes {
        driver.kill_process(node);
        driver.restart(node);
    }
    driver.run_ms(ms);
    driver.kill_process(node);
    driver.end(fault);
    driver.restart(node);
}
