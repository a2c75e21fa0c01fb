//! Changes of the leader while all clients use the etcd API. The other scenarios with that API are
//! files.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, three_nodes};
use crate::{
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, Api, Workload},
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

/// The default workload over the etcd API.
fn default_workload(_rng: &mut Rng) -> Workload {
    Workload {
        api: Api::Etcd,
        watchers: 2,
        compactors: 1,
        history_readers: 1,
        ..Workload::default()
    }
}

fn eager(rng: &mut Rng) -> Workload {
    Workload { pause_ms: 2..=20, ..default_workload(rng) }
}

/// Enough workers that some client reads the most recent write at the moment when a leader is lost.
fn many_workers(rng: &mut Rng) -> Workload {
    Workload { writers: 12, pause_ms: 2..=8, ..default_workload(rng) }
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
        let far = driver.inject_by(Fault::Delay, &[leader], 15..=15);
        let ms = driver.rng().between(300..=1_200);
        driver.run_ms(ms);
        // Entries in transit are still committed and acknowledged, but the followers do not learn
        // that.
        let mute = driver.inject(Fault::DropOutgoing, &[leader]);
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
    let slow = driver.inject_by(Fault::SlowDisk, &others, 20..=60);
    driver.cut_power(leader);
    driver.wait_for_writes(5)?;
    driver.end(slow);
    driver.restart(leader);
    Ok(())
}
