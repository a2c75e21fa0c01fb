//! The kinds of damage to data that was written and synced, and its place in a data directory.

use std::{fmt, ops::Range};

use crate::{entry::LogPosition, identity::ForeignFileError};

/// Why a file counts as damaged, and not as torn by a power loss.
#[derive(Debug, Clone, thiserror::Error)]
#[error(transparent)]
pub struct Corruption(pub(crate) CorruptionKind);

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CorruptionKind {
    #[error(transparent)]
    SegmentHeader(#[from] SegmentHeaderError),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("{fault}, but a sound frame follows at byte {frame_at}")]
    FrameFollows { fault: FrameError, frame_at: u64 },
    #[error("{fault}, but the log went on in a later segment")]
    SegmentFollows { fault: FrameError },
    #[error("the log ends with frame {last}, but frame {proven} is known to have been synced")]
    SyncedFrameMissing { last: u64, proven: u64 },
    #[error("the file was cut short")]
    CutShort,
    #[error("the log ends at another offset than the next segment says")]
    EndMismatch,
    #[error("a segment that does not begin with where the log stood")]
    NoBase,
    #[error("a record that may only stand at the beginning of a segment")]
    BaseInside,
    #[error("the segment does not go on where the one before it ends")]
    BaseMismatch,
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    IndexGap(#[from] IndexGap),
    #[error("an entry that should be here is not")]
    EntryMissing,
    #[error(transparent)]
    Vote(#[from] VoteFileError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotFormatError),
    #[error("the snapshot refers to this file, which is not there")]
    ValuesMissing,
    #[error("the file ends here, and had {len} bytes when the snapshot was taken")]
    ValuesShort { len: u64 },
}

/// Why a vote file cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VoteFileError {
    #[error(transparent)]
    Foreign(#[from] ForeignFileError),
    #[error("the first sector is damaged")]
    Header,
    #[error("both copies of the vote are damaged")]
    Slots,
}

/// Why the bytes at a position are not a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("no frame begins here")]
    Magic,
    #[error("the frame says that it belongs elsewhere")]
    Misplaced,
    #[error("the frame is longer than its file")]
    Length,
    #[error("the frame's checksum is {found:#010x}, computed {computed:#010x}")]
    Checksum { found: u32, computed: u32 },
    #[error("the frame does not follow the one before it")]
    Chain,
}

/// A payload with a valid checksum but invalid records: a bug in the program that wrote it, or a
/// newer version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("a record of unknown kind {0}; it was written by a newer version")]
    Kind(u8),
    #[error("a record that is cut short")]
    Short,
    #[error("a record of kind {0} that cannot be decoded")]
    Body(u8),
}

/// Why a segment's header sector cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SegmentHeaderError {
    #[error(transparent)]
    Foreign(#[from] ForeignFileError),
    #[error("the first sector is damaged")]
    Damaged,
    #[error("the file says that it is segment {0}")]
    OtherSegment(u64),
}

/// An entry that does not follow the last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("entry {found} where entry {expected} should follow")]
pub(crate) struct IndexGap {
    pub(crate) expected: u64,
    pub(crate) found: u64,
}

/// Why a file is not a valid snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotFormatError {
    #[error("the end of the snapshot is missing or damaged")]
    End,
    #[error("the head of the snapshot is missing or damaged")]
    Head,
    #[error("a record's checksum is {found:#010x}, computed {computed:#010x}")]
    Checksum { found: u32, computed: u32 },
    #[error("a record of kind {0} that should not be here")]
    Kind(u8),
    #[error("a record that is longer than it may be")]
    Length,
    #[error("the chunks are not those that the end counts")]
    Count,
    #[error("the list of value files is missing or damaged")]
    ValueFileList,
}

/// Bytes of a file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedRange {
    /// The file's name.
    pub file: String,
    /// The bytes; `None` if the file is missing.
    pub bytes: Option<Range<u64>>,
    /// In the log: its end according to the sound frames before.
    pub after: Option<LogPosition>,
}

impl fmt::Display for DamagedRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bytes {
            Some(Range { start, end }) => {
                write!(formatter, "{} is damaged from byte {start} to {end}", self.file)?;
            }
            None => write!(formatter, "{} is missing", self.file)?,
        }
        self.after.map_or(Ok(()), |after| write!(formatter, ", after {after}"))
    }
}
