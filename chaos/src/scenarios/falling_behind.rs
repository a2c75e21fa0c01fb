//! A follower responds but falls further and further behind. The others must not keep the log for
//! it without limit.

use mainstay_scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, busy};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    timeline::FaultKind,
    workload::AdminOp,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "falling-behind",
    summary: "a follower's disk is too slow for the load; the size of the leader's log must stay limited",
    spec,
    workload: |_rng| busy(1_200),
    script,
};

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
