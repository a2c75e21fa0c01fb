//! Applies the entries of an archive on top of a base, up to the target.

use std::io;

use mainstay_consensus::{Versions, apply_loading};
use mainstay_kv::{Command, Envelope, HighWaterMarks, Proposal, Store};
use mainstay_storage::LogPosition;

use crate::{
    archive::{
        Archive, ArchiveError,
        base::BaseSnapshot,
        point::{RestorePoint, StoreFingerprint},
        site_record::SiteRecord,
    },
    restore::{
        ProgressCallback, RestoreFailureCause, RestoreProgress, RestoreTarget, RestoredState,
        read_ahead::{DecodedEntry, DecodedSegment, SegmentReadAhead},
        scratch::ValueScratch,
        target::ReplayAction,
    },
    sabotage,
};

/// How many of the last segments may be damaged.
const NEWEST_TRIED_MAX: usize = 100;

/// The number of entries whose keys are prefetched together before they are applied.
const LOOK_AHEAD: usize = 1_000;

/// A restore under way.
pub(crate) struct SegmentReplay<'a> {
    store: Store,
    scratch: &'a mut ValueScratch,
    last: LogPosition,
    /// The epoch of the base.
    epoch: u64,
    /// The end of the last segment, or the base.
    point: RestorePoint,
    target: RestoreTarget,
    versions: Versions,
    entries: u64,
    comparisons: u64,
}

/// The newest point of an archive, and the epoch in which it was written.
pub(super) struct NewestRestorePoint {
    point: RestorePoint,
    epoch: u64,
}

impl NewestRestorePoint {
    /// Finds the newest point in the segments from `first` to `last`. Damaged ones are skipped,
    /// because damage after the target does not matter.
    async fn find(
        archive: &Archive,
        (first, last): (u64, u64),
    ) -> Result<Self, RestoreFailureCause> {
        let mut failure = None;
        for number in (first..=last).rev().take(NEWEST_TRIED_MAX) {
            match archive.segment(number).await {
                Ok(Some((newest, _digest))) => {
                    return Ok(Self { point: newest.to, epoch: newest.written_by.epoch });
                }
                Err(error @ ArchiveError::Store { .. }) => return Err(error.into()),
                Ok(None) => {
                    failure.get_or_insert(RestoreFailureCause::MissingSegment { segment: number });
                }
                Err(damaged) => {
                    failure.get_or_insert(damaged.into());
                }
            }
        }
        Err(failure.unwrap_or(RestoreFailureCause::MissingSegment { segment: last }))
    }
}

impl<'a> SegmentReplay<'a> {
    /// Begins with the store of a base.
    pub(crate) fn begin(
        store: Store,
        base: &BaseSnapshot,
        target: RestoreTarget,
        scratch: &'a mut ValueScratch,
    ) -> Self {
        Self {
            store,
            scratch,
            last: base.at.position,
            epoch: base.written_by.epoch,
            point: base.at,
            target,
            versions: Versions::default(),
            entries: 0,
            comparisons: 1,
        }
    }

    /// The last point whose state is known to be the cluster's.
    pub(super) const fn point(&self) -> RestorePoint {
        self.point
    }

    /// Applies the segments from `first` on up to the target; returns the newest point of the
    /// archive.
    pub(super) async fn run(
        &mut self,
        archive: &Archive,
        first: u64,
        on_progress: ProgressCallback<'_>,
    ) -> Result<Option<NewestRestorePoint>, RestoreFailureCause> {
        let Some((first, last)) = self.segments_after_base(archive, first).await? else {
            return self.end().map(|()| None);
        };
        let newest = NewestRestorePoint::find(archive, (first, last)).await?;
        if self.target.is_met_by(&self.store) {
            return Ok(Some(newest));
        }
        let is_reached = match self.segments(archive, (first, last), on_progress).await {
            // Segments after a point may be damaged or deleted. The point itself can still be
            // restored, also by its time, which an earlier error may have suggested.
            Err(failure) if self.is_at_target() && !failure.corrupts_store() => true,
            is_reached => is_reached?,
        };
        if !is_reached {
            self.end()?;
        }
        Ok(Some(newest))
    }

    /// The first and the last segment to apply; `None` if the base is known to be the newest point,
    /// or is the target.
    async fn segments_after_base(
        &self,
        archive: &Archive,
        first: u64,
    ) -> Result<Option<(u64, u64)>, RestoreFailureCause> {
        let before = first - 1;
        if let Some(last) = archive.newest_segment(before).await? {
            return Ok(Some((first, last)));
        }
        if self.target.is_met_by(&self.store) {
            return Ok(None);
        }
        // Retention never deletes the newest segment, and a site's record follows the first one.
        let is_the_end = match archive.tail(0).await? {
            // Earlier versions begin at 1 again when all segments are gone.
            Some(tail) if tail.to.position.index > self.last.index => {
                return Ok(Some((tail.unbroken_since, tail.number)));
            }
            Some(tail) => tail.number == before,
            None => {
                before == 0 && SiteRecord::list(archive, archive.cluster_id()).await?.is_empty()
            }
        };
        if is_the_end || sabotage::assumes_the_end(archive.buggify()) {
            Ok(None)
        } else {
            Err(RestoreFailureCause::EndUnknown)
        }
    }

    /// Applies the segments between two numbers, both included, up to the target; returns
    /// whether that is reached.
    pub(crate) async fn segments(
        &mut self,
        archive: &Archive,
        (first, last): (u64, u64),
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool, RestoreFailureCause> {
        let mut read_ahead = SegmentReadAhead::begin(archive, first, last);
        let of = (last + 1).saturating_sub(first);
        let mut count = 0;
        while let Some(segment) = read_ahead.next().await? {
            let is_reached = self.segment(segment).await?;
            self.scratch.trim(&mut self.store).await.map_err(RestoreFailureCause::Values)?;
            count += 1;
            on_progress(RestoreProgress::Segments { count, of });
            if is_reached {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// How often the state hash was compared.
    pub(crate) const fn comparisons(&self) -> u64 {
        self.comparisons
    }

    fn is_at_target(&self) -> bool {
        self.target.is_the_time_of(self.point.sequence, self.point.wall_ms)
    }

    /// Whether the target is reached with the last entry of the archive.
    fn end(&self) -> Result<(), RestoreFailureCause> {
        if self.target.is_reached_at_the_end(&self.store) {
            Ok(())
        } else {
            Err(RestoreFailureCause::NothingThatFar { wanted: self.target })
        }
    }

    /// The restored state; `newest` is what [`Self::run`] returned.
    pub(super) fn finish(
        self,
        base: RestorePoint,
        newest: Option<NewestRestorePoint>,
    ) -> RestoredState {
        let newest = newest.unwrap_or(NewestRestorePoint { point: base, epoch: self.epoch });
        let reached = self.reached(&newest.point);
        let Self { store, last, entries, comparisons, .. } = self;
        let NewestRestorePoint { point: newest, epoch } = newest;
        RestoredState { store, last, epoch, reached, newest, base, entries, comparisons }
    }

    /// Applies the entries of a segment up to the target; returns whether that is reached.
    async fn segment(&mut self, segment: DecodedSegment) -> Result<bool, RestoreFailureCause> {
        let DecodedSegment { number, from, to, entries } = segment;
        if from.position.index > self.last.index {
            return Err(RestoreFailureCause::Gap { segment: number, last: self.last });
        }
        // The first segment may begin before the base.
        let known = entries.partition_point(|entry| entry.position.index <= self.last.index);
        let mut entries = entries.into_iter().skip(known).peekable();
        if entries.peek().is_none() {
            return Ok(false);
        }
        let whole = self.target.includes(&to);
        while entries.peek().is_some() {
            let batch: Vec<DecodedEntry> = entries.by_ref().take(LOOK_AHEAD).collect();
            let commands = batch.iter().filter_map(|entry| entry.envelope.as_ref());
            self.store.read_ahead(commands.map(|envelope| &envelope.proposal.command));
            for entry in batch {
                if !self.entry(entry, whole).await? {
                    return Ok(true);
                }
            }
        }
        let state = StoreFingerprint { revision: self.store.revision(), hash: self.store.hash() };
        if let Some(recorded) = to.state {
            if recorded != state {
                return Err(RestoreFailureCause::Diverged { segment: number });
            }
            self.comparisons += 1;
        }
        self.point = RestorePoint { state: Some(state), ..to };
        Ok(self.target.is_met_by(&self.store))
    }

    /// Applies an entry, unless it lies after the target; returns whether it was applied.
    async fn entry(
        &mut self,
        entry: DecodedEntry,
        whole: bool,
    ) -> Result<bool, RestoreFailureCause> {
        let DecodedEntry { position, envelope } = entry;
        let Some(envelope) = envelope else {
            self.last = position;
            return Ok(true);
        };
        if !whole {
            match self.target.step(&self.store, &envelope, position.term) {
                ReplayAction::Apply => {}
                ReplayAction::Stop => return Ok(false),
                ReplayAction::Unknown => {
                    return Err(RestoreFailureCause::UnknownTime { wanted: self.target });
                }
                ReplayAction::EndLeases => {
                    // The leases that end with this entry, without its command.
                    let proposal = Proposal::by_system(Command::Tick);
                    self.store.apply(Envelope { proposal, ..envelope }, position.term);
                    return Ok(false);
                }
            }
        }
        let is_empty = || self.store.sequence() == 0;
        self.versions
            .check_command(&envelope.proposal.command, is_empty)
            .map_err(RestoreFailureCause::Rules)?;
        let applied = apply_loading(&mut self.store, envelope, position.term).await;
        applied.map_err(|lost| RestoreFailureCause::Values(io::Error::other(lost)))?;
        self.last = position;
        self.entries += 1;
        Ok(true)
    }

    /// The highest numbers that the cluster can have used up to `newest`.
    fn reached(&self, newest: &RestorePoint) -> HighWaterMarks {
        let own = self.store.high_water_marks();
        let revision = newest.state.map_or_else(
            || {
                // The revision is unknown, so use an upper bound: each entry adds one revision, and
                // one for each lease that ends, which was granted by an entry or is in the store.
                let entries = newest.sequence.saturating_sub(own.sequence);
                own.revision.saturating_add(2 * entries).saturating_add(self.store.lease_count())
            },
            |state| state.revision,
        );
        own.max(HighWaterMarks { sequence: newest.sequence, revision })
    }
}
