//! A chunk: consecutive versions of the log.
//!
//! A chunk covers up to [`CHUNK_SPAN`] ordinals. Freed versions leave gaps, and a chunk with more
//! gaps than versions is compacted. The mapping from ordinals to chunks is the log's.

use crate::{
    state_hash::StateHash,
    version_log::{
        rank_bitmap::RankBitmap,
        version::{Version, VersionPosition},
    },
};

/// The number of ordinals that a chunk covers.
pub(crate) const CHUNK_SPAN: u64 = RankBitmap::SPAN as u64;

/// A chunk is closed early at this many logical bytes, which bounds the time to verify one.
const CHUNK_BYTES_MAX: u64 = 1024 * 1024;

/// Consecutive versions.
#[derive(Debug, Default)]
pub(crate) struct VersionChunk {
    /// The first ordinal.
    pub(crate) start: u64,
    /// The distances from `start` of the ordinals that have slots; `None` until the chunk is first
    /// compacted, while slot and distance are the same.
    ranks: Option<RankBitmap>,
    /// The versions; `None` where one was freed.
    pub(crate) slots: Vec<Option<Version>>,
    /// Slots that are not `None`.
    pub(crate) live: usize,
    /// Logical bytes ever added; freeing does not reduce them.
    bytes: u64,
    /// The sum of the hashes of the versions that were not freed.
    pub(crate) hash: StateHash,
    /// A lower bound of the positions in this chunk, above all positions of the chunk before.
    pub(crate) first_position: VersionPosition,
}

impl VersionChunk {
    /// An empty chunk whose first version will have this ordinal.
    pub(crate) fn starting_at(start: u64) -> Self {
        Self { start, ..Self::default() }
    }

    pub(crate) fn push(&mut self, ordinal: u64, version: Version, hash: StateHash) {
        if self.live == 0 {
            // The chunk is new, or everything in it was freed: it starts again at this version.
            let bytes = self.bytes;
            let slots = Vec::with_capacity(RankBitmap::SPAN);
            *self = Self { start: ordinal, bytes, slots, ..Self::default() };
            self.first_position = version.position();
        }
        match &mut self.ranks {
            Some(ranks) => ranks.push(distance(self.start, ordinal)),
            None => debug_assert_eq!(self.slots.len() as u64, ordinal - self.start),
        }
        self.bytes += version.logical_bytes();
        self.hash += hash;
        self.live += 1;
        self.slots.push(Some(version));
    }

    pub(crate) fn remove(&mut self, ordinal: u64) -> Option<(Version, StateHash)> {
        let slot = self.slot(ordinal)?;
        let version = self.slots[slot].take()?;
        let hash = version.hash();
        self.hash -= hash;
        self.live -= 1;
        if self.live * 2 < self.slots.len() {
            self.pack();
        }
        Some((version, hash))
    }

    /// The versions at and above an ordinal.
    pub(crate) fn from(&self, ordinal: u64) -> impl Iterator<Item = (u64, &Version)> {
        let wanted =
            usize::try_from(ordinal.saturating_sub(self.start)).unwrap_or(RankBitmap::SPAN);
        let wanted = wanted.min(RankBitmap::SPAN);
        let ranks = self.ranks.as_ref();
        let first = ranks.map_or(wanted.min(self.slots.len()), |ranks| ranks.before(wanted));
        let slots = self.slots[first..].iter();
        let packed = ranks.map(|ranks| ranks.from(wanted));
        let in_place = if ranks.is_some() { 0..0 } else { wanted..RankBitmap::SPAN };
        let distances = packed.into_iter().flatten().chain(in_place);
        slots
            .zip(distances)
            .filter_map(|(slot, distance)| Some((self.start + distance as u64, slot.as_ref()?)))
    }

    /// The ordinal of the first version at or after a position, or one past the last version before
    /// it.
    pub(crate) fn first_at(&self, position: VersionPosition) -> u64 {
        let (mut low, mut high) = (0, self.slots.len());
        while low < high {
            let middle = low.midpoint(high);
            // Gaps have no position: compare with the next version to the right.
            let found = (middle..high).find_map(|at| Some((at, self.slots[at].as_ref()?)));
            match found {
                Some((at, version)) if version.position() < position => low = at + 1,
                _ => high = middle,
            }
        }
        match low.checked_sub(1) {
            Some(before) => self.ordinal(before) + 1,
            None => self.start,
        }
    }

    pub(crate) fn last(&self) -> Option<&Version> {
        self.slots.iter().rev().find_map(Option::as_ref)
    }

    /// One past the last ordinal; only for a chunk that was never compacted.
    pub(crate) fn end(&self) -> u64 {
        debug_assert!(self.ranks.is_none(), "a packed chunk does not say where it ends");
        self.start + self.slots.len() as u64
    }

    /// Whether the version with this ordinal has to go into a new chunk.
    pub(crate) const fn is_full(&self, ordinal: u64) -> bool {
        ordinal - self.start >= CHUNK_SPAN || self.bytes >= CHUNK_BYTES_MAX
    }

    fn ordinal(&self, slot: usize) -> u64 {
        let distance = self.ranks.as_ref().map_or(slot, |ranks| ranks.select(slot));
        self.start + distance as u64
    }

    /// The slot of an ordinal.
    pub(crate) fn slot(&self, ordinal: u64) -> Option<usize> {
        let distance = usize::try_from(ordinal.checked_sub(self.start)?).ok()?;
        match &self.ranks {
            None => Some(distance).filter(|slot| *slot < self.slots.len()),
            Some(ranks) => ranks.rank(distance),
        }
    }

    /// Removes the gaps and returns unused memory.
    pub(crate) fn pack(&mut self) {
        if self.live < self.slots.len() {
            let mut ranks = RankBitmap::default();
            let start = self.start;
            self.from(start).for_each(|(ordinal, _)| ranks.push(distance(start, ordinal)));
            self.ranks = Some(ranks);
            self.slots.retain(Option::is_some);
        }
        self.slots.shrink_to_fit();
    }
}

/// The distance of an ordinal from the first of its chunk.
fn distance(start: u64, ordinal: u64) -> usize {
    usize::try_from(ordinal - start).expect("a chunk spans a few ordinals")
}
