//! The last step of a start: making the end of the log durable before it is reported.
//!
//! The last frames that were read may only be in the page cache: the process may have died between
//! write and sync, or the sync may have failed. Another sync of the same file would prove nothing,
//! because a kernel reports a failed write-back once and then drops it. So the frames are written
//! again to a new segment, which is synced and renamed, and then the directory is synced. The old
//! segments are not changed. An end mark follows the frames, so that damage to the last of them is
//! not taken for a torn write.

use std::sync::Arc;

use bytes::{BufMut as _, BytesMut};
use mainstay_world::{Buggify, CrashPoint, Disk, random_u64};

use crate::{
    disk::{SECTOR_LEN, record_file::TEMPORARY},
    entry::LogPosition,
    error::{
        corruption::CorruptionKind,
        open::{FileAction, OpenError},
    },
    identity::Identity,
    options::StorageOptions,
    wal::{
        frame::{FRAME_HEADER_LEN, FrameBuilder, FramePosition, SealedFrame},
        record::{LogEnd, WalRecord, end_mark},
        recovery::{UnsyncedTail, replay::LogReplay},
        segment::{ActiveSegment, FRAMES_AT, segment_header, segment_name},
    },
};

/// Writes the frames that may not be durable to the segment `id` and makes it durable.
///
/// `restart_after` purges a log that does not match an installed snapshot.
pub(crate) async fn rewrite_tail(
    target: &TailRewriteTarget<'_>,
    unsynced_tail: &UnsyncedTail,
    restart_after: Option<LogPosition>,
    replay: &mut LogReplay,
) -> Result<(ActiveSegment, LogEnd), OpenError> {
    let mut image = SegmentImage::new(target, unsynced_tail);
    image.frame(|payload| WalRecord::Base(unsynced_tail.base).write(payload));
    for payload in &unsynced_tail.payloads {
        let (offset, len) = image.frame(|bytes| bytes.extend_from_slice(payload));
        replay
            .frame(target.id, offset, len, payload.clone())
            .map_err(|damage| image.damaged(damage))?;
    }
    if let Some(upto) = restart_after {
        let mut purge = Vec::new();
        WalRecord::Purge(upto).write(&mut purge);
        let (offset, len) = image.frame(|bytes| bytes.extend_from_slice(&purge));
        replay
            .frame(target.id, offset, len, purge.into())
            .map_err(|damage| image.damaged(damage))?;
    }
    if let Some(mark) = replay.terms.last().map(|last| end_mark(last, None)) {
        let is_marked = unsynced_tail.payloads.last().is_some_and(|last| last[..] == mark[..]);
        if !is_marked || restart_after.is_some() {
            let (_offset, len) = image.frame(|bytes| bytes.extend_from_slice(&mark));
            replay.frames.push_empty(len);
        }
    }
    // Read only now, because the start has just removed the reserve and the old spare segment.
    let free = target.disk.free_bytes().await.unwrap_or(u64::MAX);
    let free_after = free.saturating_sub(image.bytes.len() as u64);
    image.store(target, target.options.start_segment_bytes(replay.frames.bytes(), free_after)).await
}

/// Where and how the new segment is created.
pub(crate) struct TailRewriteTarget<'a> {
    pub(crate) disk: &'a Arc<dyn Disk>,
    pub(crate) identity: &'a Identity,
    pub(crate) options: &'a StorageOptions,
    pub(crate) buggify: &'a Buggify,
    pub(crate) id: u64,
}

/// The complete content of a segment, in memory.
struct SegmentImage {
    id: u64,
    seed: u32,
    bytes: BytesMut,
    end: LogEnd,
}

impl SegmentImage {
    fn new(target: &TailRewriteTarget<'_>, unsynced_tail: &UnsyncedTail) -> Self {
        let (sector, seed) = segment_header(target.identity, target.id, random_u64());
        let before = unsynced_tail.base.predecessor.map_or(0, |end| end.checksum);
        let end = LogEnd {
            segment: target.id,
            sequence: unsynced_tail.sequence,
            end: FRAMES_AT,
            checksum: before,
        };
        Self { id: target.id, seed, bytes: BytesMut::from(sector), end }
    }

    /// Appends a frame; returns its offset and length.
    fn frame(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> (u64, usize) {
        let mut builder = FrameBuilder::with_capacity(SECTOR_LEN - FRAME_HEADER_LEN);
        write(builder.payload());
        let offset = self.end.end;
        let sequence = self.end.sequence + 1;
        let position =
            FramePosition { segment: self.id, sequence, offset, previous: self.end.checksum };
        // The frames are written together, so no padding to a page is needed.
        let SealedFrame { bytes, len, checksum } = builder.seal(position, self.seed, 0);
        self.bytes.put_slice(&bytes);
        let end = offset + len as u64;
        self.end = LogEnd { segment: self.id, sequence, end, checksum };
        (offset, len)
    }

    fn damaged(&self, damage: CorruptionKind) -> OpenError {
        OpenError::damaged(&segment_name(self.id), self.end.end, damage)
    }

    async fn store(
        self,
        target: &TailRewriteTarget<'_>,
        room: u64,
    ) -> Result<(ActiveSegment, LogEnd), OpenError> {
        let disk = target.disk;
        let name = segment_name(self.id);
        let temporary = format!("{name}{TEMPORARY}");
        let failed = |action| move |source| OpenError::file(action, &segment_name(self.id), source);
        // Leave room for some batches, so that there is time to prepare the next segment.
        let used = self.bytes.len() as u64;
        let len = (used + room).next_multiple_of(SECTOR_LEN as u64);
        let file = disk.create(&temporary).await.map_err(failed(FileAction::Create))?;
        disk.allocate(file, len).await.map_err(failed(FileAction::Fill))?;
        disk.write_at(file, 0, self.bytes.freeze()).await.map_err(failed(FileAction::Write))?;
        target.buggify.pause(CrashPoint::BeforeSealSync).await;
        disk.sync_data(file).await.map_err(failed(FileAction::Sync))?;
        disk.rename(&temporary, &name).await.map_err(failed(FileAction::Rename))?;
        target.buggify.pause(CrashPoint::AfterSealRename).await;
        let entered = crate::disk::sync_directory(target.buggify, disk).await;
        entered.map_err(failed(FileAction::Enter))?;
        let active =
            ActiveSegment { id: self.id, name, file, len, seed: self.seed, offset: self.end.end };
        Ok((active, self.end))
    }
}
