//! The archive of a cluster is damaged by others, and what an idle one costs.
//!
//! Whatever a status or a restore calls complete must be so, and the cluster repairs the archive by
//! itself.

use bytes::Bytes;
use mainstay_disaster_recovery::{Archive, RestoreTarget};
use mainstay_world::Rng;

use super::{Scenario, default_workload};
use crate::{
    checkers::Rule,
    cluster::ClusterSpec,
    driver::{
        ScenarioDriver, WaitTimeout,
        archive_check::{require_true_status, restored_revision},
    },
    simulated::{
        addresses::EPOCH_MS,
        bucket::{BilledRequestCounts, BucketFaults, BucketQuirks},
    },
    timeline::FaultKind,
    workload::Workload,
};

pub(super) const DAMAGE: Scenario = Scenario {
    name: "archive-damage",
    summary: "objects of the archive are deleted or foreign, listings and puts lie, clocks jump",
    spec: |_rng| ClusterSpec { is_archived: true, ..ClusterSpec::default() },
    workload: few_calls,
    script: damage,
};

pub(super) const IDLE: Scenario = Scenario {
    name: "archive-idle",
    summary: "an idle cluster with an archive; the timeline has the price of its requests",
    spec: |_rng| ClusterSpec { is_archived: true, ..ClusterSpec::default() },
    workload: |rng| Workload { leases: 0, ..few_calls(rng) },
    script: idle,
};

/// The time limit for the repair of lost objects, in milliseconds: that for the alarm, which the
/// repair follows.
const REPAIR_MS: u64 = 60_000;

const MONTH_MS: u64 = 730 * 60 * 60 * 1_000;

fn few_calls(rng: &mut Rng) -> Workload {
    Workload {
        writers: 2,
        pause_ms: 100..=600,
        leases: 1,
        local_writers: 0,
        ..default_workload(rng)
    }
}

fn damage(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    let quirks = BucketQuirks::any(driver.rng());
    driver.bucket().set_quirks(quirks);
    driver.bucket().set(BucketFaults { conflicts: 40, ..BucketFaults::default() });
    driver.begin()?;
    let cluster_id = driver.consensus(0).map_or(0, |node| node.local_identity().cluster_id);
    let archive = Archive::new(driver.bucket().for_a_command(), cluster_id)
        .with_buggify(crate::simulated::buggify_hook::buggify_with_bug(driver.spec().planted));
    wait_for_repair(driver, &archive)?;
    driver.bucket().set(BucketFaults::default());
    let repairs = repairs(driver);
    driver.require(repairs == 0, Rule::StatusTruth, || "an object counted as written".to_owned());
    set_clocks_wrong(driver, &archive)?;
    let names = driver.bucket().objects().names();
    let segments: Vec<&String> = names.iter().filter(|name| name.contains("/segments/")).collect();
    for name in driver.rng().pick(&[&segments[..1], &segments[..]]).iter() {
        driver.bucket().objects().overwrite(&format!("{name}.partial"), Bytes::from_static(b"x"));
    }
    wait_for_repair(driver, &archive)?;
    let (archived, middle) =
        (restored_revision(&archive, RestoreTarget::Newest), segments[segments.len() / 2]);
    let doomed = *driver.rng().pick(&["", "/segments/", "/bases/", "/parts/", middle.as_str()]);
    driver.bucket().delete_where(|name| name.contains(doomed));
    // Until the repair, an alarm about the archive is true although all clients are served.
    let detail = format!("those with {doomed:?} in their name");
    let loss = driver.record_lasting_fault(FaultKind::LostObjects, &[], &detail);
    let restored = restored_revision(&archive, RestoreTarget::Newest);
    driver.require(restored.is_err() || restored == archived, Rule::StatusTruth, || {
        format!("a restore of the newest point gives {restored:?} in place of {archived:?}")
    });
    if driver.rng().percent(30) {
        driver.cut_all_power();
        driver.heal();
    }
    wait_for_repair(driver, &archive)?;
    driver.end(loss);
    for node in driver.nodes() {
        let status = driver.call(node, async |client| client.backup().await);
        driver.wait("status of the archive", 10_000, |_driver| status.is_ready())?;
        if let Some(Ok(status)) = status.take() {
            require_true_status(driver, &archive, &status.value);
        }
    }
    Ok(())
}

/// How often the leader has found that the archive lost objects.
fn repairs(driver: &mut ScenarioDriver) -> u64 {
    let Some(leader) = driver.leader() else { return 0 };
    let status = driver.call(leader, async |client| client.backup().await);
    driver.run_until(10_000, |_cluster| status.is_ready());
    status.take().and_then(Result::ok).map_or(0, |status| status.value.gaps)
}

/// Waits until a restore has every write that is acknowledged now. One that succeeds must reach the
/// last segment.
fn wait_for_repair(driver: &mut ScenarioDriver, archive: &Archive) -> Result<(), WaitTimeout> {
    driver.wait_for_writes(5)?;
    let wanted = driver.newest_revision();
    let direct = Archive::new(driver.bucket().objects(), archive.cluster_id());
    for _second in 0..REPAIR_MS / 1_000 {
        driver.run_ms(1_000);
        let (restored, held) = (
            restored_revision(archive, RestoreTarget::Newest),
            restored_revision(&direct, RestoreTarget::Newest),
        );
        driver.require(restored.is_err() || restored == held, Rule::StatusTruth, || {
            format!("a restore of the newest point gives {restored:?} in place of {held:?}")
        });
        if restored.is_ok_and(|revision| revision >= wanted) || driver.is_over() {
            return Ok(());
        }
    }
    driver.require(false, Rule::ArchiveComplete, || {
        format!(
            "revision {wanted} cannot be restored: {:?}",
            restored_revision(archive, RestoreTarget::Newest)
        )
    });
    Ok(())
}

/// All wall clocks are wrong by two months for some seconds. A later time must be restored exactly.
fn set_clocks_wrong(driver: &mut ScenarioDriver, archive: &Archive) -> Result<(), WaitTimeout> {
    let by_ms = *driver.rng().pick(&[2, -2]) * MONTH_MS.cast_signed();
    for by_ms in [by_ms, -by_ms] {
        driver.nodes().for_each(|node| driver.jump_clock(node, by_ms));
        driver.wait_for_writes(10)?;
    }
    let before = driver.newest_revision();
    driver.run_ms(50);
    let time_ms = EPOCH_MS + driver.now_us() / 1_000;
    driver.run_ms(50);
    let applied = driver.nodes().filter_map(|node| driver.consensus(node));
    let after =
        applied.map(|node| node.replica.read(mainstay_kv::Store::revision)).max().unwrap_or(0);
    wait_for_repair(driver, archive)?;
    let restored = restored_revision(archive, RestoreTarget::Time(time_ms));
    let is_right = restored.as_ref().is_ok_and(|revision| (before..=after).contains(revision));
    driver.require(is_right, Rule::ArchiveTruth, || {
        format!(
            "at a time between the revisions {before} and {after}, a restore gives {restored:?}"
        )
    });
    Ok(())
}

fn idle(driver: &mut ScenarioDriver) -> Result<(), WaitTimeout> {
    driver.begin()?;
    driver.control().stop();
    driver.run_ms(70_000);
    require_price(driver, 1.0);
    Ok(())
}

/// Requires that the requests of the next three minutes cost less than `dollars` a month at the
/// prices of Amazon S3.
pub(super) fn require_price(driver: &mut ScenarioDriver, dollars: f64) {
    const MS: u64 = 180_000;
    driver.bucket().take_requests();
    driver.run_ms(MS);
    let BilledRequestCounts { puts, lists, gets } = driver.bucket().take_requests();
    let price = ((puts + lists) * 50 + gets * 4) * MONTH_MS / MS / 100_000;
    let price = f64::from(u32::try_from(price).unwrap_or(u32::MAX)) / 100.0;
    let text =
        format!("{puts} puts, {lists} listings and {gets} reads in 3 min: ${price:.2} a month");
    driver.note(text.clone());
    driver.require(price < dollars, Rule::RequestsBounded, || text);
}
