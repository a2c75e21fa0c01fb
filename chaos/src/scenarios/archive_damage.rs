//! The archive of a cluster is damaged by others, and what an idle one costs.
//!
//! Whatever a status or a restore calls complete must be so, and the cluster repairs the archive by
//! itself.

use bytes::Bytes;
use mainstay_disaster_recovery::{Archive, Target};

use super::{Scenario, usual};
use crate::{
    checkers::Rule,
    cluster::Shape,
    driver::{
        Story, Stuck,
        archive_check::{demand_status_is_true, restored_revision},
    },
    rng::Dice,
    simulated::{
        addresses::EPOCH_MS,
        bucket::{BucketHardship, Quirks, Requests},
    },
    workload::Workload,
};

pub(super) const DAMAGE: Scenario = Scenario {
    name: "archive-damage",
    summary: "objects of the archive are deleted or foreign, listings and puts lie, clocks jump",
    shape: |_dice| Shape { is_archived: true, ..Shape::default() },
    workload: few_calls,
    story: damage,
};

pub(super) const IDLE: Scenario = Scenario {
    name: "archive-idle",
    summary: "an idle cluster with an archive; the timeline has the price of its requests",
    shape: |_dice| Shape { is_archived: true, ..Shape::default() },
    workload: |dice| Workload { holders: 0, ..few_calls(dice) },
    story: idle,
};

/// The time limit for the repair of lost objects, in milliseconds: that for the alarm, which the
/// repair follows.
const REPAIR_MS: u64 = 60_000;

const MONTH_MS: u64 = 730 * 60 * 60 * 1_000;

fn few_calls(dice: &mut Dice) -> Workload {
    Workload { workers: 2, think_ms: 100..=600, holders: 1, residents: 0, ..usual(dice) }
}

fn damage(story: &mut Story) -> Result<(), Stuck> {
    let quirks = Quirks::any(story.dice());
    story.bucket().set_quirks(quirks);
    story.bucket().set(BucketHardship { conflicts: 40, ..BucketHardship::default() });
    story.begin()?;
    let cluster_id = story.consensus(0).map_or(0, |node| node.status().cluster_id);
    let archive = Archive::new(story.bucket().for_a_command(), cluster_id)
        .with_buggify(crate::simulated::buggify_hook::planting(story.shape().planted));
    wait_for_repair(story, &archive)?;
    story.bucket().set(BucketHardship::default());
    let repairs = repairs(story);
    story.demand(repairs == 0, Rule::StatusTruth, || "an object counted as written".to_owned());
    set_clocks_wrong(story, &archive)?;
    let names = story.bucket().objects().names();
    let segments: Vec<&String> = names.iter().filter(|name| name.contains("/segments/")).collect();
    for name in story.dice().pick(&[&segments[..1], &segments[..]]).iter() {
        story.bucket().objects().overwrite(&format!("{name}.partial"), Bytes::from_static(b"x"));
    }
    wait_for_repair(story, &archive)?;
    let (archived, middle) =
        (restored_revision(&archive, Target::Newest), segments[segments.len() / 2]);
    let doomed = *story.dice().pick(&["", "/segments/", "/bases/", "/parts/", middle.as_str()]);
    story.note(format!("objects with {doomed:?} in their name are deleted"));
    story.bucket().delete_where(|name| name.contains(doomed));
    let restored = restored_revision(&archive, Target::Newest);
    story.demand(restored.is_err() || restored == archived, Rule::StatusTruth, || {
        format!("a restore of the newest point gives {restored:?} in place of {archived:?}")
    });
    if story.dice().percent(30) {
        story.cut_all_power();
        story.heal();
    }
    wait_for_repair(story, &archive)?;
    for node in story.nodes() {
        let status = story.call(node, async |client| client.backup().await);
        story.wait("status of the archive", 10_000, |_story| status.is_ready())?;
        if let Some(Ok(status)) = status.take() {
            demand_status_is_true(story, &archive, &status.value);
        }
    }
    Ok(())
}

/// How often the leader has found that the archive lost objects.
fn repairs(story: &mut Story) -> u64 {
    let Some(leader) = story.leader() else { return 0 };
    let status = story.call(leader, async |client| client.backup().await);
    story.run_until(10_000, |_cluster| status.is_ready());
    status.take().and_then(Result::ok).map_or(0, |status| status.value.gaps)
}

/// Waits until a restore has every write that is acknowledged now. One that succeeds must reach the
/// last segment.
fn wait_for_repair(story: &mut Story, archive: &Archive) -> Result<(), Stuck> {
    story.wait_for_writes(5)?;
    let wanted = story.newest_revision();
    let direct = Archive::new(story.bucket().objects(), archive.cluster_id());
    for _second in 0..REPAIR_MS / 1_000 {
        story.run_ms(1_000);
        let (restored, held) = (
            restored_revision(archive, Target::Newest),
            restored_revision(&direct, Target::Newest),
        );
        story.demand(restored.is_err() || restored == held, Rule::StatusTruth, || {
            format!("a restore of the newest point gives {restored:?} in place of {held:?}")
        });
        if restored.is_ok_and(|revision| revision >= wanted) || story.is_over() {
            return Ok(());
        }
    }
    story.demand(false, Rule::ArchiveComplete, || {
        format!(
            "revision {wanted} cannot be restored: {:?}",
            restored_revision(archive, Target::Newest)
        )
    });
    Ok(())
}

/// All wall clocks are wrong by two months for some seconds. A later time must be restored exactly.
fn set_clocks_wrong(story: &mut Story, archive: &Archive) -> Result<(), Stuck> {
    let by_ms = *story.dice().pick(&[2, -2]) * MONTH_MS.cast_signed();
    for by_ms in [by_ms, -by_ms] {
        story.nodes().for_each(|node| story.jump_clock(node, by_ms));
        story.wait_for_writes(10)?;
    }
    let before = story.newest_revision();
    story.run_ms(50);
    let time_ms = EPOCH_MS + story.now_us() / 1_000;
    story.run_ms(50);
    let applied = story.nodes().filter_map(|node| story.consensus(node));
    let after = applied.map(|node| node.read(mainstay_kv::Store::revision)).max().unwrap_or(0);
    wait_for_repair(story, archive)?;
    let restored = restored_revision(archive, Target::Time(time_ms));
    let is_right = restored.as_ref().is_ok_and(|revision| (before..=after).contains(revision));
    story.demand(is_right, Rule::ArchiveTruth, || {
        format!(
            "at a time between the revisions {before} and {after}, a restore gives {restored:?}"
        )
    });
    Ok(())
}

fn idle(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.orders().stop();
    story.run_ms(70_000);
    demand_price(story, 1.0);
    Ok(())
}

/// Demands that the requests of the next three minutes cost less than `dollars` a month at the prices
/// of Amazon S3.
pub(super) fn demand_price(story: &mut Story, dollars: f64) {
    const MS: u64 = 180_000;
    story.bucket().take_requests();
    story.run_ms(MS);
    let Requests { puts, lists, gets } = story.bucket().take_requests();
    let price = ((puts + lists) * 50 + gets * 4) * MONTH_MS / MS / 100_000;
    let price = f64::from(u32::try_from(price).unwrap_or(u32::MAX)) / 100.0;
    let text =
        format!("{puts} puts, {lists} listings and {gets} reads in 3 min: ${price:.2} a month");
    story.note(text.clone());
    story.demand(price < dollars, Rule::RequestsBounded, || text);
}
