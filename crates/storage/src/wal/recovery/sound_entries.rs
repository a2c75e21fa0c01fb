//! The entries in the sound frames of a damaged log, found by index and term.
//!
//! It includes entries that were truncated later: index and term identify an entry for ever.

use std::{io, ops::Range, sync::Arc};

use mainstay_world::Disk;

use crate::{
    entry::{LogEntry, LogPosition},
    wal::{
        known_terms::TermSpan,
        record::{WalRecord, read_records},
        segment::{SegmentInfo, SegmentReader, segment_name},
    },
};

/// An extent takes no further frame when it has this many bytes.
const EXTENT_BYTES_MAX: u64 = 1024 * 1024;

/// Where the sound entries are.
#[derive(Default)]
pub(crate) struct SoundEntries {
    extents: Vec<Extent>,
    /// Whether only sound frames of the same segment have followed the last extent.
    is_open: bool,
}

/// Adjacent sound frames with consecutive entries of one term.
struct Extent {
    span: TermSpan,
    segment: SegmentInfo,
    bytes: Range<u64>,
}

impl SoundEntries {
    /// Adds an entry of the frame with these `bytes`.
    pub(crate) fn push(&mut self, segment: SegmentInfo, bytes: Range<u64>, entry: LogPosition) {
        let LogPosition { index, term } = entry;
        if let Some(last) = self.extents.last_mut()
            && self.is_open
            && last.span.term == term
            && last.span.last.checked_add(1) == Some(index)
            && (last.bytes.end == bytes.end || bytes.start - last.bytes.start < EXTENT_BYTES_MAX)
        {
            (last.span.last, last.bytes.end) = (index, bytes.end);
            return;
        }
        let span = TermSpan { term, first: index, last: index };
        self.extents.push(Extent { span, segment, bytes });
        self.is_open = true;
    }

    /// Notes that the next frame is not adjacent to the last one.
    pub(crate) const fn interrupt(&mut self) {
        self.is_open = false;
    }

    /// The first of the `wanted` entries that are sound, and some that follow it.
    pub(crate) fn first_of(&self, wanted: TermSpan) -> Option<TermSpan> {
        self.find(wanted).map(|(_extent, span)| span)
    }

    /// Reads the entries that [`Self::first_of`] names.
    pub(crate) async fn read(
        &self,
        disk: &Arc<dyn Disk>,
        wanted: TermSpan,
    ) -> io::Result<Vec<LogEntry>> {
        let Some((extent, span)) = self.find(wanted) else { return Ok(Vec::new()) };
        let SegmentInfo { id, seed } = extent.segment;
        let file = disk.open(&segment_name(id)).await?;
        let mut reader = SegmentReader::new(Arc::clone(disk), file, extent.bytes.end, seed);
        let read = async {
            let (mut entries, mut offset) = (Vec::new(), extent.bytes.start);
            while offset < extent.bytes.end {
                let frame = reader.frame(id, offset).await?.map_err(io::Error::other)?;
                offset += frame.head.frame_len() as u64;
                for record in read_records(frame.payload).map_err(io::Error::other)? {
                    if let WalRecord::Entry(entry) = record
                        && span.contains(entry.position())
                    {
                        entries.push(entry);
                    }
                }
            }
            Ok(entries)
        };
        let read = read.await;
        drop(disk.close(file));
        read
    }

    fn find(&self, wanted: TermSpan) -> Option<(&Extent, TermSpan)> {
        let of_term = self.extents.iter().filter(|extent| extent.span.term == wanted.term);
        let overlaps = of_term.filter_map(|extent| {
            let (first, last) =
                (extent.span.first.max(wanted.first), extent.span.last.min(wanted.last));
            (first <= last).then_some((extent, TermSpan { first, last, ..wanted }))
        });
        overlaps.min_by_key(|(_extent, span)| span.first)
    }
}
