//! Leadership transfers during faults: a refused transfer changes nothing, and a transfer that has
//! started ends with some leader.

use mainstay_client::{ElectionCause, ErrorCode};
use mainstay_tools::scenario::Fault;
use mainstay_world::CrashPoint;

use super::{Scenario, busy, three_nodes};
use crate::{
    checkers::Rule,
    driver::{LeaderAndTerm, ScenarioDriver, WaitTimeout},
    workload::{AdminOp, AdminOutcome},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "leadership-transfers",
    summary: "leadership is transferred to nodes that are healthy, behind, dead, paused, cut off, or fail meanwhile",
    spec: three_nodes,
    workload: |_rng| busy(16),
    script,
};

/// The code of a refusal, and words of its description.
type Refusal = (ErrorCode, &'static str);

const LAGGING: Refusal = (ErrorCode::Lagging, "entries behind; the leader stays");
const NOT_HEALTHY: Refusal = (ErrorCode::NotHealthy, "cannot take over now");

/// A disk that has hung for less than this does not yet count as slow: half of the least stall
/// budget, less the time of a request.
const STALL_UNNOTICED_US: u64 = 130_000;

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    to_one_that_works(driver)?;
    for refused in [to_one_that_lags, to_a_dead_one, to_a_silent_one] {
        driver.run_ms(4_000);
        refused(driver)?;
    }
    for _round in 0..2 {
        driver.run_ms(4_000);
        to_one_that_dies(driver)?;
    }
    driver.run_ms(4_000);
    to_a_paused_one(driver)
}

/// A transfer to a working node succeeds, whichever node receives the request.
fn to_one_that_works(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leader = driver.begin()?;
    driver.run_ms(2_000);
    let (through, to) = (driver.random_node(), driver.other_node(leader));
    let op = driver.send(AdminOp::Transfer { through, to: Some(to) });
    let outcome = driver.wait_for_admin_op(op)?;
    driver.require(outcome == AdminOutcome::Transferred(Some(to)), Rule::TransferTruth, || {
        format!("leadership was to go from node {leader} to {to}, which works; {outcome:?}")
    });
    driver.wait_for_writes(10)?;
    // The winner explains its election with its heartbeats.
    driver.run_ms(500);
    driver.require_election_cause(leader, ElectionCause::Operator, Rule::TransferTruth)?;
    Ok(())
}

/// The target's disk has been stalled long enough for it to lag, but not long enough to be
/// detected.
fn to_one_that_lags(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    let to = driver.other_node(leadership.leader);
    let stall = driver.inject(Fault::DiskStall, &[to]);
    let stalled_us = driver.now_us();
    // The target may have synced the writes that are under way.
    driver.run_ms(10);
    driver.wait_for_writes(2)?;
    let is_unnoticed = driver.now_us() - stalled_us < STALL_UNNOTICED_US;
    let expected: &[Refusal] = if is_unnoticed { &[LAGGING] } else { &[LAGGING, NOT_HEALTHY] };
    refused(driver, leadership, to, "its disk hangs and it lags", expected)?;
    driver.end(stall);
    driver.wait_for_writes(10)
}

fn to_a_dead_one(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    let to = driver.other_node(leadership.leader);
    driver.kill_process(to);
    // The first request comes while the target is still considered alive, the second one after it
    // is suspected.
    refused(driver, leadership, to, "it has just died", &[NOT_HEALTHY])?;
    driver.run_ms(1_000);
    refused(driver, leadership, to, "it is dead", &[NOT_HEALTHY])?;
    driver.restart(to);
    driver.wait_for_writes(10)?;
    driver.wait_for_agreement()?;
    driver.require_same_leader(leadership, "a follower was killed and came back");
    Ok(())
}

/// The target's connections stay open. The pause outlasts the leases that are renewed through the
/// other nodes.
fn to_a_paused_one(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    let to = driver.other_node(leadership.leader);
    let pause = driver.inject(Fault::Pause, &[to]);
    refused(driver, leadership, to, "it is paused", &[NOT_HEALTHY])?;
    driver.run_ms(6_000);
    driver.end(pause);
    driver.wait_for_writes(10)?;
    driver.wait_for_agreement()?;
    driver.require_same_leader(leadership, "a follower was paused and continued");
    Ok(())
}

fn to_a_silent_one(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    let to = driver.other_node(leadership.leader);
    let cut = if driver.rng().percent(50) {
        driver.inject(Fault::DropOutgoing, &[to])
    } else {
        driver.inject(Fault::DropIncoming, &[to])
    };
    let ms = driver.rng().between(0..=600);
    driver.run_ms(ms);
    refused(driver, leadership, to, "its links work in one direction", &[NOT_HEALTHY])?;
    driver.end(cut);
    driver.wait_for_writes(10)
}

/// The target fails just after it was told to take over, so an ordinary election determines the
/// leader.
fn to_one_that_dies(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let leadership = driver.leadership()?;
    let to = driver.other_node(leadership.leader);
    driver.set_crash_point(to, CrashPoint::BeforeTakeover);
    let op = driver.send(AdminOp::Transfer { through: leadership.leader, to: Some(to) });
    let begun = driver.wait_for_crash_point(to, 2_000);
    driver.require(begun, Rule::TransferTruth, || {
        format!("leadership was to go from node {} to {to}, which works", leadership.leader)
    });
    driver.cut_power(to);
    driver.wait_for_writes(5)?;
    let outcome = driver.wait_for_admin_op(op)?;
    let leads = driver.wait_for_leader()?;
    let reported = match outcome {
        AdminOutcome::Transferred(reported) => reported == Some(leads),
        AdminOutcome::Unknown => true,
        _ => false,
    };
    driver.require(reported && leads != to, Rule::TransferTruth, || {
        format!("node {to} died while it took over, node {leads} leads; {outcome:?}")
    });
    driver.restart(to);
    driver.wait_for_writes(10)
}

/// Requests a transfer, and requires that it is refused in an `expected` way and changes nothing.
fn refused(
    driver: &mut ScenarioDriver,
    leadership: LeaderAndTerm,
    to: u32,
    why: &str,
    expected: &[Refusal],
) -> Result<(), WaitTimeout> {
    let op = driver.send(AdminOp::Transfer { through: leadership.leader, to: Some(to) });
    let outcome = driver.wait_for_admin_op(op)?;
    let is_expected = expected.iter().any(|(wanted, words)| {
        matches!(&outcome, AdminOutcome::Refused { code, detail }
            if code == wanted.as_str() && detail.contains(words))
    });
    driver.require(is_expected, Rule::TransferTruth, || {
        format!("leadership was to go to node {to}, but {why}; {outcome:?}")
    });
    driver.require_same_leader(leadership, "a transfer was refused");
    driver.wait_for_writes(5)?;
    driver.require_same_leader(leadership, "a transfer had been refused");
    Ok(())
}
