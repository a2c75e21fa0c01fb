//! Writes a repaired log as one new segment.
//!
//! The segment has the highest id and names no predecessor, so its rename replaces the whole log in
//! one step: a start before it finds the damage again, and one after it ignores all older segments.

use std::{collections::BTreeMap, io, sync::Arc};

use bytes::Bytes;
use mainstay_world::{CrashPoint, Disk, FileId, random_u64};

use crate::{
    disk::record_file::TEMPORARY,
    entry::{LogEntry, LogPosition},
    wal::{
        frame::{FrameBuilder, FramePosition},
        known_terms::TermSpan,
        record::{SegmentStartState, WalRecord, end_mark},
        recovery::{rewrite_tail::TailRewriteTarget, sound_entries::SoundEntries},
        segment::{FRAMES_AT, segment_header, segment_name},
    },
};

/// The content of a repaired log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairedLog {
    /// The position before its first entry, which the snapshot covers.
    pub purged: Option<LogPosition>,
    /// Its entries, without gaps.
    pub spans: Vec<TermSpan>,
    /// The payloads that no sound frame has, by term and index.
    pub fetched: BTreeMap<(u64, u64), Bytes>,
}

impl RepairedLog {
    /// The last entry, or the purge point if none follows it.
    #[must_use]
    pub fn last(&self) -> Option<LogPosition> {
        let last = self.spans.last().map(|span| LogPosition { index: span.last, term: span.term });
        last.or(self.purged)
    }
}

/// Writes `log` to the segment of `target`, with frames that follow `sequence`, and makes it
/// durable.
pub(crate) async fn replace_log(
    target: &TailRewriteTarget<'_>,
    sound: &SoundEntries,
    log: &RepairedLog,
    committed: Option<LogPosition>,
    sequence: u64,
) -> io::Result<()> {
    let (disk, name) = (target.disk, segment_name(target.id));
    let temporary = format!("{name}{TEMPORARY}");
    let file = disk.create(&temporary).await?;
    let (header, seed) = segment_header(target.identity, target.id, random_u64());
    let sequence = sequence + 1;
    let next = FramePosition { segment: target.id, sequence, offset: FRAMES_AT, previous: 0 };
    let mut frames = FrameWriter { disk, file, seed, next };
    let written = async {
        disk.write_at(file, 0, header).await?;
        frames.write_entries(sound, log, target.options.batch_bytes_max).await?;
        if let Some(last) = log.last() {
            let is_held = |at: &LogPosition| log.spans.iter().any(|span| span.contains(*at));
            frames.write(&end_mark(last, committed.filter(is_held))).await?;
        }
        target.buggify.pause(CrashPoint::BeforeRepairSync).await;
        disk.sync_data(file).await?;
        disk.rename(&temporary, &name).await
    };
    let written = written.await;
    drop(disk.close(file));
    if written.is_err() {
        drop(disk.remove(&temporary));
    }
    written?;
    target.buggify.pause(CrashPoint::AfterRepairRename).await;
    crate::disk::sync_directory(target.buggify, disk).await
}

struct FrameWriter<'a> {
    disk: &'a Arc<dyn Disk>,
    file: FileId,
    seed: u32,
    next: FramePosition,
}

impl FrameWriter<'_> {
    async fn write_entries(
        &mut self,
        sound: &SoundEntries,
        log: &RepairedLog,
        frame_bytes: usize,
    ) -> io::Result<()> {
        let (purged, mut records) = (log.purged, Vec::new());
        let base = SegmentStartState { predecessor: None, purged, last: purged, committed: None };
        WalRecord::Base(base).write(&mut records);
        let mut last = purged;
        for span in &log.spans {
            let mut index = span.first;
            while index <= span.last {
                let term = span.term;
                let entries = match log.fetched.get(&(term, index)) {
                    Some(payload) => vec![LogEntry { index, term, payload: payload.clone() }],
                    None => sound.read(self.disk, TermSpan { first: index, ..*span }).await?,
                };
                if entries.first().is_none_or(|first| first.index != index) {
                    return Err(io::Error::other(format!("there is no copy of entry {index}")));
                }
                index += entries.len() as u64;
                for entry in entries {
                    if records.len() + entry.payload.len() > frame_bytes {
                        self.write(&std::mem::take(&mut records)).await?;
                        WalRecord::Truncate(last).write(&mut records);
                    }
                    last = Some(entry.position());
                    WalRecord::Entry(entry).write(&mut records);
                }
            }
        }
        self.write(&records).await
    }

    async fn write(&mut self, records: &[u8]) -> io::Result<()> {
        let sealed = FrameBuilder::holding(records).seal(self.next, self.seed, 0);
        self.disk.write_at(self.file, self.next.offset, sealed.bytes).await?;
        self.next.sequence += 1;
        self.next.offset += sealed.len as u64;
        self.next.previous = sealed.checksum;
        Ok(())
    }
}
