//! Deletes the objects that the retention rule does not keep.
//!
//! An object is deleted before those that it refers to, so that an interruption leaves objects that
//! nothing refers to, which the next run finds, and never a base without its content.

use tracing::info;

use crate::{
    Archive, ArchiveError,
    archive::{
        base::BaseSnapshot,
        inventory::usable,
        object_names::BaseSnapshotName,
        retention::{DAY_MS, ExpiredObjects, RetentionRule, age_ms},
    },
};

/// The parts of a base without a list may belong to an upload that is still running, on any node.
/// No upload takes longer than this.
const UPLOAD_DAYS_MAX: u64 = 2;

/// Deletes the objects that `rule` does not keep at `now_ms`. `newest` is the number of a segment
/// that is known to exist; none from there on is deleted.
pub(crate) async fn clean_up(
    archive: &Archive,
    rule: RetentionRule,
    now_ms: u64,
    newest: u64,
) -> Result<(), ArchiveError> {
    let bases = archive.bases().await?;
    if let Some((expired, needed)) = expired_before(archive, rule, bases.clone(), now_ms).await? {
        for base in &expired {
            delete_base(archive, base).await?;
        }
        delete_segments(archive, needed.next_segment.min(newest)).await?;
        delete_initial(archive).await?;
    }
    delete_unfinished(archive, &bases, now_ms).await
}

/// The expired ones of `bases`, and the base from which the oldest retained point is restored. One
/// that is damaged or lacks a part is passed over, so that what can stand in for it is kept.
async fn expired_before(
    archive: &Archive,
    rule: RetentionRule,
    mut bases: Vec<BaseSnapshotName>,
    now_ms: u64,
) -> Result<Option<(Vec<BaseSnapshotName>, BaseSnapshot)>, ArchiveError> {
    loop {
        let ExpiredObjects { bases: expired, oldest_needed } = rule.expired(&bases, now_ms);
        let Some(name) = oldest_needed else { return Ok(None) };
        match usable(archive, &name, 1).await {
            Ok(needed) => return Ok(Some((expired, needed))),
            Err(error @ ArchiveError::Store { .. }) => return Err(error),
            Err(_damaged) => bases.retain(|base| *base != name),
        }
    }
}

/// Cleans up a chain that has ended. Once its end is older than the retention of daily bases, only
/// END and the report of lost writes are left. `later` are the bases of the chains after it, which
/// give its age; its own are inserted before them.
pub(crate) async fn clean_up_ended(
    archive: &Archive,
    rule: RetentionRule,
    now_ms: u64,
    later: &mut Vec<BaseSnapshotName>,
) -> Result<(), ArchiveError> {
    let (age_days, bases) = (age_ms(later, now_ms) / DAY_MS, archive.bases().await?);
    later.splice(..0, bases.iter().copied());
    if archive.segments_after(0).await?.len() <= 1 && bases.is_empty() {
        return Ok(());
    }
    let ended = archive.end().await?.zip(archive.newest_segment(0).await?);
    let Some((_end, newest)) = ended else { return Ok(()) };
    clean_up(archive, rule, now_ms, newest).await?;
    if age_days >= rule.every_point_days {
        delete_initial(archive).await?;
        delete_segments(archive, newest).await?;
    }
    if age_days >= rule.every_point_days.max(rule.daily_base_days) {
        for base in archive.bases().await? {
            delete_base(archive, &base).await?;
        }
    }
    Ok(())
}

async fn delete_base(archive: &Archive, base: &BaseSnapshotName) -> Result<(), ArchiveError> {
    info!(%base, "a base of the archive has reached its age and is deleted");
    archive.delete(&archive.names().base(base)).await?;
    delete_directory(archive, &archive.names().parts(base)).await
}

/// Deletes the initial base of a chain, if it has one. Its description sorts before its parts.
async fn delete_initial(archive: &Archive) -> Result<(), ArchiveError> {
    delete_directory(archive, &archive.names().initial().directory()).await
}

/// Deletes the segments before `end`.
async fn delete_segments(archive: &Archive, end: u64) -> Result<(), ArchiveError> {
    let mut after = 0;
    loop {
        let mut page = archive.segments_after(after).await?;
        page.retain(|number| *number < end);
        let (Some(first), Some(last)) = (page.first(), page.last()) else { return Ok(()) };
        for number in &page {
            archive.delete(&archive.names().segment(*number)).await?;
        }
        info!(first, last, "segments of the archive have reached their age and are deleted");
        after = *last;
    }
}

/// Deletes all objects in a directory, in the order of their names.
async fn delete_directory(archive: &Archive, directory: &str) -> Result<(), ArchiveError> {
    for name in archive.list_all(directory).await? {
        archive.delete(&name).await?;
    }
    Ok(())
}

/// Deletes the parts of bases whose upload was given up long ago.
async fn delete_unfinished(
    archive: &Archive,
    complete: &[BaseSnapshotName],
    now_ms: u64,
) -> Result<(), ArchiveError> {
    for base in archive.bases_with_parts().await? {
        let Err(at) = complete.binary_search(&base) else { continue };
        // The listing may have missed a complete base.
        if age_ms(&[&[base], &complete[at..]].concat(), now_ms) > UPLOAD_DAYS_MAX * DAY_MS
            && matches!(archive.base(&base).await, Err(ArchiveError::Missing { .. }))
        {
            info!(%base, "an unfinished base of the archive is deleted");
            delete_directory(archive, &archive.names().parts(&base)).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use bytes::Bytes;
    use mainstay_storage::{Identity, LogEntry, LogPosition};
    use mainstay_world::MemoryObjectStore;

    use super::*;
    use crate::archive::{
        base::BaseSnapshotPart,
        inventory::ChainInventory,
        point::{RestorePoint, StoreFingerprint},
        segment::{ChainEnd, ChainTail, Segment, SegmentContent},
    };

    const WRITTEN_BY: Identity = Identity { cluster_id: 1, node_id: 2, epoch: 1 };

    fn point(index: u64, day: u64) -> RestorePoint {
        let state = Some(StoreFingerprint { revision: index, hash: 1 });
        let position = LogPosition { index, term: 1 };
        RestorePoint { position, sequence: index, wall_ms: day * DAY_MS, state }
    }

    async fn add_base(archive: &Archive, day: u64, next_segment: u64) {
        add_base_at(archive, point(next_segment, day), next_segment).await;
    }

    async fn add_base_at(archive: &Archive, at: RestorePoint, next_segment: u64) {
        let name = BaseSnapshotName { index: at.position.index, wall_ms: at.wall_ms, upload: 7 };
        let (part, bytes) = BaseSnapshotPart::pack(b"content");
        let base =
            BaseSnapshot { written_by: WRITTEN_BY, name, at, next_segment, parts: vec![part] };
        let deadline = Duration::from_secs(1);
        archive.create(&archive.names().part(&name, 0), bytes, deadline).await.expect("is new");
        let object = archive.names().base(&name);
        archive.create(&object, base.to_bytes(), deadline).await.expect("is new");
    }

    /// A chain with a segment and a base a day, and an end.
    async fn chain(days: u64) -> (Arc<MemoryObjectStore>, Archive) {
        let store = Arc::new(MemoryObjectStore::default());
        let archive = Archive::new(Arc::clone(&store) as _, 1);
        let mut tail: Option<ChainTail> = None;
        for day in 1..=days {
            add_base(&archive, day, day).await;
            let entry = LogEntry { index: day + 1, term: 1, payload: Bytes::from_static(b"x") };
            let (from, to) = (point(day, day), point(day + 1, day));
            let mut segment = ChainTail::next(tail.as_ref(), WRITTEN_BY, from, to, vec![entry]);
            if day == days {
                let end = ChainEnd {
                    successor: 2,
                    successor_epoch: 2,
                    wall_ms: day * DAY_MS,
                    kind: crate::ChainEndKind::Failover,
                };
                segment = Segment { from: to, to, content: SegmentContent::End(end), ..segment };
            }
            let written =
                archive.create_segment(segment.clone().into(), Duration::from_secs(1)).await;
            let digest = written.expect("it is written").expect("its number is free");
            tail = Some(ChainTail::of(&segment, digest));
        }
        (store, archive)
    }

    #[tokio::test(start_paused = true)]
    async fn retained_points_can_be_restored_and_the_end_is_kept() {
        let (store, archive) = chain(50).await;
        let rule = RetentionRule { every_point_days: 7, daily_base_days: 30 };
        let now = 50 * DAY_MS;
        clean_up(&archive, rule, now, 50).await.expect("it cleans up");
        // Base 43 and everything since; of the days before, the bases from 20 on.
        let days: Vec<u64> = archive
            .bases()
            .await
            .expect("lists")
            .iter()
            .map(|base| base.wall_ms / DAY_MS)
            .collect();
        assert_eq!(days, (20..=50).collect::<Vec<_>>());
        assert_eq!(archive.segments_after(0).await.expect("lists"), (43..=50).collect::<Vec<_>>());
        let before = store.names();
        clean_up(&archive, rule, now, 50).await.expect("it cleans up");
        assert_eq!(store.names(), before);
        // Years later without a write.
        clean_up(&archive, rule, now * 100, 50).await.expect("it cleans up");
        let (last, _digest) = archive.segment(50).await.expect("reads").expect("it is kept");
        assert!(last.end().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn what_can_stand_in_for_a_damaged_base_is_kept() {
        let (_store, archive) = chain(50).await;
        let damaged = archive.bases().await.expect("lists")[42];
        archive.delete(&archive.names().part(&damaged, 0)).await.expect("is there");
        let rule = RetentionRule { every_point_days: 7, daily_base_days: 7 };
        clean_up(&archive, rule, 50 * DAY_MS, 50).await.expect("it cleans up");
        assert_eq!(archive.bases().await.expect("lists")[0].wall_ms, 42 * DAY_MS);
        assert_eq!(archive.segments_after(0).await.expect("lists")[0], 42);
    }

    #[tokio::test(start_paused = true)]
    async fn the_initial_base_expires_with_the_first_segments() {
        let (_store, archive) = chain(9).await;
        add_base(&archive.initial(), 0, 1).await;
        for (day, left) in [(7, 1), (9, 0)] {
            clean_up(&archive, RetentionRule::default(), day * DAY_MS, 9).await.expect("cleans up");
            assert_eq!(archive.initial().bases().await.expect("lists").len(), left);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_inventory_does_not_call_the_points_of_a_gap_restorable() {
        let archive = Archive::new(Arc::new(MemoryObjectStore::default()), 1);
        add_base_at(&archive, point(1, 1), 1).await;
        add_base_at(&archive, point(5, 2), 1).await;
        let entry = LogEntry { index: 6, term: 1, payload: Bytes::from_static(b"x") };
        let segment = ChainTail::next(None, WRITTEN_BY, point(5, 2), point(6, 2), vec![entry]);
        let written = archive.create_segment(segment.clone().into(), Duration::from_secs(1)).await;
        let tail = ChainTail::of(&segment, written.expect("is written").expect("is free"));
        let inventory = ChainInventory::full(&archive, &tail).await.expect("it lists");
        assert_eq!(inventory.bases.map(|(oldest, _newest)| oldest.at), Some(point(5, 2)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_chain_that_has_ended_ages_until_only_its_end_is_left() {
        let (store, archive) = chain(3).await;
        // Three segments, and three bases of two objects each.
        for (day, objects) in [(7, 9), (10, 7), (33, 1)] {
            let base = |day| BaseSnapshotName { index: day, wall_ms: day * DAY_MS, upload: 7 };
            let mut later = (3..=day).map(base).collect();
            clean_up_ended(&archive, RetentionRule::default(), day * DAY_MS, &mut later)
                .await
                .expect("it cleans up");
            assert_eq!(store.names().len(), objects, "on day {day}");
        }
        assert!(archive.end().await.expect("reads").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_base_after_the_end_does_not_count() {
        let (_store, archive) = chain(3).await;
        add_base(&archive, 4, 9).await;
        assert_eq!(archive.usable_bases().await.expect("lists").len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn parts_of_an_unfinished_base_are_deleted_once_nobody_can_be_writing_it() {
        let (store, archive) = chain(3).await;
        let unfinished = BaseSnapshotName { index: 9, wall_ms: 3 * DAY_MS, upload: 8 };
        let part = archive.names().part(&unfinished, 0);
        store.overwrite(&part, Bytes::from_static(b"content"));
        let rule = RetentionRule::default();
        clean_up(&archive, rule, 60 * DAY_MS, 3).await.expect("a wrong clock");
        add_base(&archive, 4, 10).await;
        clean_up(&archive, rule, 5 * DAY_MS, 3).await.expect("it cleans up");
        assert!(store.names().contains(&part));
        clean_up(&archive, rule, 5 * DAY_MS + 1, 3).await.expect("it cleans up");
        assert!(!store.names().contains(&part));
        assert_eq!(archive.bases().await.expect("lists").len(), 4);
    }
}
