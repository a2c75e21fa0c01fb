//! Only the leader's disk hangs or is full: another node must lead within a time limit and state
//! the cause, and the old leader must return as a follower.

use mainstay_peer::message::ElectionCause;
use mainstay_tools::scenario::Fault;

use super::{
    Scenario, busy, default_workload, frequent_snapshots, membership::wait_for_vote, three_nodes,
};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, FaultId},
    driver::{ScenarioDriver, WaitTimeout},
    timeline::Role,
};

pub(super) const STALLED: Scenario = Scenario {
    name: "stalled-leader",
    summary: "the leader's disk hangs for 10 s; another node must lead and accept writes",
    spec: three_nodes,
    workload: default_workload,
    script: stalled,
};

pub(super) const STALLED_DURING_JOIN: Scenario = Scenario {
    name: "stall-during-join",
    summary: "the leader's disk hangs just before a new node needs its snapshot; another node must lead",
    spec: |rng| ClusterSpec { spares: 1, ..frequent_snapshots(rng) },
    workload: |_rng| busy(400),
    script: stalled_during_join,
};

pub(super) const FULL: Scenario = Scenario {
    name: "full-leader",
    summary: "only the leader's disk is full; another node must lead, and leases must survive",
    spec: three_nodes,
    workload: |_rng| busy(800),
    script: full,
};

/// The time limit for a leader with a stalled disk to be replaced. The stall budget is at most a
/// second, and a transfer takes some round trips.
const STALL_LIMIT_MS: u64 = 1_500;

/// After it has replaced a leader in trouble, a leader does not hand over again for so long.
const BETWEEN_ROUNDS_MS: u64 = 10_000;

/// Longer than the time to live of any lease, so that leases without a renewal would end.
const AFTER_HAND_OVER_MS: u64 = 8_500;

fn stalled(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for (rest_ms, is_killed) in [(0, false), (BETWEEN_ROUNDS_MS, true)] {
        let (old, stall) = strike_leader(driver, rest_ms + 500, Fault::DiskStall, STALL_LIMIT_MS)?;
        let numbers = driver.require_election_cause(
            old,
            mainstay_client::ElectionCause::Stall,
            Rule::TitleKept,
        )?;
        let times_ms = numbers.get("oldest_sync_ms").zip(numbers.get("budget_ms"));
        let is_overdue = times_ms.is_some_and(|(sync_ms, budget_ms)| sync_ms >= budget_ms);
        driver.require(is_overdue, Rule::TitleKept, || {
            format!("node {old} handed over as its disk hung, and the figures are {numbers:?}")
        });
        if is_killed {
            driver.kill_process(old);
        }
        require_return_as_follower(driver, old, stall)?;
    }
    Ok(())
}

/// The leader applies no entries while it waits for its disk to open the snapshot for the new node.
fn stalled_during_join(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let old = driver.begin()?;
    driver.wait("purge of the leader's log", 10_000, |driver| {
        driver.state(old).is_some_and(|state| state.purged.is_some())
    })?;
    let joining = driver.spares()[0];
    let stall = driver.inject(Fault::DiskStall, &[old]);
    driver.start_to_join(joining, old);
    require_another_leader(driver, old, STALL_LIMIT_MS);
    driver.end(stall);
    wait_for_vote(driver, joining)
}

fn full(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for rest_ms in [0, BETWEEN_ROUNDS_MS] {
        let (old, full) = strike_leader(driver, rest_ms + 3_500, Fault::DiskFull, 2_000)?;
        let next = driver.leadership()?.leader;
        let cause = driver.newest_election(next).map(|election| election.cause);
        driver.require(cause == Some(ElectionCause::DiskFull), Rule::TitleKept, || {
            format!("node {old} handed over for want of room, and the cause is {cause:?}")
        });
        require_return_as_follower(driver, old, full)?;
    }
    Ok(())
}

/// Injects the fault at the leader after `rest_ms`, and requires another leader within `limit_ms`.
fn strike_leader(
    driver: &mut ScenarioDriver,
    rest_ms: u64,
    fault: Fault,
    limit_ms: u64,
) -> Result<(u32, FaultId), WaitTimeout> {
    let old = driver.begin()?;
    driver.run_ms(rest_ms);
    let id = driver.inject(fault, &[old]);
    require_another_leader(driver, old, limit_ms);
    driver.run_ms(AFTER_HAND_OVER_MS);
    Ok((old, id))
}

fn require_another_leader(driver: &mut ScenarioDriver, old: u32, limit_ms: u64) {
    let moved = driver.run_until(limit_ms, |it| it.leader().is_some_and(|next| next != old));
    driver.require(moved, Rule::TitleKept, || {
        format!("the disk of node {old} takes no write for {limit_ms} ms and it still leads")
    });
}

fn require_return_as_follower(
    driver: &mut ScenarioDriver,
    old: u32,
    fault: FaultId,
) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    driver.end(fault);
    driver.restart(old);
    driver.wait_for_writes(10)?;
    driver.wait_for_agreement()?;
    driver.run_ms(4_000);
    driver.require_same_leader(leadership, "the old leader came back");
    let role = driver.state(old).map(|state| state.role);
    driver.require(role == Some(Role::Follower), Rule::TitleKept, || {
        format!("node {old} came back as {role:?}")
    });
    Ok(())
}
