//! A command deletes very many keys, and then a lease with as many keys ends. At last all nodes
//! get only a share of a processor. The leader must stay in office.
//!
//! Simulated time does not include CPU time. In this scenario each changed key costs a fixed time,
//! and all tasks of the node are paused for as long as the store works without yielding. How long
//! other writes wait depends on real processors and is not checked.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, busy};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome, Workload},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "large-work",
    summary: "a delete of 60,000 keys and the end of a lease with as many keys, beside ordinary writes",
    spec,
    workload: |_rng| Workload { leases: 0, ..busy(16) },
    script,
};

/// Without yielding, the deletion of so many keys would take longer than the election timeout of
/// the followers.
const KEYS: u32 = 60_000;

/// Models a very slow processor: the measured time for a changed key is below half a microsecond.
const US_PER_CHANGE: u64 = 15;

/// A limit on CPU time pauses a process for the rest of each period of 100 ms; here after 30 ms.
const RUNNING_MS: u64 = 30;
const THROTTLED_MS: u64 = 70;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { us_per_change: US_PER_CHANGE, ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    // The first election may take several terms.
    driver.run_ms(3_000);
    let leadership = driver.leadership()?;
    for ttl_ms in [None, Some(600_000)] {
        let written = driver.send(AdminOp::WriteMany { through: leader, keys: KEYS, ttl_ms });
        let AdminOutcome::Written { lease } = driver.wait_for_admin_op(written)? else {
            return Err(WaitTimeout { what: "way to write that many keys", ms: 0 });
        };
        let deleted = driver.send(match ttl_ms {
            None => AdminOp::DeleteMany { through: leader },
            Some(_) => AdminOp::RevokeLease { through: leader, lease },
        });
        let _outcome = driver.wait_for_admin_op(deleted)?;
        driver.run_ms(1_000);
        let left = driver.replica(leader).map(|replica| replica.pairs.len());
        driver.require(left.is_some_and(|left| left < 100), Rule::Liveness, || {
            format!("{KEYS} keys were deleted, and the leader has {left:?}")
        });
    }
    driver.require_same_leader(leadership, "many keys were deleted");
    driver.wait_for_writes(10)?;

    let before = driver.acknowledged();
    let all: Vec<u32> = driver.nodes().collect();
    for _period in 0..40 {
        let pause = driver.inject(Fault::Pause, &all);
        driver.run_ms(THROTTLED_MS);
        driver.end(pause);
        driver.run_ms(RUNNING_MS);
    }
    driver.require_same_leader(leadership, "all nodes had a share of a processor");
    driver.require(driver.acknowledged() >= before + 40, Rule::Liveness, || {
        "with a share of a processor, the nodes took less than a write in each period".to_owned()
    });
    Ok(())
}
