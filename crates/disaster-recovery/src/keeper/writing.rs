//! The writing side of the keeper: decides which node writes, and writes the next segment or END.

use std::{sync::Arc, time::Duration};

use mainstay_consensus::AppliedLogError;
use mainstay_kv::{SiteRole, Successor};
use mainstay_storage::Identity;
use mainstay_world::{self as world, Instant};
use tracing::warn;

use crate::{
    Archive,
    keeper::{Failure, INTERVAL, Keeper},
    offered::{are_only_ticks, cut},
    point::Point,
    sabotage,
    segment::{End, EndKind, Segment},
    tail::Tail,
};

/// Bytes of entries in a segment; the next one follows at once if there are more.
const SEGMENT_BYTES: usize = 4 * 1024 * 1024;

/// How long entries that only advance the store's clock wait to be archived with other entries.
const TICKS_INTERVAL: Duration = Duration::from_secs(60);

/// The time limit for a put. After it, the segment may still be created.
const PUT_DEADLINE: Duration = Duration::from_secs(10);

/// How long the known end of the chain may be trusted for writing the next segment. Retention
/// deletes only segments that are days old, so a number that was taken meanwhile cannot be free
/// again this soon.
const TRUST: Duration = Duration::from_secs(60 * 60);

/// How long a reachable chain may stall before a follower writes it.
const STAND_IN_AFTER: Duration = Duration::from_secs(8);

/// How long the chain may stall before a leader that lacks the next entries leaves a gap: several
/// polling intervals of the followers.
const GAP_AFTER: Duration = Duration::from_secs(35);

impl Keeper {
    /// Whether this node is to write the next segment.
    pub(super) fn has_turn_to_write(&mut self, leads: bool) -> bool {
        let (Some(tail), Some((looked_at, _led))) = (&self.tail, self.looked_at) else {
            return leads;
        };
        let has_entries = self.consensus.standing().purged <= Some(tail.to.position.index);
        let revision = |point: &Point| point.state.map(|state| state.revision);
        let is_behind = !has_entries || self.marks.newest().and_then(revision) > revision(&tail.to);
        self.stalled.take_if(|(number, _since)| *number != tail.number || !is_behind);
        let stalled_for =
            looked_at.since(self.stalled.get_or_insert((tail.number, Instant::now())).1);
        self.stands_in = !leads && has_entries && (self.stands_in || stalled_for > STAND_IN_AFTER);
        if leads && !has_entries {
            self.publish.send_modify(|state| {
                state.status.waiting_since.get_or_insert(looked_at);
            });
            return stalled_for > GAP_AFTER || self.consensus.status().members.len() == 1;
        }
        leads || self.stands_in
    }

    /// Writes the next segment, if there is anything to archive. The marks were collected at `started`.
    pub(super) async fn archive_next(
        &mut self,
        archive: &Archive,
        identity: Identity,
        started: Instant,
    ) -> Result<Duration, Failure> {
        let from = self.start(archive, identity).await?;
        let closed_at = self.site.closed_at.map(Point::from);
        if let SiteRole::Closed(Some(successor)) = self.site.role
            && let Some(at) = closed_at.filter(|at| at.is_same_entry(&from))
        {
            self.write(
                archive,
                Tail::end(self.tail.as_ref(), identity, at, end(identity, successor)),
            )
            .await?;
            return Ok(Duration::ZERO);
        }
        let Some(newest) = closed_at.or(self.marks.newest().copied()) else { return Ok(INTERVAL) };
        let applied = newest.position.index;
        let after = from.position.index;
        let range = after + 1..applied + 1;
        let mut entries = match self.consensus.applied_entries(range, SEGMENT_BYTES).await {
            Ok(entries) => entries,
            // Purged since; the next turn closes the gap.
            Err(AppliedLogError::Purged { .. }) => return Ok(Duration::ZERO),
            Err(error) => return Err(Failure::Log(error)),
        };
        let to = sabotage::end_of_segment(&self.buggify, &entries, &from, applied)
            .or(closed_at
                .filter(|at| entries.last().is_some_and(|last| last.position() == at.position)))
            .or_else(|| cut(&mut entries, &from, &self.marks));
        let may_wait = self.written_at.is_some_and(|at| at.elapsed() < TICKS_INTERVAL)
            && closed_at.is_none()
            && !self.consensus.gate().facts(self.site.chain.epoch).is_awaited();
        let Some(to) = to.filter(|_to| !may_wait || !are_only_ticks(&entries)) else {
            self.note_complete(&newest, started);
            return Ok(INTERVAL);
        };
        self.publish.send_modify(|state| {
            state.status.waiting_since.get_or_insert(started);
        });
        let segment = Tail::next(self.tail.as_ref(), identity, from, to, entries);
        self.write(archive, segment).await?;
        self.written_at = Some(started);
        // Another node's segment with this number may end earlier.
        let archived = self.tail.as_ref().map_or(0, |tail| tail.to.position.index);
        if archived < applied || closed_at.is_some() {
            return Ok(Duration::ZERO);
        }
        self.note_complete(&newest, started);
        Ok(INTERVAL.saturating_sub(started.elapsed()))
    }

    /// Notes that the archive has every write up to `newest`, which was the last applied entry `at`.
    fn note_complete(&mut self, newest: &Point, at: Instant) {
        self.publish.send_modify(|state| state.status.waiting_since = None);
        self.stands_in = false;
        self.tell_gate(|facts| facts.archived_until = Some((newest.position.term, at)));
    }

    /// Writes a segment, or finds out which one has its number.
    async fn write(&mut self, archive: &Archive, segment: Segment) -> Result<(), Failure> {
        let (number, segment) = (segment.number, &Arc::new(segment));
        let started = Instant::now();
        let written = archive.create_segment(Arc::clone(segment), PUT_DEADLINE).await;
        let written = sabotage::written(&self.buggify, written, segment);
        let failure = match written {
            Ok(Some(digest)) if started.elapsed() < TRUST => {
                self.note_look(started);
                return self.adopt(segment, digest);
            }
            // This process was suspended for long; retention may have deleted an earlier segment
            // with this number.
            Ok(Some(_digest)) => {
                self.looked_at = None;
                return Ok(());
            }
            Ok(None) => Failure::Conflict { number },
            Err(error) => error.into(),
        };
        match archive.segment(number).await? {
            Some((found, digest)) => self.adopt(&found, digest),
            None => Err(failure),
        }
    }

    /// The point after which the next segment continues: the end of the chain, or a base if the log
    /// does not reach back to there.
    async fn start(&mut self, archive: &Archive, identity: Identity) -> Result<Point, Failure> {
        let purged = self.consensus.standing().purged.unwrap_or(0);
        let is_kept = |point: &Point| point.position.index >= purged;
        if let Some(tail) = self.tail.as_ref().filter(|tail| is_kept(&tail.to)) {
            return Ok(tail.to);
        }
        if let Some(base) = self.base.as_ref().filter(|base| is_kept(base)) {
            return Ok(*base);
        }
        let archived = self.tail.as_ref().map(|tail| tail.to.position.index);
        let newest = archive.bases().await?.into_iter().next_back();
        let usable = newest.filter(|base| base.index >= purged && Some(base.index) > archived);
        let base = match usable {
            Some(name) => archive.base(&name).await?,
            None => self.bases.write(archive.clone(), identity, self.tail.clone()).await?,
        };
        if let Some(archived) = archived {
            let continued = base.at.position.index;
            warn!(
                archived,
                continued,
                "the log was purged before it was archived; points between these two entries \
                 cannot be restored"
            );
            self.publish.send_modify(|state| state.status.gaps += 1);
        }
        self.base = Some(base.at);
        self.publish.send_modify(|state| {
            state.status.newest = Some(base.at);
            state.status.newest_base = Some(base.at);
            state.status.oldest.get_or_insert(base.at);
        });
        Ok(base.at)
    }
}

fn end(own: Identity, successor: Successor) -> End {
    End {
        successor: successor.cluster_id,
        successor_epoch: own.epoch + 1,
        wall_ms: world::wall_clock_ms(),
        kind: if successor.is_drill { EndKind::Drill } else { EndKind::Switchover },
    }
}
