//! Warnings before a failure: a voter that becomes slow is named and does not lead, and a quota that
//! fills up raises an alert before it refuses a write.

use mainstay_client::Resource;
use mainstay_peer::message::{ElectionCause, SlowPart};
use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload, three_nodes};
use crate::{
    checkers::Rule,
    cluster::{Cluster, ClusterSpec},
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome, Workload},
};

pub(super) const DEGRADED_LEADER_DISK: Scenario = Scenario {
    name: "degraded-leader-disk",
    summary: "the leader's disk becomes ten times slower; it must be named and hand over",
    spec: three_nodes,
    workload: light,
    script: |driver| of_the_leader(driver, SlowPart::Disk, ElectionCause::SlowDisk),
};

pub(super) const DEGRADED_LEADER_LINKS: Scenario = Scenario {
    name: "degraded-leader-links",
    summary: "the leader's links become ten times slower; it must be named and hand over",
    spec: three_nodes,
    workload: light,
    script: |driver| of_the_leader(driver, SlowPart::Links, ElectionCause::SlowLinks),
};

pub(super) const DEGRADED_FOLLOWER_DISK: Scenario = Scenario {
    name: "degraded-follower-disk",
    summary: "a follower's disk becomes ten times slower; it must be named and not take over",
    spec: three_nodes,
    workload: light,
    script: |driver| of_a_follower(driver, SlowPart::Disk),
};

pub(super) const DEGRADED_FOLLOWER_LINKS: Scenario = Scenario {
    name: "degraded-follower-links",
    summary: "a follower's links become ten times slower; it must be named and not take over",
    spec: three_nodes,
    workload: light,
    script: |driver| of_a_follower(driver, SlowPart::Links),
};

pub(super) const FILLING_QUOTA: Scenario = Scenario {
    name: "filling-quota",
    summary: "the store grows steadily; an alert must fire long before the quota is reached",
    spec: |_rng| ClusterSpec { nodes: 1, ..ClusterSpec::default() },
    workload: |rng| Workload { value_bytes: 28 * 1024, watchers: 0, ..light(rng) },
    script: fill_the_quota,
};

/// The time in which a node learns what is usual.
const PAST_MS: u64 = 40_000;

/// The time limit for naming a slow voter.
const NAMED_WITHIN_MS: u64 = 60_000;

/// A verdict lasts much longer than this.
pub(super) const POLL_MS: u64 = 500;

/// About two writes a second.
pub(super) fn light(rng: &mut Rng) -> Workload {
    Workload {
        writers: 2,
        pause_ms: 300..=700,
        leases: 0,
        local_writers: 0,
        ..default_workload(rng)
    }
}

/// The slow voters that `node` knows of.
fn named_by(cluster: &Cluster, node: u32) -> Vec<(Option<u32>, SlowPart)> {
    let slow =
        cluster.consensus(node).map(|it| it.cluster.placement().slow_voters).unwrap_or_default();
    slow.into_iter().map(|(id, found)| (cluster.host_of(id), found.part)).collect()
}

/// Advances the simulation by `ms`, and requires that nobody is named as slow meanwhile.
pub(super) fn run_without_warning(driver: &mut ScenarioDriver, ms: u64) {
    let mut first = None;
    for _poll in 0..ms / POLL_MS {
        driver.run_ms(POLL_MS);
        first = first.or_else(|| driver.nodes().find_map(|node| named_by(driver, node).pop()));
    }
    driver.require(first.is_none(), Rule::WarningTruth, || format!("{first:?} was named as slow"));
}

/// Slows a part of `node` down, and waits until all nodes name it and nothing else.
fn degrade(driver: &mut ScenarioDriver, node: u32, part: SlowPart) {
    let began_us = driver.now_us();
    let _until_healed = match part {
        SlowPart::Disk => driver.inject_by(Fault::SlowDisk, &[node], 10..=20),
        SlowPart::Links => driver.inject_by(Fault::Delay, &[node], 12..=12),
    };
    let is_named = (0..NAMED_WITHIN_MS / POLL_MS).any(|_poll| {
        driver.run_ms(POLL_MS);
        driver.nodes().all(|other| named_by(driver, other) == [(Some(node), part)])
    });
    driver.require(is_named, Rule::WarningTruth, || {
        let named: Vec<_> = driver.nodes().map(|other| named_by(driver, other)).collect();
        format!("node {node} has been slow ({}) for a minute; named: {named:?}", part.as_str())
    });
    if is_named {
        let took_ms = (driver.now_us() - began_us) / 1_000;
        driver.note(format!("node {node} was named as slow after {took_ms} ms"));
    }
}

fn of_the_leader(
    driver: &mut ScenarioDriver,
    part: SlowPart,
    wanted: ElectionCause,
) -> Result<(), WaitTimeout> {
    driver.begin()?;
    run_without_warning(driver, PAST_MS);
    let slow = driver.wait_for_leader()?;
    degrade(driver, slow, part);
    driver.run_ms(1_000);
    let leadership = driver.leadership()?;
    let cause = driver.newest_election(leadership.leader).map(|election| election.cause);
    driver.require(leadership.leader != slow && cause == Some(wanted), Rule::TitleKept, || {
        format!("node {slow} is slow; node {} leads, {cause:?}", leadership.leader)
    });
    // The slow voter is still needed for a quorum, and may have the longest log.
    driver.kill_process(leadership.leader);
    driver.wait_for_writes(3)
}

fn of_a_follower(driver: &mut ScenarioDriver, part: SlowPart) -> Result<(), WaitTimeout> {
    driver.begin()?;
    run_without_warning(driver, PAST_MS);
    let leadership = driver.leadership()?;
    let (through, slow) = (leadership.leader, driver.other_node(leadership.leader));
    degrade(driver, slow, part);
    driver.require_same_leader(leadership, "a follower became slow");
    let op = driver.send(AdminOp::Transfer { through, to: Some(slow) });
    let outcome = driver.wait_for_admin_op(op)?;
    driver.require(matches!(outcome, AdminOutcome::Refused { .. }), Rule::TransferTruth, || {
        format!("leadership was to go to node {slow}, which is slow; {outcome:?}")
    });
    // With equal logs either survivor could win the election.
    driver.wait_for_agreement()?;
    driver.kill_process(through);
    let next = driver.wait_for_leader()?;
    driver.require(next != slow, Rule::TitleKept, || {
        format!("node {slow} is slow, and won an election that another voter could have won")
    });
    driver.wait_for_writes(3)
}

fn fill_the_quota(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let node = driver.begin()?;
    // The shortest span of a trend, the first sample, and the delay of an alert.
    driver.run_ms(6 * 60_000 + 30_000);
    let call = driver.call(node, async |client| {
        let alerts = client.reliability().await.ok()?.value.alerts;
        Some((alerts, client.warnings().await.ok()?.value.forecasts))
    });
    driver.wait("response of the node", 5_000, |_driver| call.is_ready())?;
    let (alerts, forecasts) = call.take().flatten().unwrap_or_default();
    let fires = alerts
        .iter()
        .any(|it| it.name == "runs_out_in_an_hour" && it.subject == Resource::Quota.as_str());
    let space = driver.consensus(node).map(|it| it.replica.read(mainstay_kv::Store::space));
    let truth_ms = space.map_or(0, |space| {
        space.quota_bytes.saturating_sub(space.bytes) * (driver.now_us() / 1_000) / space.bytes
    });
    let near = truth_ms / 2..truth_ms * 2;
    let is_near = forecasts
        .iter()
        .any(|it| it.resource() == Resource::Quota && near.contains(&it.runs_out_in_ms));
    driver.require(fires && is_near, Rule::WarningTruth, || {
        format!("the quota is reached in {truth_ms} ms; {alerts:?}, {forecasts:?}")
    });
    driver.wait_for_writes(3)
}
