//! Searches the chains of a history for a time, before anything is restored.
//!
//! Wall times can jump, so neither the names of bases nor the first later entry tell where a time
//! is. Segments are sampled evenly instead, and then bisected wherever the verdict on their
//! readings is open: at the target time, and at each step of the clock. That reads about 50 segments
//! however long the archive is, and 15 more for each step.
//!
//! Segments that are missing or cannot be read are left out here; the replay reports those that it needs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use mainstay_kv::Envelope;
use mainstay_world as world;

use crate::{
    archive::{Archive, ArchiveError, point::RestorePoint, readable, segment::Segment},
    restore::{
        NearestRestorePoints, RestoreFailure, RestoreFailureCause, RestoreTarget,
        clock_skew::{ClockReading, TimeBounds, WallAndReplicatedTime, locate_in_readings},
        history::History,
        target::LocatedTime,
    },
};

/// The number of evenly spaced segments that are read first.
const SAMPLES: u64 = 32;

/// The number of segments after which only the target time is searched for, and no further steps.
const STEPS_READ_MAX: usize = 1_000;

/// The segments that are read at once.
const READS_AT_ONCE: usize = 8;

/// The position of a chain among those that are searched, and the number of a segment in it.
type SegmentKey = (usize, u64);

/// What is kept of a segment.
struct SegmentTimeSummary {
    from: RestorePoint,
    to: RestorePoint,
    readings: Vec<ClockReading>,
}

struct PointInTimeSearch {
    chains: Vec<Archive>,
    /// `None` for a segment that is missing or cannot be read.
    samples: BTreeMap<SegmentKey, Option<SegmentTimeSummary>>,
}

/// Finds a time among the entries of `history`. Other targets are returned as they are.
pub(super) async fn locate(
    history: &History,
    target: RestoreTarget,
) -> Result<RestoreTarget, RestoreFailure> {
    let RestoreTarget::Time(wall_ms) = target else { return Ok(target) };
    let positions = history.reaching_back_to(wall_ms).await?;
    let chains = positions.map(|position| history.archive(position).clone()).collect();
    let mut search = PointInTimeSearch { chains, samples: BTreeMap::new() };
    let mut keys = search.spread().await?;
    // Every round halves the distances between the segments that matter.
    loop {
        search.read(&keys).await?;
        let readings: Vec<ClockReading> =
            search.read_samples().flat_map(|sample| sample.readings.iter().copied()).collect();
        let verdict = locate_in_readings(&readings, wall_ms, world::wall_clock_ms());
        keys = search.middles(&verdict);
        if !keys.is_empty() {
            continue;
        }
        let last_before = readings[..verdict.before].last().map_or(0, |reading| reading.last);
        let first_after = readings.get(verdict.after).map(|reading| reading.first);
        if verdict.is_certain {
            return Ok(RestoreTarget::Located(LocatedTime { wall_ms, last_before, first_after }));
        }
        let failure = Box::new(RestoreFailureCause::UnknownTime { wanted: target });
        let nearest = Box::new(search.around(last_before, first_after));
        return Err(RestoreFailure { failure, nearest });
    }
}

impl PointInTimeSearch {
    /// The first and the last segment of each chain, and evenly spaced ones between.
    async fn spread(&self) -> Result<Vec<SegmentKey>, ArchiveError> {
        let mut ranges = Vec::new();
        for chains in self.chains.chunks(READS_AT_ONCE) {
            ranges.extend(try_join_all(chains.iter().map(first_and_last_segment)).await?);
        }
        let ranges = ranges.into_iter().enumerate();
        let ranges: Vec<_> =
            ranges.filter_map(|(at, range)| range.map(|(first, last)| (at, first, last))).collect();
        let count: u64 = ranges.iter().map(|(_at, first, last)| last - first + 1).sum();
        let stride = usize::try_from(count.div_ceil(SAMPLES)).unwrap_or(usize::MAX);
        let keys = ranges.into_iter().flat_map(|(at, first, last)| {
            (first..last).step_by(stride).chain([last]).map(move |number| (at, number))
        });
        Ok(keys.collect())
    }

    async fn read(&mut self, keys: &[SegmentKey]) -> Result<(), ArchiveError> {
        for keys in keys.chunks(READS_AT_ONCE) {
            let reads: Vec<_> = keys
                .iter()
                .map(|(at, number)| SegmentTimeSummary::read(&self.chains[*at], *number))
                .collect();
            let samples = try_join_all(reads).await?;
            self.samples.extend(keys.iter().copied().zip(samples));
        }
        Ok(())
    }

    fn read_samples(&self) -> impl Iterator<Item = &SegmentTimeSummary> {
        self.samples.values().flatten()
    }

    /// The segments in the middle of the unread ones that could change `verdict`.
    fn middles(&self, verdict: &TimeBounds) -> Vec<SegmentKey> {
        let open: BTreeSet<usize> = if self.samples.len() < STEPS_READ_MAX {
            verdict.open.iter().copied().collect()
        } else {
            [verdict.before, verdict.after].into()
        };
        let (mut middles, mut readings) = (Vec::new(), 0);
        let neighbours = self.samples.iter().zip(self.samples.iter().skip(1));
        for ((&(chain, low), left), (&(next_chain, high), right)) in neighbours {
            readings += left.as_ref().map_or(0, |sample| sample.readings.len());
            let is_in_a_hole = left.is_none() && right.is_none();
            if chain == next_chain && high - low > 1 && !is_in_a_hole && open.contains(&readings) {
                middles.push((chain, low.midpoint(high)));
            }
        }
        middles
    }

    /// The nearest ends of segments outside two sequences.
    fn around(&self, last_before: u64, first_after: Option<u64>) -> NearestRestorePoints {
        let points: Vec<RestorePoint> =
            self.read_samples().flat_map(|sample| [sample.from, sample.to]).collect();
        let before = points.iter().rfind(|point| point.sequence <= last_before).or(points.first());
        let is_after =
            |point: &&RestorePoint| first_after.is_some_and(|first| point.sequence >= first);
        let after = points.iter().find(is_after).or(points.last());
        NearestRestorePoints { before: before.copied(), after: after.copied() }
    }
}

async fn first_and_last_segment(chain: &Archive) -> Result<Option<(u64, u64)>, ArchiveError> {
    let Some(last) = chain.newest_segment(0).await? else { return Ok(None) };
    let first = chain.segments_after(0).await?.into_iter().min().unwrap_or(1);
    Ok(Some((first.min(last), last)))
}

impl SegmentTimeSummary {
    async fn read(chain: &Archive, number: u64) -> Result<Option<Self>, ArchiveError> {
        let found = readable(chain.segment(number).await)?.ok().flatten();
        Ok(found.map(|(segment, _digest)| Self::of(&segment)))
    }

    fn of(segment: &Segment) -> Self {
        let mut readings: Vec<ClockReading> = Vec::new();
        let mut sequence = segment.from.sequence;
        for entry in segment.entries().iter().filter(|entry| !entry.payload.is_empty()) {
            sequence = sequence.saturating_add(1);
            let Some((stamp, wall_ms)) = Envelope::times_in(&entry.payload) else { continue };
            let (term, clocks) =
                (stamp.term, WallAndReplicatedTime { wall_ms, replicated_ms: stamp.time_ms });
            match readings.last_mut() {
                Some(same) if (same.term, same.clocks) == (term, clocks) => same.last = sequence,
                _other => {
                    readings.push(ClockReading { first: sequence, last: sequence, term, clocks })
                }
            }
        }
        Self { from: segment.from, to: segment.to, readings }
    }
}

#[cfg(test)]
mod tests;
