//! All messages have a random latency of up to 30 % of the heartbeat interval, as in a busy
//! network. This is no fault, so any election is needless and nobody is slow.

use mainstay_world::Rng;

use super::{Scenario, default_workload, warnings::run_without_warning};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::Workload,
};

pub(super) const JITTER: Scenario = Scenario {
    name: "jitter",
    summary: "messages are delayed by up to 30 % of the heartbeat interval; leadership must not change",
    spec,
    workload: default_workload,
    // A voter can be named as slow from its 75th second on.
    script: |driver| keep_the_leader(driver, 90_000),
};

/// Twenty runs correspond to a day.
pub(super) const JITTER_FOR_AN_HOUR: Scenario = Scenario {
    name: "jitter-for-an-hour",
    summary: "72 minutes of `jitter` with few clients; 20 seeds simulate a day",
    spec,
    workload: few_calls,
    script: |driver| keep_the_leader(driver, 72 * 60_000),
};

/// 30 % of the heartbeat interval of 50 ms in the profile `lan`.
const DELAY_MS_MAX: u64 = 15;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { link_ms_max: DELAY_MS_MAX, link_curve: 1.0, ..ClusterSpec::default() }
}

fn few_calls(rng: &mut Rng) -> Workload {
    Workload {
        workers: 2,
        think_ms: 500..=4_000,
        holders: 1,
        pinned_clients: 0,
        ..default_workload(rng)
    }
}

fn keep_the_leader(driver: &mut ScenarioDriver, ms: u64) -> Result<(), WaitTimeout> {
    driver.begin()?;
    // The first election may take several terms.
    driver.run_ms(3_000);
    let leadership = driver.leadership()?;
    run_without_warning(driver, ms);
    driver.require_same_leader(leadership, "links jittered by 30 % of a heartbeat period");
    driver.wait_for_writes(1)
}
