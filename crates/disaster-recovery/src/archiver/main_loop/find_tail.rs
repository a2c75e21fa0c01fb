//! Finds the end of the chain, and adopts it if it belongs to this node's log.
//!
//! A segment holds only committed entries. So one that differs from the log, or lies beyond what
//! the leader has committed after it was read, is of another history with the same cluster id: a
//! *fork*, the result of disks that were rolled back or cloned.

use std::time::Duration;

use mainstay_consensus::AppliedLogError;
use mainstay_storage::LogEntry;
use mainstay_world::{Instant, planted};
use tracing::error;

use crate::{
    Archive, ArchiveError,
    archive::{
        digest::Digest,
        point::RestorePoint,
        segment::{ChainTail, SEGMENT_BYTES_MAX, Segment},
    },
    archiver::{
        main_loop::{ArchiverLoop, ArchivingError, STEP_INTERVAL_MAX},
        shared_state::FORK_ALARM,
    },
};

/// How often the leader polls the end of the chain, and a node that has unarchived writes.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How often the other nodes do.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// How many of a segment's last entries are compared with the log. Entries carry their times, so
/// two histories never agree again.
const COMPARED_MAX: usize = 16;

/// How long a read index may take.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

impl ArchiverLoop {
    /// Whether this node has applied writes that the known chain lacks.
    pub(super) fn is_behind(&self) -> bool {
        let archived = self.chain.state.tail().and_then(|tail| tail.to.revision());
        self.checkpoints.newest().and_then(RestorePoint::revision) > archived
    }

    /// Whether this node is about to write a segment. That also reads the end of the chain and the
    /// site's record; with a slow store, further calls for them would double the lag.
    pub(super) fn is_writing(&self) -> bool {
        self.is_leader && (self.is_behind() || self.facts().is_awaited())
    }

    pub(super) fn is_poll_due(&self) -> bool {
        let is_needed = self.replica.gate().needs_contact(self.site.chain.epoch)
            || self.chain.state.tail().is_none();
        let interval =
            if is_needed && self.is_admitted() && self.is_own_chain() && !self.has_ended() {
                STEP_INTERVAL_MAX
            } else if self.is_leader || self.is_behind() || self.shared.options.floor.is_awaited() {
                POLL_INTERVAL
            } else {
                IDLE_POLL_INTERVAL
            };
        let interval = interval + u32::from(self.is_writing()) * self.shared.latency.upper_bound();
        self.chain.polled_at.is_none_or(|at| at.elapsed() >= interval)
            || self.reported_number() > self.chain.number_used && self.is_leader
    }

    /// The number of the newest segment, as the witness has it.
    fn reported_number(&self) -> u64 {
        let (chain, number) = *self.shared.reported_segment.borrow();
        if chain == self.chain.id { number } else { 0 }
    }

    /// Makes the next step search for the end of the chain, and take an inventory.
    pub(super) const fn force_search(&mut self) {
        self.chain.polled_at = None;
        self.chain.maintenance.inventory_soon();
    }

    /// Notes that the end of the chain was read by a call that began `at`.
    pub(super) fn record_poll(&mut self, at: Instant) {
        self.chain.polled_at = Some(at);
        self.publish(|state| (state.polled_at, state.has_polled) = (Some(at), true));
        if !self.is_leader || self.chain.registration.allows_writing() {
            self.update_gate(|facts| facts.contact_at = Some(at));
        }
    }

    /// Reads the end of the chain: with one call while nothing is new, else by a search.
    pub(super) async fn poll_tail(&mut self, archive: &Archive) -> Result<(), ArchivingError> {
        let is_current = self.chain.polled_at.is_some()
            && (!self.is_leader || self.reported_number() <= self.chain.number_used);
        let Some(known) = self.chain.state.tail().map(|tail| tail.number).filter(|_| is_current)
        else {
            return self.search(archive).await;
        };
        let newest = if self.is_behind() && !self.is_leader {
            archive.segments_after(known).await?.pop().filter(|number| *number > known)
        } else {
            None
        };
        let mut found = archive.segment(newest.unwrap_or(known + 1)).await;
        if matches!(found, Ok(Some(_))) && newest.is_none() {
            let newest = archive.newest_segment(known).await?.unwrap_or(known + 1);
            found = archive.segment(newest).await;
        }
        match found {
            Ok(Some((segment, digest))) => self.verify_and_adopt(&segment, digest).await?,
            Ok(None) => {}
            Err(ArchiveError::Object { .. }) => self.search(archive).await?,
            Err(error) => return Err(error.into()),
        }
        self.publish_progress();
        Ok(())
    }

    /// Searches for the end of the chain, and checks it against all evidence of its length.
    async fn search(&mut self, archive: &Archive) -> Result<(), ArchivingError> {
        // The evidence is read first, so the chain must be at least that long when it is searched.
        let mut used = self.chain.number_used.max(self.reported_number());
        let base = archive.newest_base().await?;
        used = used.max(base.as_ref().map_or(0, |base| base.next_segment - 1));
        let had_segments = used > 0 || base.is_some() && self.site_record().exists(archive).await?;
        let newest = archive.newest_segment(used.saturating_sub(1)).await?;
        let found = match newest {
            Some(newest) => archive.segment(newest).await,
            None => Ok(None),
        };
        match found {
            Ok(Some((segment, digest))) => self.verify_and_adopt(&segment, digest).await?,
            Ok(None) if had_segments => self.on_tail_lost(used, "its newest segments are gone"),
            Ok(None) => {}
            Err(ArchiveError::Object { name, source }) if source.is_damage() => {
                self.on_tail_lost(
                    newest.unwrap_or(used),
                    &format!("{name} cannot be used: {source}"),
                );
            }
            Err(error) => return Err(error.into()),
        }
        self.publish_progress();
        Ok(())
    }

    /// After a fork, only the END of a successor matters.
    pub(super) async fn poll_for_end(&mut self, archive: &Archive) -> Result<(), ArchivingError> {
        if self.chain.polled_at.is_none_or(|at| at.elapsed() >= 2 * STEP_INTERVAL_MAX) {
            self.chain.polled_at = Some(Instant::now());
            let tail = archive.tail(self.chain.number_used.saturating_sub(1)).await?;
            if let Some(tail) = tail.filter(|tail| tail.end.is_some()) {
                self.adopt(tail);
            }
        }
        Ok(())
    }

    /// Whether a follower has applied entries that change no key, such as the grant of a lease. It
    /// would otherwise count them as unarchived writes until its next poll.
    pub(super) fn has_progress_without_writes(&self) -> bool {
        let complete = self.shared.state.borrow().complete.map(|(sequence, _at)| sequence);
        let applied = self.checkpoints.newest().map(|newest| newest.sequence);
        !self.is_leader && !self.is_behind() && applied > complete
    }

    /// On a node that does not write: notes up to when the archive is known to be complete.
    pub(super) fn publish_progress(&mut self) {
        let (Some(tail), Some(newest)) = (self.chain.state.tail(), self.checkpoints.newest())
        else {
            return;
        };
        let archived = tail.to.sequence;
        let reached = self.chain.awaited.take_if(|(point, _at)| point.sequence <= archived);
        let complete = if self.is_behind() {
            self.chain.awaited.get_or_insert((*newest, Instant::now()));
            reached.map(|(point, at)| (point.sequence, at))
        } else {
            self.chain.awaited = None;
            Some((newest.sequence, Instant::now()))
        };
        if complete.is_some() && !self.is_leader {
            self.publish(|state| state.complete = complete);
        }
    }

    /// Adopts a segment that was read from the store, unless it shows a fork.
    pub(super) async fn verify_and_adopt(
        &mut self,
        segment: &Segment,
        digest: Digest,
    ) -> Result<(), ArchivingError> {
        let number = segment.number;
        let mut is_compared = self.is_own_chain() && segment.end().is_none();
        planted!(self.shared.options.buggify, AdoptFork, is_compared = false);
        if is_compared && !self.matches_log(segment).await? {
            error!(segment = number, "{FORK_ALARM}");
            self.chain.number_used = number;
            self.update_gate(|facts| facts.is_forked = true);
            return Err(ArchivingError::Fork { number });
        }
        let tail = self.chain.state.tail();
        if tail.is_some_and(|tail| tail.number + 1 == number && tail.digest != segment.previous) {
            self.chain.maintenance.mark_broken();
        }
        self.adopt(ChainTail::of(segment, digest));
        Ok(())
    }

    /// Whether the segment ends as this node's log does there, unless that part is purged.
    async fn matches_log(&mut self, segment: &Segment) -> Result<bool, ArchivingError> {
        let last = segment.to.position.index;
        let purged = self.log.raft_position().purged.unwrap_or(0);
        let theirs = segment.entries();
        let theirs = &theirs[theirs.len().saturating_sub(COMPARED_MAX)..];
        let theirs = &theirs[theirs.partition_point(|entry| entry.index <= purged)..];
        let Some(first) = theirs.first().map(|entry| entry.index) else { return Ok(true) };
        let mut is_confirmed = false;
        let ours: Vec<LogEntry> = loop {
            match self.log.applied_entries(first..last + 1, 2 * SEGMENT_BYTES_MAX).await {
                Ok(ours) if ours.len() == theirs.len() || is_confirmed => break ours,
                Ok(_fewer) => {}
                Err(AppliedLogError::Purged { .. }) => return Ok(true),
                Err(AppliedLogError::NotReady) => return Err(ArchivingError::NoQuorum),
                Err(error) => return Err(ArchivingError::Log(error)),
            }
            let deadline = Instant::now() + READ_INDEX_TIMEOUT + self.log.commit_time();
            self.log.read_index(deadline).await.map_err(|_no_leader| ArchivingError::NoQuorum)?;
            is_confirmed = true;
        };
        let states =
            self.checkpoints.last_within(last - 1, last).and_then(|checkpoint| checkpoint.state);
        // The archive has no payloads of the entries of a closed site.
        let is_same = |(ours, theirs): (&LogEntry, &LogEntry)| {
            ours == theirs || theirs.payload.is_empty() && ours.position() == theirs.position()
        };
        Ok(ours.len() == theirs.len()
            && ours.iter().zip(theirs).all(is_same)
            && states.zip(segment.to.state).is_none_or(|(ours, theirs)| ours == theirs))
    }

    /// Makes `tail` the end of the chain. At a primary, the log's floor and the write gate advance
    /// only here, so neither passes a segment that was written or read back.
    pub(super) fn adopt(&mut self, tail: ChainTail) {
        if self.is_own_chain() && tail.end.is_some() {
            // END is not compared with the log, so it says nothing about what is archived.
            self.update_gate(|facts| facts.has_ended = true);
        } else if self.is_own_chain() {
            self.shared.options.floor.note_archived(tail.to.position.index);
            self.update_gate(|facts| facts.archived = facts.archived.max(tail.to.sequence));
        }
        let chain = &mut self.chain;
        if chain.state.tail().is_none_or(|old| old.unbroken_since != tail.unbroken_since) {
            chain.maintenance.inventory_soon();
        }
        if tail.number > chain.number_used {
            chain.number_used = tail.number;
            chain.maintenance.mark_grown();
        }
        chain.state.advance(tail.clone());
        self.publish(|state| {
            state.status.newest_segment = tail.number;
            state.status.newest = Some(tail.to);
            state.status.end = tail.end;
            state.tail = Some(tail);
        });
    }
}
