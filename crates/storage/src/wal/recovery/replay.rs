//! Replaying the log's records, frame by frame.
//!
//! It is used when frames are read at start, and again for those that are copied to a new segment.

use bytes::Bytes;

use crate::{
    entry::{LogEntry, LogPosition},
    error::corruption::CorruptionKind,
    wal::{
        entry_cache::EntryCache,
        frame_index::FrameIndex,
        record::{SegmentStartState, WalRecord, read_records},
        term_index::TermIndex,
    },
};

/// The state of the log after the frames replayed so far.
#[derive(Debug, Default)]
pub(crate) struct LogReplay {
    pub(crate) terms: TermIndex,
    pub(crate) committed: Option<LogPosition>,
    pub(crate) frames: FrameIndex,
    pub(crate) cache: EntryCache,
    /// The limit of the entries kept in memory, in bytes.
    cache_bytes: usize,
}

impl LogReplay {
    /// Starts the replay at the oldest segment.
    pub(crate) fn starting_at(base: &SegmentStartState, cache_bytes: usize) -> Self {
        Self {
            terms: TermIndex::starting_after(base.last),
            committed: base.committed,
            cache_bytes,
            ..Self::default()
        }
    }

    /// Applies the records of one frame, without the base record of its segment.
    pub(crate) fn frame(
        &mut self,
        segment: u64,
        offset: u64,
        len: usize,
        payload: Bytes,
    ) -> Result<(), CorruptionKind> {
        let mut run: Option<(u64, u64)> = None;
        for record in read_records(payload)? {
            match record {
                WalRecord::Base(_) => return Err(CorruptionKind::BaseInside),
                WalRecord::Entry(entry) => {
                    self.terms.append(entry.position())?;
                    let first = run.map_or(entry.index, |(first, _last)| first);
                    run = Some((first, entry.index));
                    // Copy the payload: a slice would keep the whole frame in memory.
                    let payload = Bytes::copy_from_slice(&entry.payload);
                    self.cache.push(LogEntry { payload, ..entry });
                }
                WalRecord::Truncate(last) => {
                    let index = last.map(|last| last.index);
                    self.terms.truncate_to(last);
                    self.cache.truncate_after(index);
                    self.frames.truncate_after(index);
                }
                WalRecord::Purge(upto) => self.purge(upto),
                WalRecord::Committed(committed) => self.committed = Some(committed),
            }
        }
        match run {
            Some((first, last)) => self.frames.push(segment, offset, len, first, last),
            None => self.frames.push_empty(len),
        }
        self.cache.evict(self.cache_bytes, Some(u64::MAX));
        Ok(())
    }

    /// Purges the entries up to `upto`, or all if the log does not contain exactly that entry.
    pub(crate) fn purge(&mut self, upto: LogPosition) {
        if self.terms.purge(upto) {
            self.cache.purge(upto.index);
        } else {
            self.cache.truncate_after(None);
            self.frames.truncate_after(None);
        }
        self.frames.purge(upto.index);
    }
}
