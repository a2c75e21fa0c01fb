//! A lease keeps its time through an election and an outage, although all clocks are wrong.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "lease-time",
    summary: "an election does not extend a lease, and an outage neither extends nor ends it",
    spec,
    workload: default_workload,
    script,
};

/// The time to live of the lease that nobody renews.
const TTL_MS: u64 = 8_000;

/// How long after its time a lease may still exist, with a slow clock.
const LATE_MS: u64 = 1_000;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { clock_error_per_mille: 60, ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for node in driver.nodes() {
        let hours = driver.rng().below(48).cast_signed() - 24;
        driver.jump_clock(node, hours * 3_600_000);
        let error = driver.rng().between(0..=100).cast_signed() - 50;
        let _until_healed = driver.inject_by(Fault::ClockRate, &[node], error..=error);
    }
    driver.begin()?;
    driver.wait_for_agreement()?;
    let through = driver.wait_for_leader()?;
    let written = driver.send(AdminOp::WriteMany { through, keys: 2, ttl_ms: Some(TTL_MS) });
    let AdminOutcome::Written { lease } = driver.wait_for_admin_op(written)? else {
        return Err(WaitTimeout { what: "lease with keys", ms: 0 });
    };
    driver.run_ms(2_000);
    let granted = remaining_ms(driver, lease)?;

    let leader = driver.wait_for_leader()?;
    driver.kill_process(leader);
    driver.run_ms(1_000);
    driver.restart(leader);
    let after_election = remaining_ms(driver, lease)?;

    // One node runs without a quorum for longer than the lease has.
    driver.nodes().for_each(|node| driver.kill_process(node));
    driver.restart(leader);
    driver.run_ms(TTL_MS);
    driver.nodes().for_each(|node| driver.restart(node));
    let after_outage = remaining_ms(driver, lease)?;

    let times = [granted, after_election, after_outage];
    let what = || format!("before and after an election, and after an outage: {times:?} ms left");
    driver.require(after_outage.is_some(), Rule::LeaseTooShort, what);
    driver.require(granted >= after_election, Rule::LeaseTooLong, what);
    driver.require(after_election >= after_outage, Rule::LeaseTooLong, what);
    driver.run_ms(after_outage.unwrap_or(0) + LATE_MS);
    let at_the_end = remaining_ms(driver, lease)?;
    driver.require(at_the_end.is_none(), Rule::LeaseTooLong, || {
        format!("{after_outage:?} ms were left, and {LATE_MS} ms after them {at_the_end:?}")
    });
    Ok(())
}

/// The time that the lease has left at a leader that takes writes; `None` if it has ended.
fn remaining_ms(driver: &mut ScenarioDriver, lease: u64) -> Result<Option<u64>, WaitTimeout> {
    driver.wait_for_writes(3)?;
    let leader = driver.wait_for_leader()?;
    let view =
        driver.consensus(leader).and_then(|node| node.replica.read(|store| store.lease(lease)));
    Ok(view.map(|view| view.remaining_ms))
}
