//! Faults while all clients use the etcd API: watches resume and request progress, the time to live
//! of ended leases is requested, and revisions are compacted.

use mainstay_world::Rng;

use super::{Scenario, frequent_snapshots, three_nodes};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
    workload::{AdminOp, ClientApi, Workload},
};

pub(super) const STEADY: Scenario = Scenario {
    name: "etcd-steady",
    summary: "no faults; watches, leases and compactions over the etcd protocol",
    spec: three_nodes,
    workload: default_workload,
    script: steady,
};

pub(super) const CRASHES: Scenario = Scenario {
    name: "etcd-crashes",
    summary: "nodes lose power during writes, snapshots and compactions",
    spec: frequent_snapshots,
    workload: busy,
    script: crashes,
};

pub(super) const ALONE: Scenario = Scenario {
    name: "etcd-alone",
    summary: "a cluster of one node loses power repeatedly",
    spec: one_node,
    workload: default_workload,
    script: single_node,
};

pub(super) const PARTITIONS: Scenario = Scenario {
    name: "etcd-partitions",
    summary: "nodes are partitioned while clients reach all of them and resume their watches on other nodes",
    spec: three_nodes,
    workload: default_workload,
    script: partitions,
};

pub(super) const PAUSES: Scenario = Scenario {
    name: "etcd-pauses",
    summary: "the leader's process is paused until another node leads, then continues to serve its clients",
    spec: three_nodes,
    workload: eager,
    script: pauses,
};

pub(super) const TRANSFERS: Scenario = Scenario {
    name: "etcd-transfers",
    summary: "leadership is transferred and lost while clients renew leases and read",
    spec: three_nodes,
    workload: eager,
    script: transfers,
};

pub(super) const YOUNG_LEADERS: Scenario = Scenario {
    name: "etcd-young-leaders",
    summary: "leaders fail before the others know the commit index, while clients read",
    spec: three_nodes,
    workload: many_workers,
    script: young_leaders,
};

pub(super) const SLOW_DISKS: Scenario = Scenario {
    name: "etcd-slow-disks",
    summary: "disks are slow, hang and fail while watches are open",
    spec: three_nodes,
    workload: default_workload,
    script: slow_disks,
};

pub(super) const SNAPSHOTS: Scenario = Scenario {
    name: "etcd-snapshots",
    summary: "a node is absent until it needs a snapshot, and again right after it has received one",
    spec: frequent_snapshots,
    workload: busy,
    script: snapshots,
};

pub(super) const SLOW_WATCHERS: Scenario = Scenario {
    name: "etcd-slow-watchers",
    summary: "watchers stop reading for longer than a node queues changes for them",
    spec: three_nodes,
    workload: flood,
    script: slow_watchers,
};

/// The default workload over the etcd API.
fn default_workload(_rng: &mut Rng) -> Workload {
    Workload {
        protocol: ClientApi::Etcd,
        watchers: 2,
        compactors: 1,
        past_readers: 1,
        ..Workload::default()
    }
}

fn busy(rng: &mut Rng) -> Workload {
    Workload { think_ms: 5..=30, value_len: 400, ..default_workload(rng) }
}

fn eager(rng: &mut Rng) -> Workload {
    Workload { think_ms: 2..=20, ..default_workload(rng) }
}

/// Enough workers that some client reads the most recent write at the moment when a leader is lost.
fn many_workers(rng: &mut Rng) -> Workload {
    Workload { workers: 12, think_ms: 2..=8, ..default_workload(rng) }
}

fn flood(rng: &mut Rng) -> Workload {
    Workload {
        workers: 12,
        keys: 24,
        think_ms: 1..=2,
        value_len: 100,
        holders: 0,
        compactors: 0,
        read_pause_ms: 4_000..=6_000,
        ..default_workload(rng)
    }
}

fn one_node(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { nodes: 1, log_bytes_min: 16 * 1024, ..ClusterSpec::default() }
}

fn steady(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(8_000);
    driver.wait_for_writes(10)
}

fn slow_watchers(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(10_000);
    driver.wait_for_writes(10)
}

fn crashes(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        let leader = driver.begin()?;
        let node = if driver.rng().percent(60) { leader } else { driver.other_node(leader) };
        let ms = driver.rng().between(200..=1_500);
        driver.run_ms(ms);
        if driver.rng().percent(70) {
            driver.cut_power(node)
        } else {
            driver.kill_process(node)
        }
        let ms = driver.rng().between(50..=1_500);
        driver.run_ms(ms);
        driver.restart(node);
        driver.wait_for_writes(10)?;
    }
    driver.cut_all_power();
    driver.run_ms(50);
    for node in driver.nodes() {
        driver.restart(node);
    }
    driver.wait_for_writes(10)
}

fn single_node(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..5 {
        let node = driver.begin()?;
        let ms = driver.rng().between(300..=1_500);
        driver.run_ms(ms);
        driver.cut_power(node);
        driver.run_ms(100);
        driver.restart(node);
        driver.wait_for_writes(10)?;
    }
    Ok(())
}

fn partitions(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        let leader = driver.begin()?;
        let node = if driver.rng().percent(50) { leader } else { driver.other_node(leader) };
        let cut = driver.partition(&[node]);
        let ms = driver.rng().between(300..=2_500);
        driver.run_ms(ms);
        driver.wait_for_writes(5)?;
        driver.end(cut);
        driver.run_ms(800);
    }
    Ok(())
}

fn pauses(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..4 {
        let leader = driver.begin()?;
        let pause = driver.pause(leader);
        let ms = driver.rng().between(300..=2_500);
        driver.run_ms(ms);
        driver.end(pause);
        driver.run_ms(700);
    }
    driver.wait_for_writes(10)
}

fn transfers(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..5 {
        let leader = driver.begin()?;
        let to = driver.other_node(leader);
        let through = driver.random_node();
        let op = driver.send(AdminOp::Transfer { through, to: Some(to) });
        let _outcome = driver.wait_for_admin_op(op)?;
        let ms = driver.rng().between(300..=1_200);
        driver.run_ms(ms);
        let leader = driver.wait_for_leader()?;
        // The first entry of the next leader commits slowly, while clients continue to read.
        lose_while_others_are_slow(driver, leader)?;
    }
    driver.wait_for_writes(10)
}

fn young_leaders(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..5 {
        let leader = driver.begin()?;
        // With slow links, the leader acknowledges a write to its client some time before the
        // followers learn that the entry is committed.
        let far = driver.slow_links(&[leader], 15);
        let ms = driver.rng().between(300..=1_200);
        driver.run_ms(ms);
        // Entries in transit are still committed and acknowledged, but the followers do not learn
        // that.
        let mute = driver.drop_outgoing(&[leader]);
        driver.run_ms(35);
        // The next leader does not know either that they are committed until its own first entry is
        // on the slow disks. Clients that wait for a leader send it requests immediately.
        lose_while_others_are_slow(driver, leader)?;
        driver.end(mute);
        driver.end(far);
    }
    driver.wait_for_writes(10)
}

/// Cuts the power of the leader and slows down the disks of the others until writes are
/// acknowledged again.
fn lose_while_others_are_slow(driver: &mut ScenarioDriver, leader: u32) -> Result<(), WaitTimeout> {
    let others: Vec<_> = driver.nodes().filter(|node| *node != leader).collect();
    let slow: Vec<_> = others
        .into_iter()
        .map(|node| {
            driver.inject_disk_fault(node, FaultKind::SlowDisk, "20 to 60 ms", |disk| {
                disk.sync_ms = 20..=60;
            })
        })
        .collect();
    driver.cut_power(leader);
    driver.wait_for_writes(5)?;
    slow.into_iter().for_each(|fault| driver.end(fault));
    driver.restart(leader);
    Ok(())
}

fn slow_disks(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..3 {
        let leader = driver.begin()?;
        let node = if driver.rng().percent(60) { leader } else { driver.other_node(leader) };
        let slow = driver.inject_disk_fault(node, FaultKind::SlowDisk, "20 to 150 ms", |disk| {
            disk.sync_ms = 20..=150;
        });
        driver.run_ms(1_500);
        driver.end(slow);
        let node = driver.wait_for_leader()?;
        let stall =
            driver.inject_disk_fault(node, FaultKind::DiskStall, "", |disk| disk.stalled = true);
        driver.run_ms(2_000);
        driver.end(stall);
        driver.wait_for_writes(10)?;
    }
    Ok(())
}

fn snapshots(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..2 {
        let leader = driver.begin()?;
        let follower = driver.other_node(leader);
        for _again in 0..2 {
            let cut = driver.partition(&[follower]);
            driver.run_ms(3_000);
            driver.end(cut);
            let ms = driver.rng().between(50..=1_000);
            driver.run_ms(ms);
        }
        if driver.rng().percent(50) {
            driver.cut_power(follower);
            driver.run_ms(100);
            driver.restart(follower);
        }
        driver.run_ms(1_500);
    }
    driver.wait_for_writes(10)
}
