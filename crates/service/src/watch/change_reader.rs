//! Reads all changes of the store, in order and without gaps.
//!
//! They come from the [feed](mainstay_consensus::Feed) of applied entries. Changes that the feed
//! lacks, because the reader fell behind or a snapshot replaced the store, are read from the store.

use std::sync::Arc;

use mainstay_consensus::Replica;
use mainstay_kv::{KeyRange, PartlyReadRevision, QueryError, StoredChanges, StoredRevision};
use mainstay_replica::feed::{AppliedBatch, FeedSubscription};
use mainstay_world::{Buggify, planted};

/// Bytes of changes that are read from the store at a time.
const SLICE_BYTES: usize = 256 * 1024;

/// The source of changes: the store of this node.
pub(crate) trait ChangeSource: Send + Sync + 'static {
    /// Reads whole revisions of the keys of `range` from `from_revision` on, up to about
    /// `bytes_max`. A large revision is read in parts, see
    /// [`Store::stored_changes`](mainstay_kv::Store).
    fn changes_of(
        &self,
        range: &KeyRange,
        from_revision: u64,
        bytes_max: usize,
        unfinished: &mut PartlyReadRevision,
    ) -> Result<StoredChanges, QueryError>;

    /// The store's revision and its compaction revision.
    fn bounds(&self) -> (u64, u64);

    /// Follows all changes after the present revision.
    fn follow_changes(&self) -> FeedSubscription;
}

impl ChangeSource for Replica {
    fn changes_of(
        &self,
        range: &KeyRange,
        from_revision: u64,
        bytes_max: usize,
        unfinished: &mut PartlyReadRevision,
    ) -> Result<StoredChanges, QueryError> {
        self.read(|store| store.stored_changes(range, from_revision, bytes_max, unfinished))
    }

    fn bounds(&self) -> (u64, u64) {
        self.read(|store| (store.revision(), store.compact_revision()))
    }

    fn follow_changes(&self) -> FeedSubscription {
        Self::follow_changes(self)
    }
}

/// A cursor over the store's changes, fed by the feed and, across gaps, by the store.
pub(crate) struct ChangeReader {
    feed: Arc<FeedSubscription>,
    /// The next revision to return. It only grows.
    next_revision: u64,
    /// The next turn of the feed, while revisions before it are read from the store.
    after_gap: Option<AppliedBatch>,
    unfinished: PartlyReadRevision,
}

impl ChangeReader {
    /// Reads the changes after the present revision.
    pub(crate) fn start(source: &dyn ChangeSource) -> Self {
        let feed = source.follow_changes();
        Self {
            next_revision: feed.changes_from(),
            feed: Arc::new(feed),
            after_gap: None,
            unfinished: PartlyReadRevision::default(),
        }
    }

    /// The feed, to wait for the next changes.
    pub(crate) fn feed(&self) -> Arc<FeedSubscription> {
        Arc::clone(&self.feed)
    }

    /// All changes before this revision have been returned.
    pub(crate) const fn next_revision(&self) -> u64 {
        self.next_revision
    }

    /// The next changes; `None` if there are none yet. They may be empty while a large revision is
    /// read in parts.
    ///
    /// # Errors
    /// [`QueryError::Compacted`] if the next changes are lost; [`QueryError::Future`] if the store
    /// was replaced by one that does not have them yet.
    pub(crate) fn next(
        &mut self,
        source: &dyn ChangeSource,
        buggify: &Buggify,
    ) -> Result<Option<Vec<StoredRevision>>, QueryError> {
        let wanted = self.next_revision;
        let Some(mut turn) = self.after_gap.take().or_else(|| self.feed.take()) else {
            return Ok(None);
        };
        if wanted < turn.changes_from {
            self.after_gap = Some(turn);
            let (all, unfinished) = (KeyRange::all(), &mut self.unfinished);
            let missing = source.changes_of(&all, wanted, SLICE_BYTES, unfinished)?;
            self.next_revision = missing.next_revision;
            return Ok(Some(missing.revisions));
        }
        if turn.revision + 1 < wanted {
            // Either these changes were read from the store already, or the store was replaced by
            // an older one.
            let (revision, _) = source.bounds();
            if revision + 1 < wanted {
                return Err(QueryError::Future { wanted, revision });
            }
        }
        planted!(
            buggify,
            DropWatchEvent,
            turn.changes.retain(|it| !it.revision().is_multiple_of(16))
        );
        self.next_revision = wanted.max(turn.revision + 1);
        turn.changes.retain(|changes| changes.revision() >= wanted);
        Ok(Some(turn.changes))
    }
}
