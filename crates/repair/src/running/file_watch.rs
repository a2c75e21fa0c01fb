//! Finds damage to files between two passes of the scrub: files that are gone, and what ordinary
//! reads meet.

use std::time::Duration;

use mainstay_replica::damage::{Damage, FileDamage};
use mainstay_storage::{MissingFile, PEER_SECRET_FILE, StorageFailure};
use mainstay_world as world;

use crate::running::RunningNode;

/// How often a node that writes checks that its files still exist.
const PRESENCE_INTERVAL: Duration = Duration::from_secs(1);

/// An idle node checks only once in this many intervals, since each check wakes a disk thread.
const IDLE_INTERVALS: u32 = 3;

/// Lists the files that a restart would need but that are gone, each as damage. Log segments come
/// first, and the newest before the others, since writes go there.
pub(crate) async fn missing_files(node: &RunningNode) -> std::io::Result<Vec<Damage>> {
    let at_file_start = |file| FileDamage { file, offset: 0 };
    let mut missing = node.storage.missing_files().await?;
    // The storage lists the log segments first, from oldest to newest.
    let segment_count = missing.partition_point(|file| matches!(file, MissingFile::Segment(_)));
    missing[..segment_count].reverse();
    let damage = missing.into_iter().map(|missing| match missing {
        MissingFile::Segment(file) => Damage::Log(at_file_start(file)),
        MissingFile::Snapshot(file) => Damage::Snapshot(at_file_start(file)),
        MissingFile::Values(file) => Damage::Value(at_file_start(file)),
        MissingFile::Small(file) => Damage::SmallFile(at_file_start(file)),
    });
    Ok(damage.collect())
}

/// Reads the file of the cluster's secret, and returns the damage if it is not intact.
pub(crate) async fn damaged_secret(node: &RunningNode) -> Option<Damage> {
    let place = FileDamage { file: PEER_SECRET_FILE.to_owned(), offset: 0 };
    node.member.identity.secret.is_file_damaged().await.then_some(Damage::SmallFile(place))
}

/// Lists the data directory periodically, and reports files that have been removed as damage.
pub(crate) async fn follow_removals(node: &RunningNode) {
    let mut synced_before = None;
    let mut intervals_unchecked = 0;
    loop {
        world::sleep_aligned(PRESENCE_INTERVAL).await;
        intervals_unchecked += 1;
        let synced = node.storage.progress().synced;
        let is_idle = synced == synced_before;
        synced_before = synced;
        // A node that writes nothing checks less often, since each check wakes a disk thread.
        if is_idle && intervals_unchecked < IDLE_INTERVALS {
            continue;
        }
        intervals_unchecked = 0;
        let mut missing = missing_files(node).await.unwrap_or_default();
        // `missing_files` does not check the file with the cluster's secret. If other files are
        // gone, that one may have been removed too.
        if !missing.is_empty() {
            missing.extend(damaged_secret(node).await);
        }
        for damage in missing {
            node.store.damage().report(damage);
        }
    }
}

/// Reports the damage to the log and the newest snapshot that ordinary reads run into, such as
/// those for replication, downloads and the archive. Runs until the storage closes.
pub(crate) async fn follow_reads(node: &RunningNode) {
    let mut failure = node.storage.failure();
    let mut snapshots = node.storage.snapshot_damage();
    let reports = node.store.damage();
    loop {
        if let Some(StorageFailure::Damaged { file, offset, .. }) = failure.borrow().clone() {
            reports.report(Damage::Log(FileDamage { file, offset }));
        }
        let newest = node.storage.snapshot().map(|info| info.file_name);
        if let Some((file, offset)) = snapshots.borrow().clone()
            && newest.as_ref() == Some(&file)
        {
            reports.report(Damage::Snapshot(FileDamage { file, offset }));
        }
        tokio::select! {
            biased;
            changed = failure.changed() => if changed.is_err() { return },
            changed = snapshots.changed() => if changed.is_err() { return },
        }
    }
}
