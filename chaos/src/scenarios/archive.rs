//! The cluster is archived while its leaders change and the object store misbehaves.
//!
//! Faults of the object store must not affect clients, and in the end the archive must have every
//! acknowledged write.

use super::{Scenario, usual};
use crate::{
    checkers::Rule,
    cluster::Shape,
    driver::{
        Story, Stuck,
        archive_check::{restore_all, restore_cluster},
    },
    rng::Dice,
    simulated::bucket::BucketHardship,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "archive",
    summary: "the object store of the archive loses answers, is slow and away, and leaders change",
    shape,
    workload: usual,
    story,
};

/// The time limit for the archive to have every acknowledged write, in milliseconds.
const CATCH_UP_MS: u64 = 60_000;

/// Small logs, so that entries are purged as early as allowed.
fn shape(_dice: &mut Dice) -> Shape {
    Shape { log_bytes_min: 16 * 1024, is_archived: true, ..Shape::default() }
}

fn story(story: &mut Story) -> Result<(), Stuck> {
    story.begin()?;
    story.run_ms(2_000);
    let early_revision = story.newest_revision();
    let hard = BucketHardship {
        slow_ms: 300,
        lost_answers: 20,
        late_puts: 30,
        ..BucketHardship::default()
    };
    story.bucket().set(hard);
    story.run_ms(4_000);
    // The leader is cut off from its followers but still reaches the object store; for a while it
    // is the only node that does.
    let leader = story.wait_for_leader()?;
    let cut = story.partition(&[leader]);
    let others: Vec<u32> = story.nodes().filter(|node| *node != leader).collect();
    story.bucket().cut_off(&others);
    story.run_ms(1_500);
    story.bucket().cut_off(&[]);
    story.run_ms(2_500);
    story.end(cut);
    story.wait_for_writes(10)?;
    story.bucket().set(BucketHardship { is_away: true, ..hard });
    story.run_ms(5_000);
    let leader = story.wait_for_leader()?;
    story.kill_process(leader);
    story.run_ms(5_000);
    story.bucket().set(hard);
    story.restart(leader);
    story.run_ms(5_000);
    story.bucket().set(BucketHardship::default());
    story.wait_for_writes(10)?;
    archive_is_whole(story);
    no_revision_goes_back(story, early_revision);
    Ok(())
}

/// Waits until the archive has all writes that are acknowledged now, and restores it.
fn archive_is_whole(story: &mut Story) {
    let wanted = story.newest_revision();
    let mut held = restore_all(story.bucket().objects());
    for _second in 0..CATCH_UP_MS / 1_000 {
        if held.as_ref().is_ok_and(|held| held.revision >= wanted) || story.is_over() {
            break;
        }
        story.run_ms(1_000);
        held = restore_all(story.bucket().objects());
    }
    match held {
        Ok(held) => story.demand(held.revision >= wanted, Rule::ArchiveComplete, || {
            format!("revision {wanted} was acknowledged, the archive ends with {}", held.revision)
        }),
        Err(why) => story.demand(false, Rule::ArchiveTruth, || why),
    }
}

/// Restores a cluster as of `revision`. Every revision that a client has seen must read as
/// compacted there, so that its watch fails instead of waiting or missing changes.
fn no_revision_goes_back(story: &mut Story, revision: u64) {
    let seen = story.newest_revision();
    match restore_cluster(story.bucket().objects(), revision, story.shape()) {
        Ok(store) => story.demand(store.compact_revision() > seen, Rule::Revisions, || {
            format!(
                "clients have seen revision {seen}; a cluster restored to {revision} is at {} and \
                 compacted below {}",
                store.revision(),
                store.compact_revision()
            )
        }),
        Err(why) => story.demand(false, Rule::ArchiveTruth, || why),
    }
}
