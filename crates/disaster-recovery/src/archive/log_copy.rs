//! The archive as a copy of a cluster's log, for a node that starts with damaged entries.

use std::{fmt, sync::Arc};

use mainstay_repair::{ArchivedEntries, ArchivedLog};
use mainstay_world::{BoxFuture, ObjectStore, with_causes};

use crate::{
    Archive, ArchiveError,
    archive::{segment::Segment, survey::ArchiveSurvey},
};

/// Finds entries by their log index in the chains of an object store.
pub struct ArchivedLogCopy(Arc<dyn ObjectStore>);

impl ArchivedLogCopy {
    /// The entries in `store`.
    #[must_use]
    pub const fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self(store)
    }

    async fn find(&self, cluster_id: u64, index: u64) -> Result<Option<Segment>, ArchiveError> {
        let first = Archive::new(Arc::clone(&self.0), cluster_id).without_retries();
        if let Some(segment) = segment_with(&first, index).await? {
            return Ok(Some(segment));
        }
        for chain in ArchiveSurvey::take(&first).await?.chains_written_by(cluster_id) {
            if let Some(segment) = segment_with(&first.sibling(chain), index).await? {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }
}

impl ArchivedLog for ArchivedLogCopy {
    fn entries_around(
        &self,
        cluster_id: u64,
        index: u64,
    ) -> BoxFuture<'_, std::io::Result<Option<ArchivedEntries>>> {
        Box::pin(async move {
            let found = self
                .find(cluster_id, index)
                .await
                .map_err(|error| std::io::Error::other(with_causes(&error)))?;
            Ok(found.map(|segment| ArchivedEntries {
                before: segment.from.position,
                entries: segment.entries().to_vec(),
            }))
        })
    }
}

impl fmt::Debug for ArchivedLogCopy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("ArchivedLogCopy").field(&self.0.location()).finish()
    }
}

/// The sound segment with the entry at `index`.
async fn segment_with(archive: &Archive, index: u64) -> Result<Option<Segment>, ArchiveError> {
    let found = first_segment_where_not(archive, |it| it.to.position.index < index).await?;
    Ok(found.filter(|segment| segment.from.position.index < index))
}

/// The first sound segment for which `is_before` is false, by a binary search. It must be true for all
/// segments up to some number, and for no later one.
pub(crate) async fn first_segment_where_not(
    archive: &Archive,
    is_before: impl Fn(&Segment) -> bool,
) -> Result<Option<Segment>, ArchiveError> {
    let (mut low, mut high) = (1, archive.newest_segment(0).await?.unwrap_or(0));
    let mut found = None;
    while low <= high {
        let middle = low.midpoint(high);
        match first_sound(archive, middle, high).await? {
            Some(segment) if is_before(&segment) => low = segment.number + 1,
            later => (found, high) = (later.or(found), middle - 1),
        }
    }
    Ok(found)
}

/// The first segment with a number from `low` to `high` that is there and can be read.
pub(crate) async fn first_sound(
    archive: &Archive,
    low: u64,
    high: u64,
) -> Result<Option<Segment>, ArchiveError> {
    let mut next = Some(low);
    while let Some(number) = next.filter(|number| *number <= high) {
        match archive.segment(number).await {
            Ok(Some((segment, _digest))) => return Ok(Some(segment)),
            Ok(None) | Err(ArchiveError::Object { .. }) => {}
            Err(error) => return Err(error),
        }
        next = archive.segments_after(number).await?.into_iter().find(|later| *later > number);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use mainstay_storage::{Identity, LogEntry, LogPosition};
    use mainstay_world::{MemoryObjectStore, Scope};

    use super::*;
    use crate::archive::{point::RestorePoint, segment::ChainTail};

    /// Segment `number` has the entries `2 * number + 1` and `2 * number + 2`.
    fn segment(number: u64) -> Segment {
        let written_by = Identity { cluster_id: 7, node_id: 2, epoch: 1 };
        let point = |index| {
            let position = LogPosition { index, term: 1 };
            RestorePoint { position, sequence: index, wall_ms: 9, state: None }
        };
        let entry = |index| LogEntry { index, term: 1, payload: Bytes::from_static(b"x") };
        let (from, to) = (2 * number, 2 * number + 2);
        let entries = vec![entry(to - 1), entry(to)];
        Segment { number, ..ChainTail::next(None, written_by, point(from), point(to), entries) }
    }

    #[tokio::test]
    async fn an_entry_is_found_among_deleted_and_damaged_segments() {
        let test = async {
            let store: Arc<dyn ObjectStore> = Arc::new(MemoryObjectStore::default());
            let (archive, sound) = (Archive::new(Arc::clone(&store), 7), [4, 5, 8, 9, 10]);
            let deadline = Duration::from_secs(60);
            for number in sound {
                archive.create_segment(Arc::new(segment(number)), deadline).await.expect("stored");
            }
            let garbage = Bytes::from_static(b"garbage");
            archive.create(&archive.names().segment(6), garbage, deadline).await.expect("stored");
            let copy = ArchivedLogCopy::new(store);
            for index in 1..25 {
                let number = Some((index - 1) / 2).filter(|number| sound.contains(number));
                let found = copy.entries_around(7, index).await.expect("the store responds");
                let before = found.map(|found| found.before.index);
                assert_eq!(before, number.map(|number| 2 * number), "entry {index}");
            }
        };
        Scope::production().run(Box::pin(test)).await;
    }
}
