//! Applies the entries of an archive on top of a base, up to the target.

use std::io;

use mainstay_kv::{Command, Envelope, Proposal};
use mainstay_replica::{values::load::apply_loading, versions::Versions};
use mainstay_world::planted;

use crate::{
    archive::{
        Archive, ArchiveError,
        lineage::ChainEnding,
        point::{RestorePoint, StoreFingerprint},
        readable,
        segment::Segment,
        site_record::SiteRecord,
    },
    restore::{
        ProgressCallback, RestoreFailureCause, RestoreProgress, RestoreTarget, RestoredState,
        history::HistoryChain,
        read_ahead::{DecodedEntry, DecodedSegment, SegmentReadAhead},
        scratch::ValueScratch,
        target::ReplayAction,
    },
};

/// The number of entries whose keys are prefetched together before they are applied.
const LOOK_AHEAD: usize = 1_000;

/// A restore under way.
pub(super) struct SegmentReplay<'a> {
    state: RestoredState,
    scratch: &'a mut ValueScratch,
    /// The end of the last segment, or the start.
    point: RestorePoint,
    target: RestoreTarget,
    versions: Versions,
}

impl<'a> SegmentReplay<'a> {
    /// Begins with the state of a base, or that with which a chain began.
    pub(super) fn begin(
        state: RestoredState,
        target: RestoreTarget,
        scratch: &'a mut ValueScratch,
    ) -> Self {
        let point = RestorePoint::of_store(&state.store, state.last);
        Self { point, state, scratch, target, versions: Versions::default() }
    }

    /// The last point whose state is known to be the cluster's.
    pub(super) const fn point(&self) -> RestorePoint {
        self.point
    }

    /// Applies the segments of `chain` from `first` on up to the target.
    pub(super) async fn run(
        &mut self,
        chain: &HistoryChain,
        first: u64,
        on_progress: ProgressCallback<'_>,
    ) -> Result<(), RestoreFailureCause> {
        if self.target.is_met_by(&self.state.store) {
            return Ok(());
        }
        if let Some(numbers) = self.segments_after_base(&chain.archive, first).await? {
            match self.segments(&chain.archive, numbers, on_progress).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // Segments after a point may be damaged or deleted. The point itself can still be
                // restored, also by its time, which an earlier error may have suggested.
                Err(failure)
                    if self.is_at_target() && !failure.corrupts_store() && !failure.is_outage() =>
                {
                    return Ok(());
                }
                Err(failure) => return Err(failure),
            }
        }
        self.end(chain).await
    }

    /// The first and the last segment to apply; `None` if no segment is known to follow the base.
    pub(super) async fn segments_after_base(
        &self,
        archive: &Archive,
        first: u64,
    ) -> Result<Option<(u64, u64)>, RestoreFailureCause> {
        let before = first - 1;
        if let Some(last) = archive.newest_segment(before).await? {
            return Ok(Some((first, last)));
        }
        // A site's record is written after the first segment, so it must be read before the tail.
        let has_had_segments =
            before > 0 || !SiteRecord::list(archive, archive.cluster_id()).await?.is_empty();
        // Retention never deletes the newest segment.
        let is_the_end = match archive.tail(0).await? {
            // The cluster has added segments since the first search.
            Some(tail) if tail.number >= first => return Ok(Some((first, tail.number))),
            // Earlier versions begin at 1 again when all segments are gone.
            Some(tail) if tail.to.position.index > self.state.last.index => {
                return Ok(Some((tail.unbroken_since, tail.number)));
            }
            Some(tail) => tail.number == before,
            None => !has_had_segments,
        };
        planted!(archive.buggify(), RestoreAssumesEnd, return Ok(None));
        if is_the_end { Ok(None) } else { Err(RestoreFailureCause::EndUnknown) }
    }

    /// Applies the segments between two numbers, both included, up to the target; returns
    /// whether that is reached.
    pub(super) async fn segments(
        &mut self,
        archive: &Archive,
        (first, last): (u64, u64),
        on_progress: ProgressCallback<'_>,
    ) -> Result<bool, RestoreFailureCause> {
        let mut applied = self.consecutive_segments(archive, (first, last), on_progress).await;
        while let Err(RestoreFailureCause::MissingSegment { segment }) = applied
            && let Some(next) = self.restarted_at(archive, segment).await?
        {
            applied = self.consecutive_segments(archive, (next, last.max(next)), on_progress).await;
        }
        applied
    }

    /// The segment that continues the present state in place of the segment `missing`. A primary that
    /// finds its newest segments gone goes on at a higher number, which a base that it was writing at
    /// that moment does not know.
    async fn restarted_at(
        &self,
        archive: &Archive,
        missing: u64,
    ) -> Result<Option<u64>, ArchiveError> {
        let Some(&next) = archive.segments_after(missing).await?.first() else { return Ok(None) };
        let found = readable(archive.segment(next).await)?.ok().flatten();
        let continues = |(segment, _digest): (Segment, _)| {
            segment.unbroken_since == next && segment.from.position.index <= self.state.last.index
        };
        Ok(found.is_some_and(continues).then_some(next))
    }

    async fn consecutive_segments(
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
            self.scratch.trim(&mut self.state.store).await.map_err(RestoreFailureCause::Values)?;
            count += 1;
            on_progress(RestoreProgress::Segments { count, of });
            if is_reached {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn is_at_target(&self) -> bool {
        self.target.is_the_time_of(self.point.sequence, self.point.wall_ms)
    }

    /// Checks that the target is reached with the last entry of `chain`.
    async fn end(&self, chain: &HistoryChain) -> Result<(), RestoreFailureCause> {
        let (store, wanted) = (&self.state.store, self.target);
        if wanted.is_the_time_of(store.sequence(), store.wall_ms()) {
            return Ok(());
        }
        if let Some(name) = chain.bases.last().filter(|base| base.index > self.state.last.index) {
            let base = chain.archive.base(name).await.map_err(RestoreFailureCause::Base)?;
            if base.at.sequence > store.sequence() {
                return Err(RestoreFailureCause::NotArchived { wanted });
            }
        }
        let end = match &chain.ending {
            ChainEnding::Unknown(error) => return Err(error.clone().into()),
            ChainEnding::Ended(_end, at) => Some(at),
            ChainEnding::Empty | ChainEnding::Open { .. } => None,
        };
        match (wanted, end) {
            _ if wanted.is_reached_at_the_end(store, end) => Ok(()),
            (RestoreTarget::Revision(_), Some(_end)) => {
                Err(RestoreFailureCause::Skipped { wanted })
            }
            _ => Err(RestoreFailureCause::NothingThatFar { wanted }),
        }
    }

    /// The restored state, as if nothing followed it.
    pub(super) fn finish(self) -> RestoredState {
        let newest = RestorePoint::of_store(&self.state.store, self.state.last);
        let reached = self.state.store.high_water_marks();
        RestoredState { newest, reached, ..self.state }
    }

    /// Applies the entries of a segment up to the target; returns whether that is reached.
    async fn segment(&mut self, mut segment: DecodedSegment) -> Result<bool, RestoreFailureCause> {
        let DecodedSegment { number, from, to, .. } = segment;
        if from.position.index > self.state.last.index {
            return Err(RestoreFailureCause::Gap { segment: number, last: self.state.last });
        }
        // The first segment may begin before the base.
        if !segment.skip_through(self.state.last.index) {
            return Ok(false);
        }
        let whole = self.target.includes(&to);
        while let Some(batch) = segment.next_entries(LOOK_AHEAD)? {
            let commands = batch.iter().filter_map(|entry| entry.envelope.as_ref());
            self.state.store.read_ahead(commands.map(|envelope| &envelope.proposal.command));
            for entry in batch {
                if !self.entry(entry, whole).await? {
                    return Ok(true);
                }
            }
        }
        let state = StoreFingerprint::of(&self.state.store);
        if let Some(recorded) = to.state {
            if recorded != state {
                return Err(RestoreFailureCause::Diverged { segment: number });
            }
            self.state.comparisons += 1;
        }
        self.point = RestorePoint { state: Some(state), ..to };
        Ok(self.target.is_met_by(&self.state.store))
    }

    /// Applies an entry, unless it lies after the target; returns whether it was applied.
    async fn entry(
        &mut self,
        entry: DecodedEntry,
        whole: bool,
    ) -> Result<bool, RestoreFailureCause> {
        let DecodedEntry { position, envelope } = entry;
        let Some(envelope) = envelope else {
            self.state.last = position;
            return Ok(true);
        };
        if self.state.store.site().is_closed() {
            // Only a site that has taken its switchover back archives a further envelope.
            let chain = self.state.store.site().chain;
            self.state.store.replay_opening(chain, None);
        }
        if !whole {
            match self.target.step(&self.state.store, &envelope, position.term) {
                ReplayAction::Apply => {}
                ReplayAction::Stop => return Ok(false),
                ReplayAction::Unknown => {
                    return Err(RestoreFailureCause::UnknownTime { wanted: self.target });
                }
                ReplayAction::EndLeases => {
                    // The leases that end with this entry, without its command.
                    let proposal = Proposal::by_system(Command::Tick);
                    self.state.store.apply(Envelope { proposal, ..envelope }, position.term);
                    return Ok(false);
                }
            }
        }
        let is_empty = || self.state.store.sequence() == 0;
        self.versions
            .check_command(&envelope.proposal.command, is_empty)
            .map_err(RestoreFailureCause::Rules)?;
        let applied = apply_loading(&mut self.state.store, envelope, position.term).await;
        applied.map_err(|lost| RestoreFailureCause::Values(io::Error::other(lost)))?;
        self.state.last = position;
        self.state.entries += 1;
        Ok(true)
    }
}
