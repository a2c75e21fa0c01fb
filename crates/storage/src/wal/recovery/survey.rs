//! Reads every sound frame of a damaged log, and finds out what the damage hides.
//!
//! A damaged frame may have held truncations and purges, too. So no entry before it counts as part
//! of the log just because it is there: sound frames only give facts ([`KnownTerms`]), and the last
//! of them the end of the log. Which entries lead to that end follows from the facts.
//!
//! Nothing is written here; `replace_log` writes the repaired log.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    sync::Arc,
};

use mainstay_world::{Disk, FileId};

use crate::{
    disk::lenient_read::read_leniently,
    entry::{LogEntry, LogPosition},
    error::{
        corruption::{DamagedRange, SegmentHeaderError},
        open::{FileAction, OpenError},
    },
    identity::Identity,
    wal::{
        frame::{FrameHeader, FramePosition},
        known_terms::KnownTerms,
        record::{LogEnd, SegmentStartState, WalRecord, read_records},
        recovery::sound_entries::SoundEntries,
        segment::{
            FRAMES_AT, SegmentInfo, SegmentReader, possible_seeds, read_segment_header,
            segment_name,
        },
    },
};

/// An unreadable sector this close behind the last sound frame may hide further frames, whatever is
/// in between. One that is further away is taken for a part of the preallocated space.
const NEAR_BYTES: u64 = 256 * 1024;

/// What the sound frames of a log say.
#[derive(Default)]
pub(crate) struct LogSurvey {
    pub(crate) terms: KnownTerms,
    pub(crate) entries: SoundEntries,
    /// The end of the log according to the last sound frame that names one.
    pub(crate) last: Option<LogPosition>,
    /// Whether no frame that may have been synced is missing behind that one.
    pub(crate) is_end_known: bool,
    /// Whether what looks like a torn write follows the last sound frame.
    pub(crate) is_torn: bool,
    pub(crate) committed: Option<LogPosition>,
    /// The highest index that a sound record purges.
    pub(crate) purged: Option<u64>,
    /// The sequence of the last sound frame, and its segment.
    pub(crate) sequence: u64,
    pub(crate) segment: u64,
    /// The entries that the caller asked for, unless they are known to be truncated.
    pub(crate) notable: Vec<LogEntry>,
    pub(crate) damage: Vec<DamagedRange>,
}

/// Reads the segments with these ids. `proven` is the highest frame number recorded as synced,
/// `covered` the last index in the snapshot.
pub(crate) async fn survey_log(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
    ids: &[u64],
    proven: u64,
    covered: Option<u64>,
    is_notable: fn(&LogEntry) -> bool,
) -> Result<LogSurvey, OpenError> {
    let mut surveyor = Surveyor {
        survey: LogSurvey::default(),
        is_notable,
        before: None,
        tails: BTreeMap::new(),
        stated_ends: BTreeMap::new(),
    };
    for &id in ids {
        let name = segment_name(id);
        let file = disk
            .open(&name)
            .await
            .map_err(|error| OpenError::file(FileAction::Open, &name, error))?;
        let read = surveyor.read_segment(disk, file, identity, id).await;
        drop(disk.close(file));
        read?;
    }
    Ok(surveyor.finish(proven, covered))
}

struct Surveyor {
    survey: LogSurvey,
    is_notable: fn(&LogEntry) -> bool,
    /// The last sound frame.
    before: Option<LogEnd>,
    tails: BTreeMap<u64, SegmentTail>,
    /// By segment: the base record of its successor.
    stated_ends: BTreeMap<u64, SegmentStartState>,
}

/// The part of a segment after its last sound frame.
struct SegmentTail {
    bytes: Range<u64>,
    after: Option<LogPosition>,
    /// Whether it has anything but zeros.
    is_used: bool,
    /// Whether any number of sound frames may be there, which cannot be read or verified.
    is_opaque: bool,
}

impl Surveyor {
    async fn read_segment(
        &mut self,
        disk: &Arc<dyn Disk>,
        file: FileId,
        identity: &Identity,
        id: u64,
    ) -> Result<(), OpenError> {
        let name = segment_name(id);
        let failed = |error| OpenError::file(FileAction::Read, &name, error);
        let len = disk.length(file).await.map_err(failed)?;
        let mut unreadable = BTreeSet::new();
        let sector = read_leniently(disk, file, 0..len.min(FRAMES_AT), &mut unreadable).await;
        let sector = sector.map_err(failed)?;
        let reader = |seed| SegmentReader::new(Arc::clone(disk), file, len, seed).lenient();
        let seed = match read_segment_header(&sector, identity, id) {
            Ok(seed) => Some(seed),
            Err(SegmentHeaderError::Foreign(source)) if !source.is_damage() => {
                return Err(OpenError::foreign(&name, source));
            }
            Err(_damaged) => {
                self.note_damage(id, 0..FRAMES_AT);
                working_seed(possible_seeds(&sector), reader, id).await.map_err(failed)?
            }
        };
        let segment = SegmentInfo { id, seed: seed.unwrap_or(0) };
        let (mut reader, mut offset) = (reader(segment.seed), FRAMES_AT);
        self.survey.entries.interrupt();
        let is_used = loop {
            if let Ok(frame) = reader.frame(id, offset).await.map_err(failed)? {
                let records = read_records(frame.payload);
                let records =
                    records.map_err(|fault| OpenError::damaged(&name, offset, fault.into()))?;
                self.add_frame(segment, &frame.head, records);
                offset += frame.head.frame_len() as u64;
                continue;
            }
            let rest = reader.rest(id, offset).await.map_err(failed)?;
            let Some(next) = rest.frame_at else { break rest.used };
            self.note_damage(id, offset..next);
            self.survey.entries.interrupt();
            offset = next;
        };
        let is_opaque = reader.has_unreadable(offset..offset + NEAR_BYTES)
            || is_used && (seed.is_none() || super::is_cut_short(len));
        let (bytes, after) = (offset..len.max(offset), self.survey.last);
        self.tails.insert(id, SegmentTail { bytes, after, is_used, is_opaque });
        Ok(())
    }

    fn note_damage(&mut self, id: u64, bytes: Range<u64>) {
        let (file, after) = (segment_name(id), self.survey.last);
        self.survey.damage.push(DamagedRange { file, bytes: Some(bytes), after });
    }

    fn add_frame(&mut self, segment: SegmentInfo, head: &FrameHeader, records: Vec<WalRecord>) {
        let FramePosition { sequence, offset, previous, .. } = head.position;
        let follows = self.before.is_some_and(|before| {
            before.sequence.checked_add(1) == Some(sequence) && before.checksum == previous
        });
        self.survey.is_end_known &= follows;
        let bytes = offset..offset + head.frame_len() as u64;
        self.before =
            Some(LogEnd { segment: segment.id, sequence, end: bytes.end, checksum: head.checksum });
        self.survey.sequence = self.survey.sequence.max(sequence);
        self.survey.segment = segment.id;
        for record in records {
            match record {
                WalRecord::Base(base) => {
                    self.stated_ends.extend(base.predecessor.map(|end| (end.segment, base)));
                    self.survey.note_committed(base.committed);
                    self.survey.end_at(base.last);
                }
                WalRecord::Entry(entry) => {
                    self.survey.entries.push(segment, bytes.clone(), entry.position());
                    self.survey.append(entry.position());
                    if (self.is_notable)(&entry) {
                        // Copied: a slice would keep the whole buffer in memory.
                        let payload = entry.payload.to_vec().into();
                        self.survey.notable.push(LogEntry { payload, ..entry });
                    }
                }
                WalRecord::Truncate(last) => self.survey.end_at(last),
                WalRecord::Purge(upto) => self.survey.purge(upto),
                WalRecord::Committed(committed) => self.survey.note_committed(Some(committed)),
            }
        }
    }

    /// Judges the ends of the segments and of the log.
    fn finish(self, proven: u64, covered: Option<u64>) -> LogSurvey {
        let Self { mut survey, before, tails, stated_ends, .. } = self;
        let newest = before.map_or(0, |end| end.segment);
        let used = tails.range(newest..).filter(|(_id, tail)| tail.is_used).count();
        let is_opaque = tails.range(newest..).any(|(_id, tail)| tail.is_opaque);
        let is_frame_lost = survey.sequence < proven;
        // A segment is begun only after the last frame of the one before was synced.
        survey.is_end_known &= !is_frame_lost && !is_opaque && used < 2;
        survey.is_torn = used > 0;
        for (&id, base) in stated_ends.iter().filter(|(id, _base)| !tails.contains_key(id)) {
            if base.last.map(|last| last.index) > survey.purged.max(covered) {
                let file = segment_name(id);
                survey.damage.push(DamagedRange { file, bytes: None, after: None });
            }
        }
        for (id, SegmentTail { mut bytes, after, is_used, .. }) in tails {
            if let Some(stated) = stated_ends.get(&id).and_then(|base| base.predecessor) {
                bytes.end = stated.end;
            } else if !(is_used || is_frame_lost && id == newest) {
                continue;
            }
            // A file that was cut between two frames has no bytes left to name.
            if !bytes.is_empty() || is_frame_lost && id == newest {
                let file = segment_name(id);
                survey.damage.push(DamagedRange { file, bytes: Some(bytes), after });
            }
        }
        survey.damage.sort_by(|one, other| one.file.cmp(&other.file));
        survey
    }
}

impl LogSurvey {
    fn end_at(&mut self, last: Option<LogPosition>) {
        if let Some(last) = last {
            self.terms.note(last);
        }
        self.notable.retain(|entry| Some(entry.index) <= last.map(|last| last.index));
        (self.last, self.is_end_known) = (last, true);
    }

    fn append(&mut self, entry: LogPosition) {
        match self.last {
            Some(last) if self.is_end_known && last.index.checked_add(1) == Some(entry.index) => {
                self.terms.note_after(last, entry);
            }
            Some(_) | None => {
                self.terms.note(entry);
                self.notable.retain(|notable| notable.index < entry.index);
            }
        }
        (self.last, self.is_end_known) = (Some(entry), true);
    }

    fn purge(&mut self, upto: LogPosition) {
        self.terms.note_committed(upto);
        self.purged = self.purged.max(Some(upto.index));
        let empties = self.last.is_none_or(|last| {
            upto.index >= last.index
                || upto.term > last.term
                || self.terms.term_at(last, upto.index).is_some_and(|term| term != upto.term)
        });
        if self.is_end_known && empties {
            self.last = Some(upto);
        }
    }

    fn note_committed(&mut self, committed: Option<LogPosition>) {
        let Some(committed) = committed else { return };
        self.terms.note_committed(committed);
        if self.committed.is_none_or(|known| known.index < committed.index) {
            self.committed = Some(committed);
        }
    }
}

/// The one of `seeds` with which the segment has a sound frame.
async fn working_seed(
    seeds: Vec<u32>,
    reader: impl Fn(u32) -> SegmentReader,
    id: u64,
) -> io::Result<Option<u32>> {
    for seed in seeds {
        if reader(seed).rest(id, FRAMES_AT).await?.frame_at.is_some() {
            return Ok(Some(seed));
        }
    }
    Ok(None)
}
