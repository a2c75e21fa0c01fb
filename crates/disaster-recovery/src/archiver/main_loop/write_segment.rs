//! Decides whether this node writes, and writes the next segment.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use mainstay_consensus::AppliedLogError;
use mainstay_kv::{Command, Proposal};
use mainstay_storage::Identity;
use mainstay_world::{self as world, Instant, planted};
use tracing::warn;

use crate::{
    Archive, ArchiveError,
    archive::{
        PUT_TIMEOUT,
        point::RestorePoint,
        segment::{ChainTail, Segment},
    },
    archiver::{
        main_loop::{
            ArchiverLoop, ArchivingError, PAUSE_MIN, STEP_INTERVAL_MAX,
            state::{BucketRegistration, ChainState},
        },
        segment_builder::{are_only_ticks, blank_while_closed, cut_at_checkpoint, point_after},
    },
};

/// Bytes of entries in a segment; the next one follows at once if there are more.
const SEGMENT_BYTES: usize = 4 * 1024 * 1024;

/// How long a segment waits for another voter to confirm its hash.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long entries that only advance the store's clock wait to be archived with other entries.
const TICKS_INTERVAL: Duration = Duration::from_secs(60);

/// How long the known end of the chain may be trusted for writing the next segment. Retention
/// deletes only segments that are days old, so a number that was taken meanwhile cannot be free
/// again this soon.
const TAIL_VALID_FOR: Duration = Duration::from_secs(60 * 60);

/// How long a reachable chain may stall, beyond the interval, before a follower writes it.
const STAND_IN_AFTER: Duration = Duration::from_secs(7);

/// How long the chain may stall before a leader that lacks the next entries leaves a gap: several
/// polling intervals of the followers.
const GAP_AFTER: Duration = Duration::from_secs(35);

impl ArchiverLoop {
    /// Whether this node is to write the next segment.
    pub(super) fn should_write(&mut self) -> bool {
        if self.replica.check_store().is_err() {
            return false;
        }
        let (Some(tail), Some(polled_at)) = (self.chain.state.tail(), self.chain.polled_at) else {
            return self.is_leader && self.chain.polled_at.is_some();
        };
        let has_entries = self.log.raft_position().purged <= Some(tail.to.position.index);
        let (newest, is_behind) = (tail.number, !has_entries || self.is_behind());
        let stall = &mut self.chain.stall;
        let stalled_for = polled_at.since(stall.observe(newest, is_behind, Instant::now()));
        let is_overdue = stalled_for > STAND_IN_AFTER + self.shared.interval();
        let stands_in = !self.is_leader && has_entries && (stall.is_standing_in() || is_overdue);
        stall.set_standing_in(stands_in);
        if self.is_leader && !has_entries {
            let gap_after = GAP_AFTER + self.shared.interval();
            return stalled_for > gap_after || self.cluster.status().members.len() == 1;
        }
        self.is_leader || stands_in
    }

    /// Whether a follower may begin to write in place of the leader. If the last segment that it
    /// knows was deleted, the chain only seems to stall: the leader goes on at a higher number, which
    /// a stale listing can hide. No restore would read a segment in between, so the follower searches
    /// for the end of the chain instead.
    pub(super) async fn may_stand_in(&mut self, archive: &Archive) -> Result<bool, ArchiveError> {
        let Some(number) = self.chain.state.tail().map(|tail| tail.number) else {
            return Ok(false);
        };
        let exists = archive.fetch_segment(number).await?.is_some();
        if !exists {
            self.chain.stall.set_standing_in(false);
            self.force_search();
        }
        Ok(exists)
    }

    /// Writes the next segment, if there is anything to archive. `started` is when the checkpoints
    /// were collected.
    pub(super) async fn archive_next(
        &mut self,
        archive: &Archive,
        identity: Identity,
        started: Instant,
    ) -> Result<Duration, ArchivingError> {
        let from = self.start_point(archive, identity).await?;
        let closed_at = self.site.closing_entry().map(RestorePoint::from);
        let Some(newest) = closed_at.or(self.checkpoints.newest().copied()) else {
            return Ok(STEP_INTERVAL_MAX);
        };
        let (after, applied) = (from.position.index, newest.position.index);
        // Without a backlog or a waiting acknowledgement, a segment is due only after the interval.
        // Only a segment shows a standby or a restore that the chain goes on after a base.
        let continues_tail = self.chain.state.tail().is_some_and(|it| it.to.is_same_entry(&from));
        let caught_up_at = self.chain.state.caught_up_at().filter(|_at| continues_tail);
        let waited = caught_up_at
            .filter(|_at| closed_at.is_none() && !self.facts().is_awaited())
            .map(|at| at.elapsed());
        let interval = self.shared.interval();
        if let Some(waited) = waited.filter(|waited| *waited < interval && applied > after)
            && !self.inputs.is_stopping
        {
            return Ok(interval - waited);
        }
        let range = after + 1..applied + 1;
        let mut entries = match self.log.applied_entries(range, SEGMENT_BYTES).await {
            Ok(entries) => entries,
            // Purged since; the next step closes the gap.
            Err(AppliedLogError::Purged { .. }) => return Ok(Duration::ZERO),
            Err(error) => return Err(ArchivingError::Log(error)),
        };
        if let Some(reopened_at) = self.site.reopened_at() {
            blank_while_closed(&mut entries, &from, &reopened_at.into());
        }
        let is_ahead = entries.last().is_some_and(|last| last.index > applied);
        let to = 'end: {
            planted!(
                self.shared.options.buggify,
                ArchiveUncommitted,
                if is_ahead {
                    break 'end point_after(&entries, &from);
                }
            );
            assert!(!is_ahead, "nothing is archived before it is committed and applied");
            closed_at
                .filter(|at| entries.last().is_some_and(|last| last.position() == at.position))
                .or_else(|| cut_at_checkpoint(&mut entries, &from, &self.checkpoints))
        };
        let may_wait = waited.is_some_and(|waited| waited < TICKS_INTERVAL)
            && !self.shared.options.floor.is_awaited();
        let Some(to) = to.filter(|_to| !may_wait || !are_only_ticks(&entries)) else {
            if !continues_tail {
                return Ok(self.propose_tick());
            }
            self.record_complete(&newest, started);
            return Ok(interval);
        };
        assert_eq!(to.position.index, after + entries.len() as u64, "a segment has no hole");
        let counted = entries.iter().filter(|entry| !entry.payload.is_empty()).count() as u64;
        if closed_at.is_some() && to.sequence != from.sequence + counted {
            // It was deposed before it had archived the entries of a switchover that it gave up.
            return Ok(STEP_INTERVAL_MAX);
        }
        // A wrong hash in a segment would fail every restore through it, and the other members would
        // take it for a fork. That is worth the delay, even for clients that wait for the archive.
        let confirmed = self.replica.confirm_state(to.position.index);
        world::timeout(CONFIRMATION_WAIT_MAX, confirmed).await.unwrap_or(Ok(()))?;
        let segment = ChainTail::next(self.chain.state.tail(), identity, from, to, entries);
        self.write(archive, segment).await?;
        // Another node's segment with this number may end earlier.
        let archived = self.chain.state.tail().map(|tail| tail.to);
        let has_backlog = archived.is_none_or(|archived| archived.position.index < applied);
        if let ChainState::Open { caught_up_at, .. } = &mut self.chain.state {
            *caught_up_at = (!has_backlog).then_some(started);
        }
        if has_backlog || closed_at.is_some() {
            return Ok(Duration::ZERO);
        }
        self.record_complete(&newest, started);
        let is_recorded = self.chain.registration == BucketRegistration::Recorded;
        Ok(if is_recorded { interval.saturating_sub(started.elapsed()) } else { Duration::ZERO })
    }

    /// Proposes an empty entry, because only a segment shows where a chain ends. Returns the time
    /// until the next step.
    fn propose_tick(&self) -> Duration {
        let log = self.log.clone();
        let deadline = Instant::now() + STEP_INTERVAL_MAX;
        // Its acknowledgement may wait for this task. If it fails, the next step asks again.
        #[expect(clippy::disallowed_methods, reason = "a task for one proposal")]
        world::spawn(async move {
            drop(log.propose(&Proposal::by_system(Command::Tick), deadline).await);
        });
        PAUSE_MIN
    }

    /// Notes that the archive has every write up to `newest`, which was the last applied entry `at`.
    fn record_complete(&mut self, newest: &RestorePoint, at: Instant) {
        self.publish(|state| state.complete = Some((newest.sequence, at)));
        self.chain.stall.set_standing_in(false);
        self.update_gate(|facts| facts.archived_until = Some((newest.position.term, at)));
    }

    /// Writes a segment, or finds out which one has its number.
    async fn write(
        &mut self,
        archive: &Archive,
        mut segment: Segment,
    ) -> Result<(), ArchivingError> {
        if let ChainState::Restarting { number, .. } = self.chain.state {
            (segment.number, segment.unbroken_since) = (number, number);
        }
        assert_eq!(
            segment.number,
            self.chain.state.next_number(),
            "a segment takes the next number"
        );
        assert!(self.is_own_chain(), "a standby only reads the chain");
        assert!(self.is_store_checked, "the store is known to refuse overwriting");
        assert!(self.chain.registration.allows_writing(), "the witness knows the store");
        let (number, segment, started) = (segment.number, &Arc::new(segment), Instant::now());
        // A put succeeds in any store; the record shows that it is still the same one.
        let record =
            (self.chain.registration == BucketRegistration::Recorded).then(|| self.site_record());
        let is_same_store = async {
            match record {
                Some(record) => record.exists(archive).await,
                None => Ok(true),
            }
        };
        let put = archive.create_segment(Arc::clone(segment), PUT_TIMEOUT);
        let (mut written, is_same_store) = join(put, is_same_store).await;
        if !is_same_store? {
            self.on_record_lost();
            return Ok(());
        }
        planted!(
            self.shared.options.buggify,
            ArchiveExistsIsSuccess,
            written = written.map(|it| it.or(Some(segment.to_bytes().1)))
        );
        let failure = match written {
            Ok(Some(digest)) if started.elapsed() < TAIL_VALID_FOR => {
                self.record_poll(started);
                self.adopt(ChainTail::of(segment, digest));
                return Ok(());
            }
            // This process was suspended for long; retention may have deleted an earlier segment
            // with this number.
            Ok(Some(_digest)) => {
                self.force_search();
                return Ok(());
            }
            Ok(None) => ArchivingError::Conflict { number },
            Err(error) => error.into(),
        };
        match archive.segment(number).await {
            Ok(Some((found, digest))) => self.verify_and_adopt(&found, digest).await,
            Ok(None) => Err(failure),
            Err(error) => {
                if matches!(error, ArchiveError::Object { .. }) {
                    self.force_search();
                }
                Err(error.into())
            }
        }
    }

    /// The point after which the next segment continues: the end of the chain, or a base if the log
    /// does not reach back to there.
    async fn start_point(
        &mut self,
        archive: &Archive,
        identity: Identity,
    ) -> Result<RestorePoint, ArchivingError> {
        let purged = self.log.raft_position().purged.unwrap_or(0);
        let is_kept = |point: &RestorePoint| point.position.index >= purged;
        let tail = self.chain.state.tail();
        if let Some(from) =
            tail.map(|tail| tail.to).filter(is_kept).or(self.chain.state.base().filter(is_kept))
        {
            return Ok(from);
        }
        let archived = tail.map(|tail| tail.to.position);
        let next = self.chain.state.next_number();
        // Another leader may have written the base, and no segment after it.
        let newest = archive.newest_base().await?;
        let applied = self.log.raft_position().applied;
        let usable = newest.filter(|base| {
            let index = Some(base.at.position.index);
            is_kept(&base.at)
                && base.next_segment == next
                && index > archived.map(|archived| archived.index)
                && index <= applied
        });
        let base = match usable {
            Some(base) => base,
            None => self.shared.write_base(archive.clone(), identity, next, archived).await?,
        };
        if let Some(archived) = archived {
            warn!(
                archived = archived.index,
                continued = base.at.position.index,
                "the log was purged before it was archived; points between these two entries \
                 cannot be restored"
            );
            self.publish(|state| state.status.gaps += 1);
        }
        self.chain.state.continue_from_base(base.at);
        self.publish(|state| state.status.newest_base = Some(base.at));
        Ok(base.at)
    }
}
