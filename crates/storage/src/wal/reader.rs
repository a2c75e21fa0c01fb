//! Reading the log: from memory where possible, otherwise from the segments.
//!
//! Every frame read from disk is verified again. If one that was valid is now damaged, the disk
//! does not retain its data, and storage fails.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;
use mainstay_world::Disk;

use crate::{
    entry::{LogEntry, LogPosition},
    error::{
        corruption::{Corruption, CorruptionKind, FrameError},
        failure::StorageFailure,
    },
    wal::{
        WalShared, WalState,
        frame::FrameHeader,
        frame_index::FrameSpan,
        record::{WalRecord, read_records},
        segment::segment_name,
    },
};

/// Why entries cannot be returned.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The requested entries were purged.
    #[error("entry {wanted} is gone, the log begins after {purged}; send a snapshot instead")]
    Purged {
        /// The first requested index.
        wanted: u64,
        /// The purge point.
        purged: LogPosition,
    },
    /// The disk cannot read the data.
    #[error("cannot read {file} at byte {offset}")]
    Read {
        /// The segment's file name.
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// The data was changed since it was written.
    #[error("{file} is damaged at byte {offset}; nothing of it is served, restart the node")]
    Damaged {
        /// The segment's file name.
        file: String,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The kind of damage.
        #[source]
        source: Corruption,
    },
}

/// The largest read from disk in bytes, unless a single frame is larger.
pub(crate) const READ_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How often a read is retried when the log was changed concurrently.
const ATTEMPTS_MAX: usize = 4;

/// Where the requested entries are.
enum EntryLocation {
    Memory(Vec<LogEntry>),
    Disk { frames: Vec<FrameSpan>, seed: u32, range: Range<u64> },
}

/// The entries of `range` up to about `bytes_max`, but at least one if the first exists. Storage
/// does not fail with the read.
pub(crate) async fn try_read(
    shared: &WalShared,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<LogEntry>, ReadError> {
    for _ in 0..ATTEMPTS_MAX {
        let source = locate(&shared.state(), range.clone(), bytes_max)?;
        let (frames, seed, wanted) = match source {
            EntryLocation::Memory(entries) => return Ok(entries),
            EntryLocation::Disk { frames, seed, range } => (frames, seed, range),
        };
        let wanted = FrameRange { frames: &frames, seed, range: wanted };
        let read = read_frames(&shared.background_disk, &wanted, bytes_max).await;
        let state = shared.state();
        if is_purged(&state, range.start).is_some() {
            continue;
        }
        let mut entries = read?;
        // Entries that were truncated during the read are left out.
        let held = entries.iter().take_while(|entry| state.log.holds(entry.position())).count();
        entries.truncate(held);
        if !entries.is_empty() {
            return Ok(entries);
        }
    }
    // Only reached if the log was truncated during every attempt; the caller may try again.
    Ok(Vec::new())
}

fn is_purged(state: &WalState, index: u64) -> Option<LogPosition> {
    state.log.purged().filter(|purged| index <= purged.index)
}

fn locate(
    state: &WalState,
    range: Range<u64>,
    bytes_max: usize,
) -> Result<EntryLocation, ReadError> {
    let last = state.log.last().map_or(0, |last| last.index.saturating_add(1));
    let range = range.start..range.end.min(last);
    if range.is_empty() {
        return Ok(EntryLocation::Memory(Vec::new()));
    }
    if let Some(purged) = is_purged(state, range.start) {
        return Err(ReadError::Purged { wanted: range.start, purged });
    }
    if let Some(entries) = state.cache.read(range.clone(), bytes_max) {
        return Ok(EntryLocation::Memory(entries));
    }
    // Contiguous frames are read with one call.
    let frames = state.frames.contiguous(range.clone(), bytes_max.min(READ_BYTES_MAX));
    let segment = frames.first().map(|span| span.segment);
    let record = state.segments.iter().find(|record| Some(record.id) == segment);
    // No frame or segment is found if the log was just reset; the reader tries again.
    Ok(record.map_or(EntryLocation::Memory(Vec::new()), |record| EntryLocation::Disk {
        seed: record.seed,
        frames,
        range,
    }))
}

/// Contiguous frames of one segment, and the range of the requested entries.
pub(crate) struct FrameRange<'a> {
    pub(crate) frames: &'a [FrameSpan],
    /// The seed of the segment's checksums.
    pub(crate) seed: u32,
    pub(crate) range: Range<u64>,
}

/// The requested entries up to about `bytes_max`, but at least one if the first exists.
pub(crate) async fn read_frames(
    disk: &Arc<dyn Disk>,
    wanted: &FrameRange<'_>,
    bytes_max: usize,
) -> Result<Vec<LogEntry>, ReadError> {
    let FrameRange { frames, seed, range } = wanted;
    let [first, ..] = frames else { return Ok(Vec::new()) };
    let name = segment_name(first.segment);
    let len = frames.iter().map(|span| span.len).sum();
    let failed = |source| ReadError::Read { file: name.clone(), offset: first.offset, source };
    let file = disk.open(&name).await.map_err(failed)?;
    let read = disk.read_at(file, first.offset, len);
    drop(disk.close(file));
    let mut bytes = read.await.map_err(failed)?;
    let mut entries: Vec<LogEntry> = Vec::new();
    let mut entry_bytes = 0_usize;
    for span in *frames {
        let found =
            frame_entries(&mut bytes, span, *seed).map_err(|damage| ReadError::Damaged {
                file: name.clone(),
                offset: span.offset,
                source: Corruption(damage),
            })?;
        for entry in found.into_iter().filter(|entry| range.contains(&entry.index)) {
            entry_bytes = entry_bytes.saturating_add(entry.payload.len());
            if !entries.is_empty() && entry_bytes > bytes_max {
                return Ok(entries);
            }
            entries.push(entry);
        }
    }
    Ok(entries)
}

/// Takes one frame off `bytes` and returns its entries that were not truncated.
fn frame_entries(
    bytes: &mut Bytes,
    span: &FrameSpan,
    seed: u32,
) -> Result<Vec<LogEntry>, CorruptionKind> {
    if bytes.len() < span.len {
        return Err(FrameError::Length.into());
    }
    let frame = bytes.split_to(span.len);
    let head = FrameHeader::read(&frame)?;
    if head.position.segment != span.segment || head.position.offset != span.offset {
        return Err(FrameError::Misplaced.into());
    }
    let entries: Vec<LogEntry> = read_records(head.payload(&frame, seed)?)?
        .into_iter()
        .filter_map(|record| match record {
            WalRecord::Entry(entry) if entry.index <= span.last => Some(entry),
            _ => None,
        })
        .collect();
    if entries.first().is_none_or(|entry| entry.index != span.first) {
        return Err(CorruptionKind::EntryMissing);
    }
    Ok(entries)
}

/// The storage failure that a failed read amounts to, if any.
pub(crate) fn as_failure(error: &ReadError) -> Option<StorageFailure> {
    match error {
        ReadError::Purged { .. } => None,
        ReadError::Read { file, source, .. } => {
            let source = io::Error::new(source.kind(), source.to_string());
            Some(StorageFailure::file("read", file, source))
        }
        ReadError::Damaged { file, offset, source } => Some(StorageFailure::Damaged {
            file: file.clone(),
            offset: *offset,
            source: source.clone(),
        }),
    }
}
