//! The cluster is archived while its leaders change and the object store misbehaves.
//!
//! Faults of the object store must not affect clients, and in the end the archive must have every
//! acknowledged write.

use mainstay_tools::scenario::Fault;
use mainstay_world::Rng;

use super::{Scenario, default_workload};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{
        ScenarioDriver, WaitTimeout,
        archive_check::{restore_all, restore_cluster},
    },
    simulated::bucket::BucketFaults,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "archive",
    summary: "the object store of the archive loses answers, is slow and away, and leaders change",
    spec,
    workload: default_workload,
    script,
};

/// The time limit for the archive to have every acknowledged write, in milliseconds.
const CATCH_UP_MS: u64 = 60_000;

/// Small logs, so that entries are purged as early as allowed.
fn spec(_rng: &mut Rng) -> ClusterSpec {
    ClusterSpec { log_bytes_min: 16 * 1024, is_archived: true, ..ClusterSpec::default() }
}

fn script(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.run_ms(2_000);
    let early_revision = driver.newest_revision();
    let unreliable = BucketFaults {
        latency_ms_max: 300,
        lost_responses: 20,
        late_puts: 30,
        conflicts: 10,
        ..BucketFaults::default()
    };
    driver.bucket().set(unreliable);
    driver.run_ms(4_000);
    // The leader is cut off from its followers but still reaches the object store; for a while it
    // is the only node that does.
    let leader = driver.wait_for_leader()?;
    let cut = driver.inject(Fault::Partition, &[leader]);
    let others: Vec<u32> = driver.nodes().filter(|node| *node != leader).collect();
    driver.bucket().cut_off(&others);
    driver.run_ms(1_500);
    driver.bucket().cut_off(&[]);
    driver.run_ms(2_500);
    driver.end(cut);
    driver.wait_for_writes(10)?;
    driver.bucket().set(BucketFaults { is_down: true, ..unreliable });
    driver.run_ms(5_000);
    let leader = driver.wait_for_leader()?;
    driver.kill_process(leader);
    driver.run_ms(5_000);
    driver.bucket().set(unreliable);
    driver.restart(leader);
    driver.run_ms(5_000);
    driver.bucket().set(BucketFaults::default());
    driver.wait_for_writes(10)?;
    require_complete_archive(driver);
    no_revision_goes_back(driver, early_revision);
    Ok(())
}

/// Waits until the archive has all writes that are acknowledged now, and restores it.
fn require_complete_archive(driver: &mut ScenarioDriver) {
    let wanted = driver.newest_revision();
    let mut restorable = restore_all(driver.bucket().objects());
    for _second in 0..CATCH_UP_MS / 1_000 {
        if restorable.as_ref().is_ok_and(|restorable| restorable.revision >= wanted)
            || driver.is_over()
        {
            break;
        }
        driver.run_ms(1_000);
        restorable = restore_all(driver.bucket().objects());
    }
    match restorable {
        Ok(restorable) => {
            driver.require(restorable.revision >= wanted, Rule::ArchiveComplete, || {
                format!(
                    "revision {wanted} was acknowledged, the archive ends with {}",
                    restorable.revision
                )
            })
        }
        Err(why) => driver.require(false, Rule::ArchiveTruth, || why),
    }
}

/// Restores a cluster as of `revision`. Every revision that a client has seen must read as
/// compacted there, so that its watch fails instead of waiting or missing changes.
fn no_revision_goes_back(driver: &mut ScenarioDriver, revision: u64) {
    let seen = driver.newest_revision();
    match restore_cluster(driver, revision) {
        Ok(store) => driver.require(store.compact_revision() > seen, Rule::Revisions, || {
            format!(
                "clients have seen revision {seen}; a cluster restored to {revision} is at {} and \
                 compacted below {}",
                store.revision(),
                store.compact_revision()
            )
        }),
        Err(why) => driver.require(false, Rule::ArchiveTruth, || why),
    }
}
