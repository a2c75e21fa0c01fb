//! The logical bytes of all versions in some ranges of keys, for the space limits of roles.
//!
//! The bounds of all ranges cut the keys into segments. A version is added to the one segment that
//! has its key, so a write costs one binary search however many ranges there are, and nothing
//! without any.

use bytes::Bytes;

use crate::{KeyRange, RangeEnd, version_log::version::Version};

#[derive(Debug, Default)]
pub(crate) struct RangeTotals {
    /// The first key of each segment, ascending. A segment ends where the next one starts.
    starts: Vec<Bytes>,
    bytes: Vec<u64>,
}

impl RangeTotals {
    /// Empty totals for `ranges`, none of which is a single key.
    pub(crate) fn new<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> Self {
        let mut starts: Vec<Bytes> = ranges
            .flat_map(|range| [Some(&range.start), end_of(range)])
            .flatten()
            .cloned()
            .collect();
        starts.sort_unstable();
        starts.dedup();
        Self { bytes: vec![0; starts.len()], starts }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    pub(crate) fn has_same_segments(&self, other: &Self) -> bool {
        self.starts == other.starts
    }

    #[inline]
    pub(crate) fn add(&mut self, version: &Version) {
        if let Some(bytes) = self.segment_of(version) {
            *bytes += version.logical_bytes();
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, version: &Version) {
        if let Some(bytes) = self.segment_of(version) {
            *bytes = bytes.saturating_sub(version.logical_bytes());
        }
    }

    /// The bytes in one of the ranges that the totals were made for.
    pub(crate) fn bytes_in(&self, range: &KeyRange) -> u64 {
        let position = |key: &Bytes| self.starts.partition_point(|start| start < key);
        let end = end_of(range).map_or(self.starts.len(), position);
        self.bytes[position(&range.start).min(end)..end].iter().sum()
    }

    #[inline]
    fn segment_of(&mut self, version: &Version) -> Option<&mut u64> {
        let after = self.starts.partition_point(|start| start[..] <= *version.key.as_slice());
        self.bytes.get_mut(after.checked_sub(1)?)
    }
}

const fn end_of(range: &KeyRange) -> Option<&Bytes> {
    match &range.end {
        RangeEnd::Before(end) => Some(end),
        RangeEnd::Single | RangeEnd::Unbounded => None,
    }
}
