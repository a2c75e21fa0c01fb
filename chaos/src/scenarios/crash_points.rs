//! Power losses at the most critical points: between an append and its sync, a vote and its reply,
//! a rename and the sync of the directory, and during a snapshot. At last the leader is killed
//! between the replication of writes and their acknowledgement.

use mainstay_tools::scenario::Fault;
use mainstay_world::{CrashPoint, Rng};

use super::{Scenario, default_workload};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
    history::{Operation, Outcome, WriteIdentity},
    workload::Workload,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "crash-points",
    summary: "nodes lose power exactly between a write and its sync, a vote and its reply, a rename and its sync",
    spec,
    workload: busy,
    script,
};

/// The crash points.
const SITES: &[CrashPoint] = &[
    CrashPoint::BeforeWrite,
    CrashPoint::BeforeSync,
    CrashPoint::AfterSync,
    CrashPoint::BeforeVoteSync,
    CrashPoint::AfterVoteSync,
    CrashPoint::AfterSegmentRename,
    CrashPoint::BeforeSealSync,
    CrashPoint::AfterSealRename,
    CrashPoint::SnapshotChunkWritten,
    CrashPoint::BeforeSnapshotRename,
    CrashPoint::AfterSnapshotRename,
    CrashPoint::BeforeApply,
];

/// How many leaders are killed at most, until writes of both kinds were in progress.
const KILLS_MAX: u32 = 30;

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { log_bytes_min: 16 * 1024, ..ClusterSpec::default() }
}

fn busy(rng: &mut Rng) -> Workload {
    Workload { pause_ms: 10..=60, value_bytes: 300, ..default_workload(rng) }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    for _round in 0..8 {
        let leader = driver.begin()?;
        let site = *driver.rng().pick(SITES);
        let votes = matches!(site, CrashPoint::BeforeVoteSync | CrashPoint::AfterVoteSync);
        let victim =
            if !votes && driver.rng().percent(60) { leader } else { driver.other_node(leader) };
        driver.set_crash_point(victim, site);
        if votes {
            // Votes are only stored during elections.
            driver.kill_process(leader);
            driver.run_ms(700);
            driver.restart(leader);
        } else if matches!(site, CrashPoint::BeforeSealSync | CrashPoint::AfterSealRename) {
            // The end of the log is sealed when a node starts.
            driver.kill_and_restart(victim);
            driver.set_crash_point(victim, site);
        }
        if driver.wait_for_crash_point(victim, 1_500) {
            driver.note(format!("node {victim} is at {}", site.name()));
        }
        driver.cut_power(victim);
        let down_ms = driver.rng().between(1..=800);
        driver.run_ms(down_ms);
        driver.restart(victim);
    }
    lose_acknowledgements(driver)
}

/// Kills leaders until a write with an idempotency key and one of a session have taken effect
/// without a response, and were recognised when they were repeated. The rule `exactly-once` judges
/// them.
fn lose_acknowledgements(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let (mut has_keyed, mut has_numbered) = (false, false);
    for _kill in 0..KILLS_MAX {
        driver.wait_for_writes(10)?;
        if has_keyed && has_numbered {
            return Ok(());
        }
        driver.wait_for_agreement()?;
        let leader = driver.wait_for_leader()?;
        // The followers receive the entries, but cannot confirm them.
        let followers: Vec<_> = driver.nodes().filter(|node| *node != leader).collect();
        let stalls = driver.inject(Fault::DiskStall, &followers);
        driver.run_ms(100);
        let killed_us = driver.now_us();
        driver.kill_process(leader);
        driver.end(stalls);
        driver.run_ms(1_000);
        driver.restart(leader);
        let record = driver.record().lock();
        for origin in repeated_across(&record.history.operations, killed_us) {
            has_keyed |= matches!(origin, WriteIdentity::Key(_));
            has_numbered |= matches!(origin, WriteIdentity::Session { .. });
        }
    }
    Err(WaitTimeout { what: "repetition of a write that had no response", ms: 0 })
}

/// The writes that were sent before `at_us`, and whose first response came later and said that they
/// had already taken effect.
fn repeated_across(operations: &[Operation], at_us: u64) -> impl Iterator<Item = &WriteIdentity> {
    let sent = operations.iter().filter(move |call| call.invoked_us < at_us);
    let origins = sent.map(|call| call.call.origin());
    origins.filter(move |origin| {
        let is_answer = |it: &&Operation| it.call.origin() == *origin && it.response().is_some();
        operations.iter().find(is_answer).is_some_and(|first| {
            first.settled_us() > at_us
                && matches!(first.outcome, Outcome::Ok { repeated: true, .. })
        })
    })
}
