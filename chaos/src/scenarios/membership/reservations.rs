//! Members are added before they run, claim their ids and are removed through the etcd API, between
//! the other changes of members and during faults.

use super::{
    change, come_and_go::require_stays_removed, other_running_node, restart_ended_nodes,
    send_and_check, settle, voters, wait_for_vote,
};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    scenarios::{Scenario, default_workload, disturbances::inject_random_fault},
    simulated::addresses::peer_address,
    workload::{AdminOp, EtcdMemberCall},
};

pub(in crate::scenarios) const RESERVED_MEMBERS: Scenario = Scenario {
    name: "reserved-members",
    summary: "members are added before they run, crash while they claim their ids, and are wiped",
    spec: |_rng| ClusterSpec { spares: 3, ..ClusterSpec::default() },
    workload: default_workload,
    script,
};

/// The number of members that are added.
const ROUNDS: u64 = 3;

/// How often an installer repeats a call, and the pause in between.
const ATTEMPTS_MAX: u64 = 120;
const PAUSE_MS: u64 = 500;

/// The time limit for a claim to be granted or refused.
const CLAIM_WITHIN_MS: u64 = 30_000;

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    for _round in 0..ROUNDS {
        if driver.rng().percent(50) {
            change(driver)?;
        }
        let Some(&node) = driver.spares().first() else { break };
        // A voter that has lost its disk keeps its address until it is replaced or removed.
        if let Some(former) = started_member_at(driver, node) {
            remove(driver, node, former)?;
        }
        let is_learner = driver.rng().percent(50);
        let added = |driver: &ScenarioDriver| reserved_id(driver, node).is_some();
        repeat(driver, node, EtcdMemberCall::Add { node, is_learner }, added)?;
        let Some(id) = reserved_id(driver, node) else { continue };
        claim(driver, node, id)?;
        if is_learner {
            driver.run_ms(2_000);
            driver.require(!voters(driver).contains(&id), Rule::ChangeTruth, || {
                format!("node {node} was added as a learner, and has a vote without a request")
            });
            let promoted = |driver: &ScenarioDriver| voters(driver).contains(&id);
            repeat(driver, node, EtcdMemberCall::Promote(id), promoted)?;
        }
        wait_for_vote(driver, node)?;
        let is_wiped = driver.rng().percent(60) && wipe(driver, node, id);
        remove(driver, node, id)?;
        if !is_wiped {
            require_stays_removed(driver, node, id)?;
        }
    }
    settle(driver)
}

/// The committed reservation for the address of `node`.
fn reserved_id(driver: &ScenarioDriver, node: u32) -> Option<u64> {
    let committed = driver.configurations().first()?.members();
    let members = driver.members()?;
    let reserved = members
        .iter()
        .find(|(_id, record)| record.is_unclaimed() && record.peer_address == peer_address(node));
    reserved.map(|(id, _record)| *id).filter(|id| committed.contains(id))
}

/// The member that has run at the address of `node`.
fn started_member_at(driver: &ScenarioDriver, node: u32) -> Option<u64> {
    let members = driver.members()?;
    let started = members
        .iter()
        .find(|(_id, record)| !record.is_unclaimed() && record.peer_address == peer_address(node));
    started.map(|(id, _record)| *id)
}

/// Removes the member `id`, whose host is `node`.
fn remove(driver: &mut ScenarioDriver, node: u32, id: u64) -> Result<(), WaitTimeout> {
    let removed = |driver: &ScenarioDriver| {
        driver.configurations().first().is_some_and(|now| !now.members().contains(&id))
    };
    repeat(driver, node, EtcdMemberCall::Remove(id), removed)
}

/// Repeats a call about `node` through other nodes until its effect `is_done`.
fn repeat(
    driver: &mut ScenarioDriver,
    node: u32,
    call: EtcdMemberCall,
    is_done: impl Fn(&ScenarioDriver) -> bool,
) -> Result<(), WaitTimeout> {
    for _attempt in 0..ATTEMPTS_MAX {
        let through = other_running_node(driver, node);
        send_and_check(driver, AdminOp::EtcdMembers { through, call })?;
        driver.run_ms(PAUSE_MS);
        if is_done(driver) {
            return Ok(());
        }
        restart_ended_nodes(driver);
    }
    Err(WaitTimeout { what: "change through the etcd API", ms: ATTEMPTS_MAX * PAUSE_MS })
}

/// Starts `node`, disturbs it or the leader during the claim, and waits until it has the id.
fn claim(driver: &mut ScenarioDriver, node: u32, id: u64) -> Result<(), WaitTimeout> {
    let leader = driver.wait_for_leader()?;
    driver.start_to_claim(node);
    let ms = driver.rng().between(1..=80);
    driver.run_ms(ms);
    let victim = *driver.rng().pick(&[node, leader]);
    let fault = inject_random_fault(driver, victim);
    let ms = driver.rng().between(100..=3_000);
    driver.run_ms(ms);
    if let Some(fault) = fault {
        driver.end(fault);
    }
    driver.restart(victim);
    driver
        .wait("claim of a reserved id", CLAIM_WITHIN_MS, |driver| driver.identity(node) == Some(id))
}

/// Starts `node` again with an empty disk, requires that its claim is refused, and retires it.
/// Returns `false` if the cluster cannot spare the disk.
fn wipe(driver: &mut ScenarioDriver, node: u32, id: u64) -> bool {
    if !driver.destroy_disk(node) {
        return false;
    }
    driver.start_to_claim(node);
    // Until the new process has run, `ended` returns the reason of the previous one.
    driver.run_ms(10);
    driver.run_until(CLAIM_WITHIN_MS, |cluster| {
        cluster.ended(node).is_some() || cluster.identity(node) == Some(id)
    });
    driver.require(driver.identity(node) != Some(id), Rule::IdentityReused, || {
        format!("node {node} lost its disk, and has claimed the id {id:016x} a second time")
    });
    driver.retire(node);
    true
}
