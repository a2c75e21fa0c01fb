//! How the writer stores a batch: as one frame, in the active segment if it fits, otherwise in the
//! next.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{CrashPoint, Instant, NodeEvent, planted};

use crate::{
    disk::retrying_disk::TransientRetry,
    entry::LogPosition,
    error::failure::{FreeSpaceState, StorageFailure},
    wal::{
        frame::{FRAME_HEADER_LEN, FrameBuilder, FramePosition, SealedFrame},
        record::{LogEnd, SegmentStartState, WalRecord},
        segment::{ActiveSegment, FRAMES_AT, SegmentInfo, segment_name},
        write_queue::SyncCallback,
        writer::WalWriter,
    },
};

/// An encoded batch.
pub(crate) struct EncodedBatch {
    frame: FrameBuilder,
    /// The base record that is written first if the batch starts a new segment.
    base: SegmentStartState,
    /// The first and the last index of the entries.
    run: Option<(u64, u64)>,
    index_changes: Vec<FrameIndexChange>,
}

/// The effect of a record on the frame index.
enum FrameIndexChange {
    After(Option<u64>),
    UpTo(u64),
    Everything,
}

impl WalWriter {
    /// Applies the records to the writer's view of the log, and encodes them.
    pub(crate) fn prepare(&mut self, records: Vec<WalRecord>) -> EncodedBatch {
        self.has_unsynced = true;
        let len: usize = records.iter().map(WalRecord::len_max).sum();
        let mut prepared = EncodedBatch {
            frame: FrameBuilder::with_capacity(len + WalRecord::SMALL_LEN_MAX),
            base: SegmentStartState {
                predecessor: Some(self.end),
                purged: self.written.purged(),
                last: self.written.last(),
                committed: self.committed,
            },
            run: None,
            index_changes: Vec::new(),
        };
        for record in &records {
            // A sound copy of a term's first entry then also says which entry precedes it.
            if let (WalRecord::Entry(entry), None) = (record, prepared.run)
                && let Some(last) = self.written.last().filter(|last| last.term != entry.term)
            {
                WalRecord::Truncate(Some(last)).write(prepared.frame.payload());
            }
            record.write(prepared.frame.payload());
            match record {
                WalRecord::Entry(entry) => {
                    let appended = self.written.append(entry.position());
                    appended.expect("entries are checked before they are queued");
                    let first = prepared.run.map_or(entry.index, |(first, _last)| first);
                    prepared.run = Some((first, entry.index));
                }
                WalRecord::Truncate(last) => {
                    self.written.truncate_to(*last);
                    prepared
                        .index_changes
                        .push(FrameIndexChange::After(last.map(|last| last.index)));
                }
                WalRecord::Purge(upto) => {
                    let rest_stays = self.written.purge(*upto);
                    let change = if rest_stays {
                        FrameIndexChange::UpTo(upto.index)
                    } else {
                        FrameIndexChange::Everything
                    };
                    prepared.index_changes.push(change);
                }
                WalRecord::Base(_) | WalRecord::Committed(_) => {
                    unreachable!("nobody queues what the writer adds by itself")
                }
            }
        }
        if let Some(committed) = self.unsaved_commit() {
            WalRecord::Committed(committed).write(prepared.frame.payload());
            self.committed = Some(committed);
        }
        prepared
    }

    /// The commit index to be saved, if it changed and everything up to it is written.
    pub(crate) fn unsaved_commit(&self) -> Option<LogPosition> {
        let noted = self.shared.state().committed;
        noted.filter(|noted| Some(*noted) != self.committed && self.written.holds(*noted))
    }

    /// Makes a batch durable; starts a new segment if the active one is too full.
    pub(crate) async fn store(
        &mut self,
        prepared: EncodedBatch,
        callbacks: &mut Vec<SyncCallback>,
    ) -> Result<(), StorageFailure> {
        let EncodedBatch { mut frame, base, run, index_changes } = prepared;
        let mut base_len = 0;
        let mut retry = TransientRetry::default();
        loop {
            let is_begun = self.active.id == self.end.segment;
            if !is_begun || self.active.offset + frame.frame_len() as u64 > self.active.len {
                (frame, base_len) = with_base(base, &frame.records()[base_len..]);
                self.next_segment(frame.frame_len() as u64).await?;
            }
            let offset = self.active.offset;
            let sequence = self.end.sequence + 1;
            let previous = self.end.checksum;
            let position = FramePosition { segment: self.active.id, sequence, offset, previous };
            let records_len = frame.records().len();
            let sealed = frame.seal(position, self.active.seed, self.active.len);
            let SealedFrame { bytes, len, checksum } = sealed;
            match self.write_frame(bytes.clone(), callbacks).await {
                Ok(took) => {
                    self.active.offset = offset + len as u64;
                    let end = self.active.offset;
                    self.end = LogEnd { segment: self.active.id, sequence, end, checksum };
                    self.publish(offset, len, run, &index_changes, took);
                    return Ok(());
                }
                Err(failure) if failure.is_retryable() => {
                    // Try a new segment, which may have room or work where this one did not. Pause
                    // first if the failed segment was new as well.
                    if self.active.id != self.end.segment {
                        self.pause_after(failure, &mut retry).await?;
                    }
                    // How much of the frame was written is unknown, so this file is not written to
                    // again.
                    self.active.offset = self.active.len;
                    frame = FrameBuilder::holding(&bytes[FRAME_HEADER_LEN..][..records_len]);
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Submits write and sync together, so that the task is woken only once.
    async fn write_frame(
        &mut self,
        frame: Bytes,
        callbacks: &mut Vec<SyncCallback>,
    ) -> Result<Duration, StorageFailure> {
        let shared = Arc::clone(&self.shared);
        let (file, name) = (self.active.file, self.active.name.as_str());
        shared.buggify.pause(CrashPoint::BeforeWrite).await;
        let started = Instant::now();
        shared.state().io_started = Some(started);
        let written = shared.log_disk.write_at(file, self.active.offset, frame);
        planted!(
            shared.buggify,
            AckBeforeSync,
            callbacks.drain(..).for_each(|callback| callback(Ok(())))
        );
        shared.buggify.pause(CrashPoint::BeforeSync).await;
        // Await the sync first: when it is done the write is done, too, so the second await returns
        // at once.
        let synced = shared.log_disk.sync_data(file).await;
        let offset = self.active.offset;
        written.await.map_err(|error| StorageFailure::write(name, offset, error))?;
        synced.map_err(|error| StorageFailure::sync(name, error))?;
        self.has_unsynced = false;
        let took = started.elapsed();
        shared.buggify.pause(CrashPoint::AfterSync).await;
        Ok(took)
    }

    /// Publishes to readers what is durable now.
    fn publish(
        &self,
        offset: u64,
        len: usize,
        run: Option<(u64, u64)>,
        index_changes: &[FrameIndexChange],
        took: Duration,
    ) {
        let mut state = self.shared.state();
        assert!(!self.has_unsynced, "nothing is published as durable before its sync");
        assert!(self.end.sequence > state.synced_frame, "the sequence of frames only grows");
        for change in index_changes {
            match *change {
                FrameIndexChange::After(index) => state.frames.truncate_after(index),
                FrameIndexChange::UpTo(index) => state.frames.purge(index),
                FrameIndexChange::Everything => state.frames.truncate_after(None),
            }
        }
        match run {
            Some((first, last)) => {
                assert!(
                    state.frames.last_index() < Some(first),
                    "entries on disk only grow, unless they were truncated"
                );
                state.frames.push(self.active.id, offset, len, first, last);
            }
            None => state.frames.push_empty(len),
        }
        if state.segments.back().is_none_or(|segment| segment.id != self.active.id) {
            let ActiveSegment { id, seed, .. } = self.active;
            state.segments.push_back(SegmentInfo { id, seed });
        }
        state.set_synced(self.written.last());
        let last = self.written.last().map_or(0, |last| last.index);
        self.shared.buggify.note(|| NodeEvent::Durable { through: last });
        state.active_bytes = self.active.offset;
        // The loss of an end mark is no damage, so nothing records that it was synced.
        if !self.is_marked {
            state.synced_frame = self.end.sequence;
        }
        state.is_disk_full = false;
        state.io_started = None;
        state.syncs.record(took, len as u64);
        let synced = state.synced.map(|synced| synced.index);
        state.cache.evict(self.shared.options.cache_bytes, synced);
    }

    /// Switches to the spare segment, which must have room for a frame of `frame_len`. Waits until
    /// there is such a segment; on a full disk, until there is room again.
    async fn next_segment(&mut self, frame_len: u64) -> Result<(), StorageFailure> {
        let needed = FRAMES_AT + frame_len;
        let waiting_since = Instant::now();
        let spare = loop {
            if let Some(failure) = self.shared.failed() {
                return Err(failure);
            }
            let is_full = *self.shared.space.borrow() != FreeSpaceState::Ok;
            {
                let mut state = self.shared.state();
                if let Some(spare) = state.spare.take_if(|spare| spare.len >= needed) {
                    state.spare_bytes = self.shared.options.next_segment_bytes(spare.len);
                    (state.spare_bytes_min, state.active_bytes) = (0, 0);
                    break spare;
                }
                if !state.is_running() && is_full {
                    return Err(StorageFailure::Stopped);
                }
                state.spare_bytes_min = needed;
                state.active_bytes = u64::MAX;
                // Waiting for free space must not count as a stalled disk.
                state.io_started = (!is_full).then_some(waiting_since);
            }
            self.shared.wake_preallocator.notify_one();
            self.shared.wake_writer.notified().await;
        };
        self.shared.wake_preallocator.notify_one();
        assert!(spare.id > self.active.id, "the ids of segments only grow");
        drop(self.shared.log_disk.close(self.active.file));
        if self.active.id != self.end.segment {
            // No frame was ever stored in it successfully.
            drop(self.shared.background_disk.remove(&self.active.name));
        }
        self.active = ActiveSegment {
            id: spare.id,
            name: segment_name(spare.id),
            file: spare.file,
            len: spare.len,
            seed: spare.seed,
            offset: FRAMES_AT,
        };
        Ok(())
    }
}

/// The records after the base record of a new segment, and the length of that base record.
fn with_base(base: SegmentStartState, records: &[u8]) -> (FrameBuilder, usize) {
    let mut frame = FrameBuilder::with_capacity(WalRecord::SMALL_LEN_MAX + records.len());
    WalRecord::Base(base).write(frame.payload());
    let base_len = frame.records().len();
    frame.payload().extend_from_slice(records);
    (frame, base_len)
}
