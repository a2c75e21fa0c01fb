//! The segments of a directory, opened for reading, and their errors.

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use mainstay_world::Disk;

use crate::{
    disk::{OpenFile, SECTOR_LEN},
    error::{
        corruption::{CorruptionKind, FrameError, SegmentHeaderError},
        open::{FileAction, OpenError},
    },
    identity::Identity,
    wal::{
        frame::FramePosition,
        record::{LogEnd, SegmentStartState, WalRecord},
        segment::{
            BytesAfterLastFrame, FRAMES_AT, Frame, SegmentReader, read_segment_header, segment_name,
        },
    },
};

/// The open segments by id.
pub(crate) struct SegmentFiles(BTreeMap<u64, SegmentFile>);

impl SegmentFiles {
    /// Opens the segments; refuses files that belong to others.
    pub(crate) async fn open(
        disk: &Arc<dyn Disk>,
        identity: &Identity,
        ids: &[u64],
    ) -> Result<Self, OpenError> {
        let mut files = BTreeMap::new();
        for &id in ids {
            files.insert(id, SegmentFile::open(disk, identity, id).await?);
        }
        Ok(Self(files))
    }

    /// The ids, oldest first.
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.0.contains_key(&id)
    }

    /// The seed of the segment's checksums.
    pub(crate) fn seed(&self, id: u64) -> u32 {
        self.0[&id].seed
    }

    /// Length of the segment's file in bytes.
    pub(crate) fn len(&self, id: u64) -> u64 {
        self.0[&id].reader.len()
    }

    /// The frame at `offset`, if it is valid.
    pub(crate) async fn frame(
        &mut self,
        segment: u64,
        offset: u64,
    ) -> Result<Result<ScannedFrame, FrameError>, OpenError> {
        let file = self.0.get_mut(&segment).expect("only segments that exist are read");
        let Frame { head, mut payload } = match file.reader.frame(segment, offset).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(fault)) => return Ok(Err(fault)),
            Err(error) => return Err(unreadable(segment, error)),
        };
        let mut base = None;
        if offset == FRAMES_AT {
            let first =
                WalRecord::read(&mut payload).map_err(|fault| damaged(segment, offset, fault))?;
            let WalRecord::Base(found) = first else {
                return Err(damaged(segment, offset, CorruptionKind::NoBase));
            };
            base = Some(found);
        }
        Ok(Ok(ScannedFrame {
            position: head.position,
            checksum: head.checksum,
            len: head.frame_len(),
            records: payload,
            base,
        }))
    }

    /// Examines the rest of the file from `offset`, where there is no valid frame.
    pub(crate) async fn rest(
        &mut self,
        segment: u64,
        offset: u64,
    ) -> Result<BytesAfterLastFrame, OpenError> {
        let file = self.0.get_mut(&segment).expect("only segments that exist are read");
        let rest = file.reader.rest(segment, offset).await;
        rest.map_err(|error| unreadable(segment, error))
    }
}

/// A frame with its records still encoded, without the base record.
pub(crate) struct ScannedFrame {
    pub(crate) position: FramePosition,
    pub(crate) checksum: u32,
    pub(crate) len: usize,
    pub(crate) records: Bytes,
    pub(crate) base: Option<SegmentStartState>,
}

impl ScannedFrame {
    /// The end of the log after this frame.
    pub(crate) const fn end(&self, segment: u64) -> LogEnd {
        LogEnd {
            segment,
            sequence: self.position.sequence,
            end: self.position.offset + self.len as u64,
            checksum: self.checksum,
        }
    }
}

/// The error for corruption at `offset` of a segment.
pub(crate) fn damaged(segment: u64, offset: u64, damage: impl Into<CorruptionKind>) -> OpenError {
    OpenError::damaged(&segment_name(segment), offset, damage.into())
}

fn unreadable(segment: u64, source: io::Error) -> OpenError {
    OpenError::File { action: FileAction::Read, file: segment_name(segment), source }
}

/// An open segment with a valid header.
struct SegmentFile {
    _file: OpenFile,
    reader: SegmentReader,
    seed: u32,
}

impl SegmentFile {
    async fn open(disk: &Arc<dyn Disk>, identity: &Identity, id: u64) -> Result<Self, OpenError> {
        let name = segment_name(id);
        let failed =
            |action| move |source| OpenError::File { action, file: segment_name(id), source };
        let file = disk.open(&name).await.map_err(failed(FileAction::Open))?;
        let len = disk.length(file).await.map_err(failed(FileAction::Measure))?;
        let sector = disk.read_at(file, 0, SECTOR_LEN).await.map_err(failed(FileAction::Read))?;
        let seed = read_segment_header(&sector, identity, id).map_err(|fault| match fault {
            SegmentHeaderError::Foreign(source) => OpenError::foreign(&name, source),
            SegmentHeaderError::Damaged | SegmentHeaderError::OtherSegment(_) => {
                OpenError::damaged(&name, 0, fault.into())
            }
        })?;
        let reader = SegmentReader::new(Arc::clone(disk), file, len, seed);
        Ok(Self { _file: OpenFile { disk: Arc::clone(disk), id: file }, reader, seed })
    }
}
