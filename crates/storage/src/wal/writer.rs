//! The writer: the only task that writes log and vote.
//!
//! It takes all queued items, writes them as one frame, syncs once, and then calls all callbacks;
//! items that arrive meanwhile form the next batch (group commit). Write and sync are submitted
//! together, so that a batch wakes the task only once.
//!
//! When writes have gone quiet, and at the end, it writes an end mark, so that damage to the last
//! batch is not taken for a torn write. The end of the log is also recorded in the vote file, so
//! that a log which has lost its end is not taken for a shorter one.
//!
//! After a failed write or sync, a file is never used again. On a full disk, the pending batch is
//! kept, unacknowledged, until it can be written to a new file; likewise during a shortage of
//! descriptors or memory, for up to a minute. Any other error ends the writer: the failure is
//! published at once and reported to callers a little later.

pub(crate) mod frames;

use std::sync::Arc;

use mainstay_world::{CrashPoint, Instant, planted, sleep, timeout};

use crate::{
    disk::{probe::DiskProbe, retrying_disk::TransientRetry},
    entry::LogPosition,
    error::failure::{FreeSpaceState, StorageFailure, is_full},
    vote::{Vote, VoteFile, VoteRecord, vote_name},
    wal::{
        WalShared, WriterPhase,
        record::{LogEnd, WalRecord},
        segment::ActiveSegment,
        term_index::TermIndex,
        write_queue::{ReplacedFile, SyncCallback, WriteBatch},
    },
};

/// The writer's private state: the log as written so far, and the files that it writes.
pub(crate) struct WalWriter {
    pub(crate) shared: Arc<WalShared>,
    /// The segment that is being written; its id only grows.
    pub(crate) active: ActiveSegment,
    /// The end of the last frame that was written successfully.
    pub(crate) end: LogEnd,
    /// The log as written, which may lag behind what readers see.
    pub(crate) written: TermIndex,
    /// Whether records were encoded that no sync has covered yet. No callback reports success while
    /// it is set.
    pub(crate) has_unsynced: bool,
    /// Whether the newest frame is an end mark.
    pub(crate) is_marked: bool,
    pub(crate) committed: Option<LogPosition>,
    pub(crate) vote_file: VoteFile,
    pub(crate) recorded_end: RecordedEnd,
    pub(crate) probe: DiskProbe,
}

/// What the vote file says about the end of the log.
pub(crate) struct RecordedEnd {
    /// The last frame whose record is synced.
    pub(crate) synced_frame: u64,
    /// When a record was last written, and the segment that was active then.
    pub(crate) written: (Instant, u64),
}

/// Why the writer ends, and the callbacks of its pending batch.
struct WriterExit {
    failure: StorageFailure,
    waiting: Vec<SyncCallback>,
}

impl WalWriter {
    /// Writes until storage is closed or fails.
    pub(crate) async fn run(mut self) {
        let WriterExit { failure, waiting } = loop {
            if let Err(end) = self.step().await {
                break end;
            }
        };
        if !matches!(failure, StorageFailure::Stopped) {
            self.shared.fail(failure.clone());
            // In this time a leader can hand over: it still responds, but acknowledges nothing new.
            sleep(self.shared.options.failure_report_delay).await;
        }
        let abandoned = {
            let mut state = self.shared.state();
            state.phase = WriterPhase::Ended(failure.clone());
            state.io_started = None;
            state.queue.abandon()
        };
        for callback in waiting.into_iter().chain(abandoned) {
            callback(Err(failure.clone()));
        }
        self.shared.wake_preallocator.notify_one();
        self.shared.ended.send_replace(true);
    }

    /// Writes one batch, or waits for one.
    async fn step(&mut self) -> Result<(), WriterExit> {
        if let Some(failure) = self.shared.failed() {
            return Err(WriterExit { failure, waiting: Vec::new() });
        }
        let (batch, is_closing) = {
            let mut state = self.shared.state();
            let is_closing = !state.is_running();
            (state.queue.take(self.shared.options.batch_bytes_max, is_closing), is_closing)
        };
        if batch.is_some() {
            self.probe.note_write();
        }
        match batch {
            Some(WriteBatch::Frame { records, callbacks }) => {
                self.is_marked &= records.is_empty();
                self.write(records, callbacks).await?;
                let (at, segment) = self.recorded_end.written;
                let is_new_segment = segment != self.end.segment;
                let is_due = is_new_segment || at.elapsed() >= self.shared.options.probe_interval;
                if is_due && self.is_end_unrecorded() {
                    self.record_end(is_new_segment).await?;
                }
                Ok(())
            }
            Some(WriteBatch::Vote(vote, callback)) => self.save_vote(vote, callback).await,
            Some(WriteBatch::Replace(file, callback)) => self.replace(file, callback).await,
            None if is_closing && (self.is_mark_due() || self.unsaved_commit().is_some()) => {
                self.write_end_mark().await
            }
            None if is_closing && self.is_end_unrecorded() => self.record_end(true).await,
            None if is_closing => {
                Err(WriterExit { failure: StorageFailure::Stopped, waiting: Vec::new() })
            }
            None => {
                let options = &self.shared.options;
                let is_end_open = self.is_mark_due() || self.is_end_unrecorded();
                let until_mark = is_end_open.then_some(options.probe_interval);
                let until_probe =
                    self.probe.pause(options.probe_interval, options.probe_interval_max);
                let Some(wait) = until_mark.or(until_probe) else {
                    self.shared.wake_writer.notified().await;
                    return Ok(());
                };
                match timeout(wait, self.shared.wake_writer.notified()).await {
                    Ok(()) => Ok(()),
                    Err(_elapsed) if is_end_open => self.secure_end().await,
                    Err(_elapsed) => self.probe().await,
                }
            }
        }
    }

    /// Whether the log lacks an end mark, and one can be written without waiting for space.
    fn is_mark_due(&self) -> bool {
        let fits = self.active.offset < self.active.len || self.shared.state().spare.is_some();
        let has_room = *self.shared.space.borrow() == FreeSpaceState::Ok;
        !self.is_marked && self.written.last().is_some() && fits && has_room
    }

    /// Whether the vote file lacks the last batch, and there is room to change that.
    fn is_end_unrecorded(&self) -> bool {
        self.written.last().is_some()
            && self.recorded_end.synced_frame < self.shared.state().synced_frame
            && *self.shared.space.borrow() == FreeSpaceState::Ok
    }

    /// Marks and records the end of a log that has gone quiet.
    async fn secure_end(&mut self) -> Result<(), WriterExit> {
        if self.is_mark_due() {
            self.write_end_mark().await?;
        }
        if self.is_end_unrecorded() { self.record_end(true).await } else { Ok(()) }
    }

    /// Writes the last synced frame to the vote file. A busy log waits for a sync of that only once
    /// in a segment. Without it, the record outlasts the process at once, and a loss of power once
    /// the system has written it.
    async fn record_end(&mut self, may_sync: bool) -> Result<(), WriterExit> {
        let record = {
            let mut state = self.shared.state();
            state.io_started = Some(Instant::now());
            self.vote_file.next_record(state.vote, state.synced_frame)
        };
        if may_sync {
            self.recorded_end.synced_frame = record.synced_frame;
        }
        let mut record = record;
        planted!(self.shared.buggify, ForgetLogEnd, record.synced_frame = 0);
        planted!(self.shared.buggify, ForgetVote, record.vote = None);
        let written = if may_sync {
            self.vote_file.save(&record).await
        } else {
            self.vote_file.update(&record).await
        };
        if let Err(error) = written
            && let Err(failure) = self.replace_vote_file(&record, error).await
        {
            return Err(WriterExit { failure, waiting: Vec::new() });
        }
        self.recorded_end.written = (Instant::now(), self.end.segment);
        self.shared.state().io_started = None;
        Ok(())
    }

    async fn write_end_mark(&mut self) -> Result<(), WriterExit> {
        self.is_marked = true;
        self.write(vec![WalRecord::Truncate(self.written.last())], Vec::new()).await
    }

    /// Writes and syncs one batch, then calls its callbacks.
    async fn write(
        &mut self,
        records: Vec<WalRecord>,
        mut callbacks: Vec<SyncCallback>,
    ) -> Result<(), WriterExit> {
        // Without records there is nothing to write: everything queued before is already durable.
        if !records.is_empty() {
            let prepared = self.prepare(records);
            if let Err(failure) = self.store(prepared, &mut callbacks).await {
                return Err(WriterExit { failure, waiting: callbacks });
            }
        }
        assert!(!self.has_unsynced, "nothing is reported durable before its sync");
        for callback in callbacks {
            callback(Ok(()));
        }
        Ok(())
    }

    /// Writes and syncs the vote, reports it to the caller, and then writes the second copy.
    async fn save_vote(&mut self, vote: Vote, callback: SyncCallback) -> Result<(), WriterExit> {
        let shared = Arc::clone(&self.shared);
        shared.buggify.pause(CrashPoint::BeforeVoteSync).await;
        let started = Instant::now();
        let synced_frame = {
            let mut state = shared.state();
            state.io_started = Some(started);
            state.synced_frame
        };
        let mut record = self.vote_file.next_record(Some(vote), synced_frame);
        planted!(shared.buggify, ForgetVote, record.vote = None);
        if let Err(error) = self.vote_file.save(&record).await
            && let Err(failure) = self.replace_vote_file(&record, error).await
        {
            return Err(WriterExit { failure, waiting: vec![callback] });
        }
        assert!(
            self.vote_file.is_synced(&record),
            "a vote is not reported durable before its sync"
        );
        shared.state().vote = Some(vote);
        shared.buggify.pause(CrashPoint::AfterVoteSync).await;
        callback(Ok(()));
        shared.state().io_started = Some(Instant::now());
        if let Err(error) = self.vote_file.save(&record).await
            && let Err(failure) = self.replace_vote_file(&record, error).await
        {
            return Err(WriterExit { failure, waiting: Vec::new() });
        }
        shared.state().io_started = None;
        Ok(())
    }

    /// Continues in a new file, because this one was found damaged.
    async fn replace(
        &mut self,
        file: ReplacedFile,
        callback: SyncCallback,
    ) -> Result<(), WriterExit> {
        let (vote, synced_frame) = {
            let state = self.shared.state();
            (state.vote, state.synced_frame)
        };
        let outcome = match file {
            ReplacedFile::Segment(id) if id == self.active.id => {
                self.active.offset = self.active.len;
                let empty = self.prepare(Vec::new());
                self.store(empty, &mut Vec::new()).await
            }
            ReplacedFile::Vote => {
                let record = self.vote_file.next_record(vote, synced_frame);
                match self.new_vote_file(&record).await {
                    Err(failure) if failure.is_retryable() => {
                        callback(Err(failure));
                        return Ok(());
                    }
                    outcome => outcome,
                }
            }
            ReplacedFile::Segment(_) => Ok(()),
        };
        if let Err(failure) = outcome {
            return Err(WriterExit { failure, waiting: vec![callback] });
        }
        callback(Ok(()));
        Ok(())
    }

    /// After a temporary `failure`, saves `record` in a new file; it is durable when this returns.
    async fn replace_vote_file(
        &mut self,
        record: &VoteRecord,
        failure: StorageFailure,
    ) -> Result<(), StorageFailure> {
        if !failure.is_retryable() {
            return Err(failure);
        }
        let mut retry = TransientRetry::default();
        while let Err(failure) = self.new_vote_file(record).await {
            self.pause_after(failure, &mut retry).await?;
        }
        self.shared.state().is_disk_full = false;
        Ok(())
    }

    async fn new_vote_file(&mut self, record: &VoteRecord) -> Result<(), StorageFailure> {
        let disk = &self.shared.log_disk;
        let identity = self.shared.identity;
        let number = self.vote_file.next_file_number();
        let failed = |source| StorageFailure::file("write", &vote_name(number), source);
        let created = VoteFile::create(disk, &identity, number, record).await.map_err(failed)?;
        if let Err(error) = self.shared.sync_directory(disk).await {
            created.discard();
            return Err(failed(error));
        }
        created.name().clone_into(&mut self.shared.state().vote_file_name);
        std::mem::replace(&mut self.vote_file, created).discard();
        Ok(())
    }

    /// Pauses after a temporary `failure`, before the pending batch is written to another file.
    pub(crate) async fn pause_after(
        &self,
        failure: StorageFailure,
        retry: &mut TransientRetry,
    ) -> Result<(), StorageFailure> {
        match failure.cause() {
            Some(error) if is_full(error) => self.wait_for_space().await,
            Some(error) if retry.pause_for_retry(error).await => Ok(()),
            _ => Err(failure),
        }
    }

    /// Pauses on a full disk. If storage is being shut down, the pending batch is dropped.
    async fn wait_for_space(&self) -> Result<(), StorageFailure> {
        {
            let mut state = self.shared.state();
            if !state.is_running() {
                return Err(StorageFailure::Stopped);
            }
            state.is_disk_full = true;
            // Waiting for free space must not count as a stalled disk.
            state.io_started = None;
        }
        self.shared.wake_preallocator.notify_one();
        sleep(self.shared.options.space_check_interval).await;
        Ok(())
    }

    /// Checks whether an idle disk still responds.
    async fn probe(&mut self) -> Result<(), WriterExit> {
        self.shared.state().io_started = Some(Instant::now());
        let options = &self.shared.options;
        let outcome = self.probe.check(options.probe_interval, options.probe_interval_max).await;
        self.shared.state().io_started = None;
        outcome.map_err(|failure| WriterExit { failure, waiting: Vec::new() })
    }
}
