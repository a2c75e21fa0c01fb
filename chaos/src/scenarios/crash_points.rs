//! Power losses at the most critical points: between an append and its sync, a vote and its reply,
//! a rename and the sync of the directory, and during a snapshot.

use mainstay_world::{CrashPoint, Rng};

use super::{Scenario, default_workload};
use crate::{
    cluster::ClusterSpec,
    driver::{ScenarioDriver, WaitTimeout},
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

fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { log_bytes_min: 16 * 1024, ..ClusterSpec::default() }
}

fn busy(rng: &mut Rng) -> Workload {
    Workload { think_ms: 10..=60, value_len: 300, ..default_workload(rng) }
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
            driver.kill_process(victim);
            driver.restart(victim);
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
    driver.wait_for_writes(10)
}
