//! Reading the log at start, and telling a torn write from damage.
//!
//! The first frame of each segment states where the log ended in the previous segment. So the
//! reader goes back from the newest segment to the oldest one, and then reads all frames forwards.
//! Frames after a segment's stated end are ignored; existing files are never truncated.
//!
//! Only the newest segment has no stated end: its log ends at the first position without a valid
//! frame. If nothing proves that a frame there was synced, this is a torn write. The proofs are a
//! valid frame further on, data in a later segment, a file that ends within a sector, or a higher
//! frame number in the vote or a snapshot, where synced frames are recorded.
//! With such a proof, the log is damaged and is not
//! opened; `survey` reads what is left of it. (The saved commit index needs no rule of its own: it
//! is written after the entry that it names, in the same frame or a later one.)
//!
//! Nothing is written here; `rewrite_tail` makes the end of the log durable.

pub(crate) mod replace_log;
pub(crate) mod replay;
pub(crate) mod rewrite_tail;
pub(crate) mod segment_files;
pub(crate) mod sound_entries;
pub(crate) mod survey;

use std::sync::Arc;

use bytes::Bytes;
use mainstay_world::Disk;

use self::{
    replay::LogReplay,
    segment_files::{ScannedFrame, SegmentFiles, damaged},
};
use crate::{
    entry::LogPosition,
    error::{
        corruption::{CorruptionKind, FrameError},
        open::{FileAction, OpenError},
    },
    identity::Identity,
    wal::{
        record::{LogEnd, SegmentStartState, WalRecord, read_records},
        segment::{ActiveSegment, FRAMES_AT, SegmentInfo, segment_name},
        term_index::TermIndex,
    },
};

/// Data after the end of the log that is not a valid frame: a write that was interrupted by a power
/// loss or a kill. It was never acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The segment's file name.
    pub file: String,
    /// The end of the log in this file, in bytes.
    pub offset: u64,
}

/// The log as it was read.
pub(crate) struct ScannedLog {
    /// The replayed log, except for the last frames, which have to be made durable first.
    pub(crate) replay: LogReplay,
    /// The frames to copy, and the base record of their new segment.
    pub(crate) unsynced_tail: UnsyncedTail,
    /// The term index of the log with all its frames.
    pub(crate) terms: TermIndex,
    /// The segments with the frames of `replay`, oldest first.
    pub(crate) segments: Vec<SegmentInfo>,
    pub(crate) torn: Option<TornTail>,
    /// The newest segment in use.
    pub(crate) newest: Option<NewestSegment>,
}

/// Frames that were read but may not be durable.
pub(crate) struct UnsyncedTail {
    pub(crate) base: SegmentStartState,
    /// The encoded records of each frame, without the segment's base record.
    pub(crate) payloads: Vec<Bytes>,
    /// The sequence of the last frame.
    pub(crate) sequence: u64,
}

/// The end of the newest segment.
pub(crate) struct NewestSegment {
    pub(crate) segment: u64,
    pub(crate) len: u64,
    pub(crate) seed: u32,
    pub(crate) end: LogEnd,
    /// The last frames with offset and length, to replay them in place.
    pub(crate) frames: Vec<(u64, usize, Bytes)>,
}

impl NewestSegment {
    /// Replays the last frames where they are, without copying them to a new segment.
    pub(crate) fn replay_in_place(&self, replay: &mut LogReplay) -> Result<(), OpenError> {
        self.frames.iter().try_for_each(|(offset, len, payload)| {
            let replayed = replay.frame(self.segment, *offset, *len, payload.clone());
            replayed.map_err(|kind| damaged(self.segment, *offset, kind))
        })
    }

    /// Opens the segment to write after its last frame; only a planted bug does that.
    pub(crate) async fn reopen(
        self,
        disk: &Arc<dyn Disk>,
    ) -> Result<(ActiveSegment, LogEnd), OpenError> {
        let Self { segment: id, len, seed, end, .. } = self;
        let name = segment_name(id);
        let file = disk
            .open(&name)
            .await
            .map_err(|error| OpenError::file(FileAction::Open, &name, error))?;
        Ok((ActiveSegment { id, name, file, len, seed, offset: end.end }, end))
    }
}

/// Reads the segments with these ids. `proven` is the highest frame number recorded as synced.
pub(crate) async fn read_log(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    ids: &[u64],
    proven: u64,
    limits: ReadLimits,
) -> Result<ScannedLog, OpenError> {
    let files = SegmentFiles::open(disk, identity, ids).await?;
    LogScanner { files, limits }.read(proven).await
}

/// Limits of what a start keeps in memory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadLimits {
    pub(crate) cache_bytes: usize,
    pub(crate) copy_bytes_max: u64,
}

struct LogScanner {
    files: SegmentFiles,
    limits: ReadLimits,
}

impl LogScanner {
    async fn read(mut self, proven: u64) -> Result<ScannedLog, OpenError> {
        let (newest, later_used) = self.newest().await?;
        let chain = self.chain(newest).await?;
        let mut replay: Option<LogReplay> = None;
        let (last, older) = chain.split_last().expect("the chain holds the newest segment");
        for (at, link) in older.iter().enumerate() {
            let next = &chain[at + 1];
            let end = next.base.predecessor.expect("links are made of predecessors");
            let replay = self.begin(&mut replay, link)?;
            self.read_closed(link.segment, end, replay).await?;
        }
        self.begin(&mut replay, last)?;
        let replay = replay.expect("it was begun");
        let open_end = LogTailEvidence { base: last.base, later_used, proven };
        let mut found = self.read_open(last.segment, open_end, replay).await?;
        let newest = found.keeps(last.segment).then_some(last);
        let kept = older.iter().chain(newest).map(|link| link.segment);
        found.segments = kept.map(|id| SegmentInfo { id, seed: self.files.seed(id) }).collect();
        Ok(found)
    }

    /// The newest segment with a frame, and whether a later segment contains data.
    async fn newest(&mut self) -> Result<(u64, bool), OpenError> {
        let mut later_used = false;
        let mut first_fault = None;
        for id in self.files.ids().into_iter().rev() {
            match self.files.frame(id, FRAMES_AT).await? {
                Ok(_frame) => return Ok((id, later_used)),
                Err(fault) => {
                    let rest = self.files.rest(id, FRAMES_AT).await?;
                    if let Some(frame_at) = rest.frame_at {
                        let damage = CorruptionKind::FrameFollows { fault, frame_at };
                        return Err(damaged(id, FRAMES_AT, damage));
                    }
                    later_used |= rest.used;
                    first_fault = Some((id, fault));
                }
            }
        }
        // The first segment of a directory is created with a frame, so a log always has one.
        let (id, fault) = first_fault.expect("a log has at least one segment");
        Err(damaged(id, FRAMES_AT, fault))
    }

    /// The segments of the log, oldest first.
    async fn chain(&mut self, newest: u64) -> Result<Vec<SegmentWithStartState>, OpenError> {
        let mut links = Vec::new();
        let mut segment = newest;
        loop {
            let frame = self.files.frame(segment, FRAMES_AT).await?;
            let frame = frame.map_err(|fault| damaged(segment, FRAMES_AT, fault))?;
            let Some(base) = frame.base else {
                return Err(damaged(segment, FRAMES_AT, CorruptionKind::NoBase));
            };
            let previous = base.predecessor.map_or(0, |predecessor| predecessor.checksum);
            if frame.position.previous != previous {
                return Err(damaged(segment, FRAMES_AT, FrameError::Chain));
            }
            links.push(SegmentWithStartState { segment, base });
            let Some(before) = base.predecessor else { break };
            if before.segment >= segment || before.sequence >= frame.position.sequence {
                return Err(damaged(segment, FRAMES_AT, FrameError::Chain));
            }
            segment = before.segment;
            if !self.files.contains(segment) {
                break;
            }
        }
        links.reverse();
        Ok(links)
    }

    /// Starts or continues the replay at a segment, and checks that the segment follows.
    fn begin<'a>(
        &self,
        replay: &'a mut Option<LogReplay>,
        link: &SegmentWithStartState,
    ) -> Result<&'a mut LogReplay, OpenError> {
        let replay = replay
            .get_or_insert_with(|| LogReplay::starting_at(&link.base, self.limits.cache_bytes));
        if replay.terms.last() != link.base.last {
            return Err(damaged(link.segment, FRAMES_AT, CorruptionKind::BaseMismatch));
        }
        Ok(replay)
    }

    /// Reads a segment whose end is stated by the next one.
    async fn read_closed(
        &mut self,
        segment: u64,
        end: LogEnd,
        replay: &mut LogReplay,
    ) -> Result<(), OpenError> {
        let mut offset = FRAMES_AT;
        let mut before: Option<ScannedFrame> = None;
        while offset < end.end {
            let frame = self.files.frame(segment, offset).await?;
            let frame = frame.map_err(|fault| damaged(segment, offset, fault))?;
            follows(before.as_ref(), &frame).map_err(|fault| damaged(segment, offset, fault))?;
            apply(replay, segment, offset, &frame)?;
            offset += frame.len as u64;
            before = Some(frame);
        }
        let ends = before.is_some_and(|frame| {
            frame.position.sequence == end.sequence && frame.checksum == end.checksum
        });
        if offset != end.end || !ends {
            return Err(damaged(segment, offset, CorruptionKind::EndMismatch));
        }
        Ok(())
    }

    /// Reads the newest segment up to the first position without a valid frame.
    async fn read_open(
        &mut self,
        segment: u64,
        open: LogTailEvidence,
        mut replay: LogReplay,
    ) -> Result<ScannedLog, OpenError> {
        let mut held: Vec<ScannedFrame> = Vec::new();
        let mut offset = FRAMES_AT;
        // The end of the frames of this segment that were already applied, if any.
        let mut applied: Option<LogEnd> = None;
        let fault = loop {
            let frame = match self.files.frame(segment, offset).await? {
                Ok(frame) => frame,
                Err(fault) => break fault,
            };
            follows(held.last(), &frame).map_err(|fault| damaged(segment, offset, fault))?;
            offset += frame.len as u64;
            held.push(frame);
            if applied.is_some() || offset - FRAMES_AT > self.limits.copy_bytes_max {
                let kept = held.len() - 1;
                for frame in held.drain(..kept) {
                    apply(&mut replay, segment, frame.position.offset, &frame)?;
                    applied = Some(frame.end(segment));
                }
            }
        };
        let last = held.last().expect("the newest segment has a frame").end(segment);
        let torn = self.classify_end(segment, last, fault, open).await?;
        let base = SegmentStartState {
            predecessor: applied.or(open.base.predecessor),
            purged: replay.terms.purged(),
            last: replay.terms.last(),
            committed: replay.committed,
        };
        let mut terms = replay.terms.clone();
        for frame in &held {
            extend_terms(&mut terms, &frame.records)
                .map_err(|damage| damaged(segment, frame.position.offset, damage))?;
        }
        let frames =
            held.iter().map(|frame| (frame.position.offset, frame.len, frame.records.clone()));
        Ok(ScannedLog {
            newest: Some(NewestSegment {
                segment,
                len: self.files.len(segment),
                seed: self.files.seed(segment),
                end: last,
                frames: frames.collect(),
            }),
            unsynced_tail: UnsyncedTail {
                base,
                sequence: last.sequence,
                payloads: held.into_iter().map(|frame| frame.records).collect(),
            },
            replay,
            terms,
            segments: Vec::new(),
            torn,
        })
    }

    /// Decides whether the log may end after `last`, and whether a write was torn there.
    async fn classify_end(
        &mut self,
        segment: u64,
        last: LogEnd,
        fault: FrameError,
        open: LogTailEvidence,
    ) -> Result<Option<TornTail>, OpenError> {
        let rest = self.files.rest(segment, last.end).await?;
        let damage = if let Some(frame_at) = rest.frame_at {
            Some(CorruptionKind::FrameFollows { fault, frame_at })
        } else if rest.used && open.later_used {
            Some(CorruptionKind::SegmentFollows { fault })
        } else if rest.used && is_cut_short(self.files.len(segment)) {
            Some(CorruptionKind::CutShort)
        } else if last.sequence < open.proven {
            let proven = open.proven;
            Some(CorruptionKind::SyncedFrameMissing { last: last.sequence, proven })
        } else {
            None
        };
        match damage {
            Some(damage) => Err(damaged(segment, last.end, damage)),
            None => Ok((rest.used || open.later_used)
                .then(|| TornTail { file: segment_name(segment), offset: last.end })),
        }
    }
}

/// A segment of the log with its base record.
struct SegmentWithStartState {
    segment: u64,
    base: SegmentStartState,
}

/// What is known about the end of the log before the newest segment is read.
#[derive(Clone, Copy)]
struct LogTailEvidence {
    base: SegmentStartState,
    /// Whether a later segment contains data.
    later_used: bool,
    /// The highest frame number recorded as synced.
    proven: u64,
}

impl ScannedLog {
    /// The log of a new directory.
    pub(crate) fn empty(cache_bytes: usize) -> Self {
        let base =
            SegmentStartState { predecessor: None, purged: None, last: None, committed: None };
        Self {
            replay: LogReplay::starting_at(&base, cache_bytes),
            unsynced_tail: UnsyncedTail { base, payloads: Vec::new(), sequence: 0 },
            terms: TermIndex::default(),
            segments: Vec::new(),
            torn: None,
            newest: None,
        }
    }

    /// Checks that a snapshot covers everything that was purged; nothing else is ever purged.
    pub(crate) fn check_beginning(&self, covered: Option<LogPosition>) -> Result<(), OpenError> {
        match self.terms.purged() {
            Some(purged) if covered.is_none_or(|covered| covered.index < purged.index) => {
                Err(OpenError::BeginningMissing { purged, covered })
            }
            _ => Ok(()),
        }
    }

    /// Whether the segment was preallocated and has no frame of the log.
    pub(crate) fn is_unused(&self, id: u64) -> bool {
        self.newest.as_ref().is_some_and(|newest| id > newest.segment)
    }

    /// Whether frames in the newest segment are still needed after `unsynced_tail` was copied.
    fn keeps(&self, newest: u64) -> bool {
        self.unsynced_tail.base.predecessor.is_some_and(|end| end.segment == newest)
    }
}

/// Whether a segment of this length was truncated: each is made of whole sectors before its first
/// frame is written.
const fn is_cut_short(len: u64) -> bool {
    !len.is_multiple_of(crate::disk::SECTOR_LEN as u64)
}

fn follows(before: Option<&ScannedFrame>, frame: &ScannedFrame) -> Result<(), FrameError> {
    let Some(before) = before else { return Ok(()) };
    let next = before.position.sequence.checked_add(1);
    if next == Some(frame.position.sequence) && before.checksum == frame.position.previous {
        Ok(())
    } else {
        Err(FrameError::Chain)
    }
}

/// Applies the records of one more frame to the term index.
fn extend_terms(terms: &mut TermIndex, records: &Bytes) -> Result<(), CorruptionKind> {
    for record in read_records(records.clone())? {
        match record {
            WalRecord::Base(_) => return Err(CorruptionKind::BaseInside),
            WalRecord::Entry(entry) => terms.append(entry.position())?,
            WalRecord::Truncate(last) => terms.truncate_to(last),
            WalRecord::Purge(upto) => {
                terms.purge(upto);
            }
            WalRecord::Committed(_) => {}
        }
    }
    Ok(())
}

fn apply(
    replay: &mut LogReplay,
    segment: u64,
    offset: u64,
    frame: &ScannedFrame,
) -> Result<(), OpenError> {
    replay
        .frame(segment, offset, frame.len, frame.records.clone())
        .map_err(|damage| damaged(segment, offset, damage))
}
