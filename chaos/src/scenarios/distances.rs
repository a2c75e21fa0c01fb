//! Slow links and slow disks without another fault, with default options and clients that rest.

use mainstay_client::Client;
use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, SlowestTimes},
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome, Workload},
};

pub(super) const ROUND_TRIP_JUMP: Scenario = Scenario {
    name: "round-trip-jump",
    summary: "the round trip jumps from 1 to 200 ms and back; afterwards a failover is as fast as before",
    spec: |_rng| distant(3, 200),
    workload: |rng| Workload { writers: 1, pause_ms: 300..=700, ..few_calls(rng) },
    script: jump,
};

pub(super) const CONTINENTS: Scenario = Scenario {
    name: "continents",
    summary: "five nodes on three continents, 70, 140 and 200 ms apart, keep their leader and hand over",
    spec: |_rng| distant(5, 200),
    workload: few_calls,
    script: |driver| span_continents(driver, 30_000),
};

pub(super) const CONTINENTS_FOR_AN_HOUR: Scenario = Scenario {
    name: "continents-for-an-hour",
    summary: "an hour of `continents`",
    script: |driver| span_continents(driver, 60 * 60_000),
    ..CONTINENTS
};

pub(super) const SLOW_LEADER_LINKS: Scenario = Scenario {
    name: "slow-leader-links",
    summary: "only the leader's links are slow, by 40 ms; it must stay, and take the writes of quiet clients",
    spec: three_nodes,
    workload: |rng| Workload { writers: 5, pause_ms: 1_000..=3_000, ..few_calls(rng) },
    script: slow_leader_links,
};

/// The longest pause of writes when the round trip changes.
const PAUSE_MS_MAX: u64 = 3_000;

/// A write, and a hand-over, on a fast network with fast disks.
const WRITE_MS: u64 = 500;
const HAND_OVER_MS: u64 = 1_000;

/// The time for a cluster to measure new speeds, on top of a failover at them.
const MEASURING_MS: u64 = 2_000;

/// How much two failovers may differ: a kill falls anywhere between two heartbeats.
const FAILOVER_SPREAD_MS: u64 = 60;

fn distant(nodes: u32, round_trip_ms: u64) -> ClusterSpec {
    let slowest = SlowestTimes { round_trip_ms, sync_ms: 0 };
    ClusterSpec { nodes, link_ms_max: 1, slowest, ..ClusterSpec::default() }
}

/// Without leases, so that nothing but heartbeats is sent between the calls.
fn few_calls(rng: &mut Rng) -> Workload {
    Workload {
        writers: 2,
        pause_ms: 300..=2_000,
        leases: 0,
        local_writers: 0,
        ..default_workload(rng)
    }
}

/// Lets the clients rest, and then requires that a write through each running node succeeds in time,
/// and so does a hand-over, at its first attempt.
pub(super) fn require_timely_service(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let slowest = driver.spec().slowest;
    let rest = driver.rest_clients();
    driver.run_ms(MEASURING_MS + slowest.failover_ms() / 2);
    let leader = driver.wait_for_leader()?;
    // A failover lasts until the first entry of the term is applied, and has its own bound.
    let last = driver.state(leader).and_then(|state| state.last);
    driver.wait("end of the failover", 1_000, |driver| {
        driver.state(leader).and_then(|state| state.applied) >= last
    })?;
    let running: Vec<u32> = driver.nodes().filter(|node| driver.is_up(*node)).collect();
    for node in &running {
        let ms = driver.rng().below(700);
        driver.run_ms(ms);
        require_write(driver, *node, WRITE_MS + 2 * slowest.write_ms());
    }
    let others: Vec<u32> = running.iter().copied().filter(|node| *node != leader).collect();
    let (through, to) = (*driver.rng().pick(&running), *driver.rng().pick(&others));
    driver.end(rest);
    let (began_us, ms_max) = (driver.now_us(), HAND_OVER_MS + slowest.hand_over_ms());
    let transfer = driver.send(AdminOp::Transfer { through, to: Some(to) });
    let outcome = driver.wait_for_admin_op(transfer)?;
    let took_ms = (driver.now_us() - began_us) / 1_000;
    let is_done = outcome == AdminOutcome::Transferred(Some(to)) && took_ms <= ms_max;
    driver.require(is_done, Rule::TimelyService, || {
        format!(
            "{ms_max} ms are allowed to hand over to node {to}; after {took_ms} ms: {outcome:?}"
        )
    });
    Ok(())
}

fn jump(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(3_000);
    let before_ms = fail_over(driver)?;
    let leadership = driver.leadership()?;
    for (one_way_ms, lasting_ms) in [(100, 15_000), (0, 5_000)] {
        driver.set_distance(&[0], &[1, 2], one_way_ms);
        driver.set_distance(&[1], &[2], one_way_ms);
        driver.record_speed_change(&format!("a round trip of {} ms", 2 * one_way_ms));
        require_short_pauses(driver, lasting_ms);
    }
    driver.run_ms(55_000);
    driver.require_same_leader(leadership, "the round trip changed");
    let after_ms = fail_over(driver)?;
    driver.require(after_ms <= before_ms + FAILOVER_SPREAD_MS, Rule::RecoveryTime, || {
        format!("a failover took {before_ms} ms before the jump, and {after_ms} ms after it")
    });
    Ok(())
}

/// Writes twice a second for `lasting_ms`, and requires that none of the writes waits for long.
fn require_short_pauses(driver: &mut ScenarioDriver, lasting_ms: u64) {
    let end_us = driver.now_us() + 1_000 * lasting_ms;
    while driver.now_us() < end_us && !driver.is_over() {
        let node = driver.random_node();
        require_write(driver, node, PAUSE_MS_MAX);
        driver.run_ms(500);
    }
}

/// Requires that a write through `node` succeeds within `ms_max`. It opens a session, which changes
/// no key, so the history need not know of it.
fn require_write(driver: &mut ScenarioDriver, node: u32, ms_max: u64) {
    let write = driver.call(node, async |client: Client| client.open_session().await.map(drop));
    driver.run_until(ms_max, |_cluster| write.is_ready());
    let outcome = write.take();
    driver.require(matches!(outcome, Some(Ok(()))), Rule::TimelyService, || {
        format!("after {ms_max} ms a write through node {node} has the outcome {outcome:?}")
    });
}

/// Kills the leader and starts it again; returns the milliseconds until another node led.
fn fail_over(driver: &mut ScenarioDriver) -> Result<u64, WaitTimeout> {
    let (old, began_us) = (driver.wait_for_leader()?, driver.now_us());
    driver.kill_process(old);
    driver.wait_for_leader()?;
    let took_ms = (driver.now_us() - began_us) / 1_000;
    driver.restart(old);
    driver.run_ms(3_000);
    Ok(took_ms)
}

fn span_continents(driver: &mut ScenarioDriver, ms: u64) -> Result<(), WaitTimeout> {
    const CONTINENTS: [&[u32]; 3] = [&[0, 1], &[2, 3], &[4]];
    for (one, other, round_trip_ms) in [(0, 1, 70), (0, 2, 140), (1, 2, 200)] {
        driver.set_distance(CONTINENTS[one], CONTINENTS[other], round_trip_ms / 2);
    }
    driver.begin()?;
    let leadership = driver.leadership()?;
    driver.run_ms(ms);
    driver.require_same_leader(leadership, "nothing failed");
    (0..3).try_for_each(|_round| require_timely_service(driver))
}

/// It stays until it has been slower than its peers for a while: see `degraded-leader-links`.
fn slow_leader_links(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(2_000);
    let leadership = driver.leadership()?;
    let slow = driver.inject_by(Fault::Delay, &[leadership.leader], 40..=40);
    driver.run_ms(3_000);
    require_short_pauses(driver, 5_000);
    driver.require_same_leader(leadership, "its links were slow by 40 ms");
    driver.end(slow);
    driver.wait_for_writes(10)
}
