//! Reads the files of a running storage again, in slices, and verifies their checksums.
//!
//! It reads past the entry cache and the page cache, and only what is synced and never written
//! again. Files come and go meanwhile, so a failure counts as damage only if its file is still
//! needed afterwards. The caller sets the pace; nothing is changed here.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{ErrorClass, sleep};

use crate::{
    data_dir::{inventory::NODE_RECORD_FILE, node_record::NodeRecord},
    disk::{OpenFile, SECTOR_LEN},
    snapshot::reader::{SnapshotReadError, SnapshotReader},
    storage::Storage,
    vote::verify_vote_file,
    wal::{
        WalShared, WalState,
        segment::{FRAMES_AT, SegmentInfo, SegmentReader, read_segment_header, segment_name},
    },
};

/// The bytes that one step verifies, unless a single frame or chunk is larger.
const SLICE_BYTES: u64 = 960 * 1024;

/// More than any small file has.
const SMALL_FILE_BYTES_MAX: usize = 16 * 1024;

/// The pauses before a failed slice is read again; after the last one it counts as damaged.
const RETRY_PAUSES: [Duration; 3] =
    [Duration::from_millis(50), Duration::from_millis(250), Duration::from_secs(1)];

/// A group of files that is scrubbed in one pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubbedFiles {
    /// The segments, up to the last entry that was synced when the pass began.
    Log,
    /// The newest snapshot.
    Snapshot,
    /// The vote and the record of the directory.
    Small,
}

/// Why a pass has ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileScrubError {
    /// The data was changed or lost, or repeatedly cannot be read.
    #[error("{file} is damaged at byte {offset}")]
    Damaged {
        /// The file's name.
        file: String,
        /// The offset of the damaged record in bytes.
        offset: u64,
    },
    /// Nothing is known about the rest, for this reason.
    #[error("{0}")]
    Interrupted(String),
}

/// One pass over some files; it can be dropped at any time.
#[derive(Debug)]
pub struct FileScrub {
    storage: Storage,
    cursor: Cursor,
}

/// What is verified next.
#[derive(Debug)]
enum Cursor {
    Log(VecDeque<SegmentCursor>),
    /// The name of the snapshot, and its reader once it is open.
    Snapshot(String, Option<Box<SnapshotReader>>),
    Vote,
    NodeRecord,
    Done,
}

/// The part of a segment that is left.
#[derive(Debug, Clone, Copy)]
struct SegmentCursor {
    segment: SegmentInfo,
    offset: u64,
    end: u64,
}

/// A slice that could not be verified.
struct SliceFailure {
    file: String,
    offset: u64,
    /// The error of the disk; `None` if the bytes are wrong.
    cause: Option<io::Error>,
}

impl SliceFailure {
    fn wrong(file: &str, offset: u64) -> Self {
        Self { file: file.to_owned(), offset, cause: None }
    }

    fn unreadable(file: &str, offset: u64) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self { cause: Some(cause), ..Self::wrong(file, offset) }
    }
}

impl From<SnapshotReadError> for SliceFailure {
    fn from(error: SnapshotReadError) -> Self {
        match error {
            SnapshotReadError::Read { file, offset, source } => {
                Self { file, offset, cause: Some(source) }
            }
            SnapshotReadError::Foreign { file, .. } => Self::wrong(&file, 0),
            SnapshotReadError::Damaged { file, offset, .. } => Self::wrong(&file, offset),
        }
    }
}

impl Storage {
    /// Begins a pass over `files`.
    #[must_use]
    pub fn scrub(&self, files: ScrubbedFiles) -> FileScrub {
        let cursor = match files {
            ScrubbedFiles::Log => {
                let state = self.shared().state();
                let whole = |segment: &SegmentInfo| {
                    let end = end_to_verify(&state, segment.id)?;
                    Some(SegmentCursor { segment: *segment, offset: 0, end })
                };
                Cursor::Log(state.segments.iter().filter_map(whole).collect())
            }
            ScrubbedFiles::Snapshot => {
                self.snapshot().map_or(Cursor::Done, |info| Cursor::Snapshot(info.file_name, None))
            }
            ScrubbedFiles::Small => Cursor::Vote,
        };
        FileScrub { storage: self.clone(), cursor }
    }
}

impl FileScrub {
    /// Verifies the next slice and returns its bytes; `None` when all were sound.
    ///
    /// # Errors
    /// [`FileScrubError`]. After damage the pass goes on with the next file; after an interruption
    /// it must not be continued.
    pub async fn step(&mut self) -> Result<Option<u64>, FileScrubError> {
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            self.skip_what_is_gone()?;
            let SliceFailure { file, offset, cause } = match self.slice().await {
                Ok(verified) => return Ok(verified),
                Err(failure) => failure,
            };
            if self.skip_what_is_gone()? {
                continue;
            }
            // A reader of a snapshot cannot go back to a record that it has refused.
            let may_retry = cause.is_some() || !matches!(self.cursor, Cursor::Snapshot(..));
            let is_missing = cause.as_ref().is_some_and(|it| it.kind() == io::ErrorKind::NotFound)
                && !matches!(self.cursor, Cursor::Vote);
            if let Some(pause) = pauses.next().filter(|_pause| may_retry && !is_missing) {
                sleep(pause).await;
                continue;
            }
            // After a write that found the disk full, the vote file waits to be replaced.
            let is_outdated =
                matches!(self.cursor, Cursor::Vote) && self.storage.shared().state().is_disk_full;
            return Err(match cause {
                Some(cause) if ErrorClass::of(&cause) != ErrorClass::Permanent => {
                    FileScrubError::Interrupted(format!("{file} cannot be read now: {cause}"))
                }
                _ if is_outdated => FileScrubError::Interrupted("the disk is full".to_owned()),
                _ => {
                    self.skip_file();
                    FileScrubError::Damaged { file, offset }
                }
            });
        }
    }

    fn skip_file(&mut self) {
        match &mut self.cursor {
            Cursor::Log(segments) => drop(segments.pop_front()),
            Cursor::Vote => self.cursor = Cursor::NodeRecord,
            Cursor::Snapshot(..) | Cursor::NodeRecord | Cursor::Done => self.cursor = Cursor::Done,
        }
    }

    /// Skips segments that were purged or truncated; returns whether there were any.
    fn skip_what_is_gone(&mut self) -> Result<bool, FileScrubError> {
        let interrupted = |why: &str| Err(FileScrubError::Interrupted(why.to_owned()));
        let shared = self.storage.shared();
        if shared.failed().is_some() || !shared.state().is_running() {
            return interrupted("the storage has failed or stopped");
        }
        match &mut self.cursor {
            Cursor::Log(segments) => {
                let (state, before) = (shared.state(), segments.len());
                let is_gone =
                    |next: &SegmentCursor| end_to_verify(&state, next.segment.id).is_none();
                while segments.front().is_some_and(is_gone) {
                    segments.pop_front();
                }
                Ok(segments.len() < before)
            }
            Cursor::Snapshot(name, _reader)
                if self.storage.snapshot().is_none_or(|newest| newest.file_name != *name) =>
            {
                interrupted("a newer snapshot has replaced it")
            }
            _ => Ok(false),
        }
    }

    async fn slice(&mut self) -> Result<Option<u64>, SliceFailure> {
        let shared = self.storage.shared();
        let (bytes, next) = match &mut self.cursor {
            Cursor::Log(segments) => {
                let Some(cursor) = segments.front_mut() else { return Ok(None) };
                let reached = verify_frames(shared, *cursor).await?;
                let bytes = reached - std::mem::replace(&mut cursor.offset, reached);
                if reached >= cursor.end {
                    segments.pop_front();
                }
                (bytes, None)
            }
            Cursor::Snapshot(_name, reader @ None) => {
                let Some(opened) = self.storage.snapshot_reader().await? else { return Ok(None) };
                opened.bypass_cache();
                *reader = Some(Box::new(opened));
                (0, None)
            }
            Cursor::Snapshot(_name, Some(reader)) => {
                let (bytes, is_done) = verify_chunks(reader).await?;
                (bytes, is_done.then_some(Cursor::Done))
            }
            Cursor::Vote => (verify_vote(shared).await?, Some(Cursor::NodeRecord)),
            Cursor::NodeRecord => (verify_node_record(shared).await?, Some(Cursor::Done)),
            Cursor::Done => return Ok(None),
        };
        if let Some(next) = next {
            self.cursor = next;
        }
        Ok(Some(bytes))
    }
}

/// The end of what a segment is needed for; `None` if it is about to be removed. A start reads the
/// newest one even if all its entries are purged.
fn end_to_verify(state: &WalState, id: u64) -> Option<u64> {
    let is_newest = state.segments.back().is_some_and(|segment| segment.id == id);
    // The used bytes are 0 or the maximum while the writer changes to the next segment.
    let used = Some(state.active_bytes).filter(|used| is_newest && (1..u64::MAX).contains(used));
    state.frames.end_in(id).or(used)
}

/// Verifies a slice of a segment; returns the offset after it.
async fn verify_frames(shared: &WalShared, cursor: SegmentCursor) -> Result<u64, SliceFailure> {
    let SegmentCursor { segment: SegmentInfo { id, seed }, offset: begin, end } = cursor;
    let name = segment_name(id);
    let unreadable = |offset| SliceFailure::unreadable(&name, offset);
    let file =
        OpenFile::uncached(&shared.background_disk, &name).await.map_err(unreadable(begin))?;
    if begin == 0 {
        let header = file.disk.read_at(file.id, 0, SECTOR_LEN).await.map_err(unreadable(0))?;
        if read_segment_header(&header, &shared.identity, id) != Ok(seed) {
            return Err(SliceFailure::wrong(&name, 0));
        }
    }
    let mut reader = SegmentReader::new(Arc::clone(&file.disk), file.id, end, seed);
    let mut offset = begin.max(FRAMES_AT);
    while offset < end.min(begin + SLICE_BYTES) {
        let frame = reader.frame(id, offset).await.map_err(unreadable(offset))?;
        let frame = frame.map_err(|_fault| SliceFailure::wrong(&name, offset))?;
        offset += frame.head.frame_len() as u64;
    }
    Ok(offset)
}

/// Verifies a slice of a snapshot; returns its bytes, and whether it was the last one.
async fn verify_chunks(reader: &mut SnapshotReader) -> Result<(u64, bool), SliceFailure> {
    let mut bytes = 0;
    while bytes < SLICE_BYTES {
        let Some(chunk) = reader.next().await? else { return Ok((bytes, true)) };
        bytes += chunk.len() as u64;
    }
    Ok((bytes, false))
}

async fn read_small(shared: &WalShared, name: &str) -> Result<Bytes, SliceFailure> {
    let read = async {
        let file = OpenFile::uncached(&shared.background_disk, name).await?;
        file.disk.read_at(file.id, 0, SMALL_FILE_BYTES_MAX).await
    };
    read.await.map_err(SliceFailure::unreadable(name, 0))
}

/// A vote may be written meanwhile, so the file may be newer than the vote known before, but never
/// older. A slot that is read while it is written passes at the next attempt.
async fn verify_vote(shared: &WalShared) -> Result<u64, SliceFailure> {
    let (durable_term, name) = {
        let state = shared.state();
        (state.vote.map(|vote| vote.term), state.vote_file_name.clone())
    };
    let bytes = read_small(shared, &name).await?;
    match verify_vote_file(&bytes, &shared.identity) {
        Ok(record) if record.vote.map(|vote| vote.term) >= durable_term => Ok(bytes.len() as u64),
        Ok(_outdated) => Err(SliceFailure::wrong(&name, 0)),
        Err(offset) => Err(SliceFailure::wrong(&name, offset)),
    }
}

async fn verify_node_record(shared: &WalShared) -> Result<u64, SliceFailure> {
    let bytes = read_small(shared, NODE_RECORD_FILE).await?;
    match NodeRecord::from_bytes(&bytes) {
        Ok(record) if record.node_id == shared.identity.node_id => Ok(bytes.len() as u64),
        Ok(_) | Err(_) => Err(SliceFailure::wrong(NODE_RECORD_FILE, 0)),
    }
}
