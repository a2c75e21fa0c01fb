//! The index of the log's frames: the position on disk of every entry.
//!
//! There is one span for each frame with entries, in order of index. The log is read frame by
//! frame, so a finer index would have no use. Each span also stores the total number of bytes
//! written up to its end, from which the size of any part of the log is computed.

use std::{collections::VecDeque, ops::Range};

/// The position of a frame, and the range of its entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameSpan {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) len: usize,
    /// The total bytes of frames written up to the end of this one.
    written: u64,
}

/// The spans of all frames that contain entries of the log.
#[derive(Debug, Default)]
pub(crate) struct FrameIndex {
    /// Ascending by index, without overlap.
    spans: VecDeque<FrameSpan>,
    written: u64,
    /// The value of `written` at the end of the purged part.
    purged: u64,
}

impl FrameIndex {
    /// Adds a frame of `len` bytes with the entries `first..=last`.
    pub(crate) fn push(&mut self, segment: u64, offset: u64, len: usize, first: u64, last: u64) {
        self.written += len as u64;
        self.spans.push_back(FrameSpan {
            first,
            last,
            segment,
            offset,
            len,
            written: self.written,
        });
    }

    /// Counts the bytes of a frame without entries.
    pub(crate) const fn push_empty(&mut self, len: usize) {
        self.written += len as u64;
    }

    /// Removes the entries after `index`, or all.
    pub(crate) fn truncate_after(&mut self, index: Option<u64>) {
        let keeps = |first: u64| index.is_some_and(|index| first <= index);
        while self.spans.back().is_some_and(|span| !keeps(span.first)) {
            self.spans.pop_back();
        }
        if let (Some(span), Some(index)) = (self.spans.back_mut(), index) {
            span.last = span.last.min(index);
        }
    }

    /// Removes the frames whose entries are all at or before `index`.
    pub(crate) fn purge(&mut self, index: u64) {
        while let Some(span) = self.spans.pop_front_if(|span| span.last <= index) {
            self.purged = span.written;
        }
        if self.spans.is_empty() {
            self.purged = self.written;
        }
    }

    /// The frame with the entry `index`.
    pub(crate) fn find(&self, index: u64) -> Option<FrameSpan> {
        let at = self.spans.partition_point(|span| span.last < index);
        self.spans.get(at).copied().filter(|span| span.first <= index)
    }

    /// Frames that are contiguous in one segment, starting with the one that contains the first
    /// index of `range`: at least one if it exists, and as many as fit into `bytes_max`.
    pub(crate) fn contiguous(&self, range: Range<u64>, bytes_max: usize) -> Vec<FrameSpan> {
        let mut frames: Vec<FrameSpan> = Vec::new();
        let mut bytes = 0;
        let mut next = range.start;
        while let Some(span) = self.find(next).filter(|span| span.first < range.end) {
            let follows = frames.last().is_none_or(|before| {
                before.segment == span.segment
                    && before.offset + before.len as u64 == span.offset
                    && bytes + span.len <= bytes_max
            });
            if !follows {
                break;
            }
            bytes += span.len;
            next = span.last + 1;
            frames.push(span);
        }
        frames
    }

    /// The last entry on disk.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.spans.back().map(|span| span.last)
    }

    /// The last entry in this segment or an older one.
    pub(crate) fn last_index_upto(&self, segment: u64) -> Option<u64> {
        let after = self.spans.partition_point(|span| span.segment <= segment);
        Some(self.spans.get(after.checked_sub(1)?)?.last)
    }

    /// The oldest segment that still has entries.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.spans.front().map(|span| span.segment)
    }

    /// The offset at which the last frame with entries in `segment` ends, if it has one.
    pub(crate) fn end_in(&self, segment: u64) -> Option<u64> {
        let after = self.spans.partition_point(|span| span.segment <= segment);
        let last = self.spans.get(after.checked_sub(1)?)?;
        (last.segment == segment).then(|| last.offset + last.len as u64)
    }

    /// The bytes of log after the purge point.
    pub(crate) const fn bytes(&self) -> u64 {
        self.written - self.purged
    }

    /// The bytes of log after the frame with `index`; the whole log if `index` was purged.
    pub(crate) fn bytes_since(&self, index: u64) -> u64 {
        let at = self.spans.partition_point(|span| span.last < index);
        match self.spans.get(at) {
            Some(span) if span.first <= index => self.written - span.written,
            Some(_) => self.bytes(),
            None => 0,
        }
    }

    /// The largest index that is followed by at least `bytes` of log; `None` if the log is smaller.
    pub(crate) fn index_at_bytes_from_end(&self, bytes: u64) -> Option<u64> {
        let limit = self.written.checked_sub(bytes)?;
        let at = self.spans.partition_point(|span| span.written <= limit);
        self.spans.get(at.checked_sub(1)?).map(|span| span.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three frames of 100, 200 and 300 bytes with entries 1-10, 11-20 and 21-30.
    fn index() -> FrameIndex {
        let mut index = FrameIndex::default();
        index.push(1, 512, 100, 1, 10);
        index.push(1, 1024, 200, 11, 20);
        index.push(2, 512, 300, 21, 30);
        index
    }

    #[test]
    fn an_entry_is_found_in_its_frame() {
        let index = index();
        assert_eq!(index.find(0), None);
        assert_eq!(index.find(11).map(|span| span.offset), Some(1024));
        assert_eq!(index.find(20).map(|span| span.offset), Some(1024));
        assert_eq!(index.find(31), None);
    }

    #[test]
    fn bytes_are_counted_from_the_end() {
        let mut index = index();
        assert_eq!((index.bytes(), index.bytes_since(5), index.bytes_since(30)), (600, 500, 0));
        assert_eq!(index.index_at_bytes_from_end(600), None);
        assert_eq!(index.index_at_bytes_from_end(500), Some(10));
        assert_eq!(index.index_at_bytes_from_end(301), Some(10));
        assert_eq!(index.index_at_bytes_from_end(300), Some(20));
        index.purge(20);
        assert_eq!(
            (index.bytes(), index.bytes_since(5), index.oldest_segment()),
            (300, 300, Some(2))
        );
    }

    #[test]
    fn a_truncated_frame_ends_where_the_log_does() {
        let mut index = index();
        index.truncate_after(Some(15));
        assert_eq!(index.find(16), None);
        index.push(2, 1024, 50, 16, 16);
        assert_eq!(index.find(15).map(|span| span.offset), Some(1024));
        assert_eq!(index.find(16).map(|span| span.segment), Some(2));
        index.truncate_after(None);
        assert_eq!(index.oldest_segment(), None);
    }
}
