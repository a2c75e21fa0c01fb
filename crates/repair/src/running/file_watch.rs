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

/// The files that a start needs and would not find. The newest segment comes first, since
/// writes go there.
pub(crate) async fn missing_files(node: &RunningNode) -> std::io::Result<Vec<Damage>> {
    let place = |file| FileDamage { file, offset: 0 };
    let mut missing = node.storage.missing_files().await?;
    let segments = missing.partition_point(|file| matches!(file, MissingFile::Segment(_)));
    missing[..segments].reverse();
    let damage = missing.into_iter().map(|missing| match missing {
        MissingFile::Segment(file) => Damage::Log(place(file)),
        MissingFile::Snapshot(file) => Damage::Snapshot(place(file)),
        MissingFile::Values(file) => Damage::Value(place(file)),
        MissingFile::Small(file) => Damage::SmallFile(place(file)),
    });
    Ok(damage.collect())
}

pub(crate) async fn damaged_secret(node: &RunningNode) -> Option<Damage> {
    let place = FileDamage { file: PEER_SECRET_FILE.to_owned(), offset: 0 };
    node.member.identity.secret.is_file_damaged().await.then_some(Damage::SmallFile(place))
}

/// Reports files that are removed while the node runs. It only reads the directory.
pub(crate) async fn follow_removals(node: &RunningNode) {
    let (mut checked, mut skipped) = (None, 0);
    loop {
        world::sleep_aligned(PRESENCE_INTERVAL).await;
        let synced = node.storage.progress().synced;
        if std::mem::replace(&mut checked, synced) == synced && skipped + 1 < IDLE_INTERVALS {
            skipped += 1;
            continue;
        }
        skipped = 0;
        let mut missing = missing_files(node).await.unwrap_or_default();
        if !missing.is_empty() {
            missing.extend(damaged_secret(node).await);
        }
        for damage in missing {
            node.store.damage().report(damage);
        }
    }
}

/// Reports the damage that ordinary reads meet: replication, downloads and the archive.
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
