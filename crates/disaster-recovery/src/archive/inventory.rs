//! Checks that the objects are there that a restore needs, and so which points can be restored.
//!
//! It lists names and reads the descriptions of bases; contents are read by drills and by
//! [`verify`](crate::verify). An object that a listing lacks is fetched before it counts as
//! missing.

use std::collections::BTreeSet;

use crate::{
    Archive, ArchiveError,
    archive::{
        base::BaseSnapshot, object_names::BaseSnapshotName, point::RestorePoint, readable,
        segment::ChainTail,
    },
};

/// The most objects that are fetched because a listing lacks them; more count as missing.
const UNLISTED_MAX: usize = 1_000;

/// The result of an inventory.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChainInventory {
    /// The oldest and the newest base from which the tail can be restored.
    pub(crate) bases: Option<(BaseSnapshot, BaseSnapshot)>,
    /// Why the tail cannot be restored from the newest base; `None` also without any base.
    pub(crate) damage: Option<ArchiveError>,
    /// Whether the tail itself is missing.
    pub(crate) lacks_tail: bool,
}

impl ChainInventory {
    /// Checks all bases and segments of the run that ends with `tail`.
    pub(crate) async fn full(archive: &Archive, tail: &ChainTail) -> Result<Self, ArchiveError> {
        let hole = last_missing(archive, tail.unbroken_since, tail.number).await?;
        let first = hole.map_or(tail.unbroken_since, |hole| hole + 1);
        let mut names = archive.bases().await?;
        names.retain(|base| tail.end.is_none() || base.index <= tail.to.position.index);
        let mut inventory = Self { lacks_tail: hole == Some(tail.number), ..Self::default() };
        if inventory.lacks_tail {
            inventory.damage = Some(archive.missing_segment(tail.number));
            return Ok(inventory);
        }
        let mut newest = None;
        while let Some(name) = names.pop() {
            match usable(archive, &name, first).await {
                Ok(base) => {
                    newest = Some(base);
                    break;
                }
                Err(error @ ArchiveError::Store { .. }) => return Err(error),
                Err(damage) => drop(inventory.damage.get_or_insert(damage)),
            }
        }
        let Some(newest) = newest else { return Ok(inventory) };
        for name in &names {
            match usable(archive, name, first).await {
                Ok(oldest) if lies_before_a_gap(archive, &oldest, tail).await? => {}
                Ok(oldest) => return Ok(Self { bases: Some((oldest, newest)), ..inventory }),
                Err(error @ ArchiveError::Store { .. }) => return Err(error),
                Err(_unusable) => {}
            }
        }
        Ok(Self { bases: Some((newest.clone(), newest)), ..inventory })
    }

    /// Checks only what `tail` needs and that the oldest base is still there, in two listings if
    /// few segments follow the newest base. Anything amiss leads to a full inventory.
    pub(crate) async fn repeat(
        self,
        archive: &Archive,
        tail: &ChainTail,
    ) -> Result<Self, ArchiveError> {
        if let (Some((oldest, newest)), None) = (&self.bases, &self.damage)
            && archive.base(&oldest.name).await.is_ok()
            && usable(archive, &newest.name, tail.unbroken_since).await.is_ok()
            && last_missing(archive, newest.next_segment.min(tail.number), tail.number)
                .await?
                .is_none()
        {
            return Ok(self);
        }
        Self::full(archive, tail).await
    }

    /// This inventory, to be [repeated](Self::repeat) for the newest base that there is now.
    pub(crate) async fn with_newest_base(
        mut self,
        archive: &Archive,
    ) -> Result<Self, ArchiveError> {
        let newest = archive.newest_base().await?;
        self.bases = self.bases.map(|(oldest, _before)| oldest).zip(newest);
        Ok(self)
    }

    /// The points from the first to the last that can be restored of a chain that has ended.
    pub(crate) async fn of_ended(
        archive: &Archive,
    ) -> Result<Option<[RestorePoint; 2]>, ArchiveError> {
        let tail = match archive.tail(0).await {
            Ok(Some(tail)) => tail,
            Err(error @ ArchiveError::Store { .. }) => return Err(error),
            Ok(None) | Err(_) => return Ok(None),
        };
        let bases = Self::full(archive, &tail).await?.bases;
        Ok(bases.map(|(oldest, _newest)| [oldest.at, tail.to]))
    }
}

/// Whether entries after `base` are not known to be in the run that ends with `tail`. A base from
/// before a gap can name the same next segment as the one that closes it.
async fn lies_before_a_gap(
    archive: &Archive,
    base: &BaseSnapshot,
    tail: &ChainTail,
) -> Result<bool, ArchiveError> {
    if base.next_segment != tail.unbroken_since {
        return Ok(false);
    }
    let next = readable(archive.segment(base.next_segment).await)?.ok().flatten();
    Ok(next.is_none_or(|(next, _digest)| next.from.position.index > base.at.position.index))
}

/// The base `name`, if it has all its parts and needs no segment before `first`.
pub(super) async fn usable(
    archive: &Archive,
    name: &BaseSnapshotName,
    first: u64,
) -> Result<BaseSnapshot, ArchiveError> {
    let base = archive.base(name).await?;
    if base.next_segment < first {
        return Err(archive.missing_segment(first - 1));
    }
    let (directory, mut listed) = (archive.names().parts(name), BTreeSet::new());
    for number in 0..base.parts.len() {
        let part = archive.names().part(name, number);
        if listed.last() < Some(&part) {
            let after = listed.last().cloned().unwrap_or_default();
            listed.extend(archive.list(&directory, &after).await?);
        }
        if !listed.contains(&part) && archive.fetch_part(&part).await?.is_none() {
            return Err(ArchiveError::Missing { name: part });
        }
    }
    Ok(base)
}

/// The highest number from `first` to `last` that has no segment.
async fn last_missing(
    archive: &Archive,
    first: u64,
    last: u64,
) -> Result<Option<u64>, ArchiveError> {
    let (mut unlisted, mut next) = (Vec::new(), first);
    while next <= last {
        let page = archive.segments_after(next - 1).await?;
        for number in if page.is_empty() { vec![last + 1] } else { page } {
            if number > next {
                unlisted.push(next..number.min(last + 1));
            }
            next = number + 1;
        }
    }
    for (fetched, number) in unlisted.into_iter().flatten().rev().enumerate() {
        if fetched == UNLISTED_MAX || archive.fetch_segment(number).await?.is_none() {
            return Ok(Some(number));
        }
    }
    Ok(None)
}
