//! A follower is behind while the leader purges its log. The leader must not keep the log for it
//! without limit, and the purges must not delay a follower whose entries are still there. A restart
//! must not drop the log that is kept for followers.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, busy, default_workload};
use crate::{
    checkers::Rule,
    cluster::{ClusterSpec, SlowestTimes},
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
    workload::AdminOp,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "falling-behind",
    summary: "a follower's disk is too slow for the load; the size of the leader's log must stay limited",
    spec: with_slow_disk,
    workload: |_rng| busy(1_200),
    script,
};

pub(super) const RETURNING: Scenario = Scenario {
    name: "return-during-purges",
    summary: "a former leader returns while the new one purges its log every second; it must catch up promptly",
    spec,
    workload: default_workload,
    script: return_during_purges,
};

pub(super) const RESTART: Scenario = Scenario {
    name: "restart-after-snapshot",
    summary: "a node restarts just after its snapshot; it must keep the end of its log for followers",
    spec: |_rng| ClusterSpec { log_bytes_min: KEPT_BYTES, ..ClusterSpec::default() },
    workload: default_workload,
    script: restart_after_snapshot,
};

/// The log that is kept across a restart, in bytes: more than the clients write in a few seconds.
const KEPT_BYTES: u64 = 128 * 1024;

/// The time limit for a restarted node to catch up. The leader retries every 500 ms.
const CAUGHT_UP_WITHIN_MS: u64 = 1_500;

/// The minimum size of the log that is kept, in bytes.
const LOG_BYTES_MIN: u64 = 32 * 1024;

/// The write throughput of the follower's disk: about half of what the clients write.
const BYTES_PER_S: u64 = 50_000;

/// The tolerance above the log kept for a follower: the writes between two checks of the log and
/// during a snapshot, and a segment.
const ON_TOP_BYTES: u64 = 512 * 1024;

/// The duration in seconds. Without a limit, the log would have several times the allowed size by
/// then.
const SECONDS: u64 = 40;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { log_bytes_min: LOG_BYTES_MIN, ..ClusterSpec::default() }
}

/// A sync of the follower's disk takes about a second. The nodes measure that, and allow such a disk
/// more time before they stop counting its node.
fn with_slow_disk(rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { slowest: SlowestTimes { round_trip_ms: 0, sync_ms: 1_000 }, ..spec(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    let follower = driver.other_node(leader);
    let detail = format!("{BYTES_PER_S} bytes a second");
    let slow =
        driver.inject_disk_fault(follower, FaultKind::Step(Fault::SlowDisk), &detail, |disk| {
            disk.bytes_per_s = BYTES_PER_S;
        });
    let mut state_max = 0;
    for _second in 0..SECONDS {
        // Without compaction, old versions would grow the store, and with it the allowed size of
        // the log.
        driver.send(AdminOp::Compact { through: leader });
        driver.run_ms(1_000);
        let Some((log, state)) = driver.log_and_state_bytes(leader) else { continue };
        state_max = state.max(state_max);
        let bound = (4 * LOG_BYTES_MIN).max(2 * state_max) + ON_TOP_BYTES;
        driver.require(log <= bound, Rule::LogBounded, || {
            format!(
                "node {leader} keeps {log} bytes of log for a slow follower, of {bound} at most"
            )
        });
    }
    driver.end(slow);
    driver.wait_for_writes(10)
}

fn return_during_purges(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let first = driver.begin()?;
    driver.wait("first purge", 60_000, |driver| {
        driver.state(first).is_some_and(|state| state.purged.is_some())
    })?;
    for _round in 0..6 {
        // The next leader does not know where this node's log ends, so it begins at its oldest entry.
        let node = driver.wait_for_leader()?;
        driver.kill_process(node);
        let away_ms = driver.rng().between(1_500..=2_500);
        driver.run_ms(away_ms);
        let leader = driver.wait_for_leader()?;
        let wanted = driver.state(leader).and_then(|state| state.applied);
        driver.restart(node);
        driver.wait("catch-up of the former leader", CAUGHT_UP_WITHIN_MS, |driver| {
            driver.state(node).is_some_and(|state| state.applied >= wanted)
        })?;
        driver.wait_for_writes(5)?;
    }
    Ok(())
}

fn restart_after_snapshot(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    let node = driver.random_node();
    driver.wait("first snapshot", 120_000, |driver| {
        driver.state(node).is_some_and(|state| state.snapshot.is_some())
    })?;
    driver.kill_and_restart(node);
    let has_dropped_log = driver.run_until(5_000, |cluster| {
        cluster.log_and_state_bytes(node).is_some_and(|(log, _state)| log < KEPT_BYTES / 2)
    });
    driver.require(!has_dropped_log, Rule::LogBounded, || {
        format!("node {node} was restarted, and has dropped the log that it keeps for followers")
    });
    driver.wait_for_writes(5)
}
