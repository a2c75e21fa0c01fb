//! [`Log`], the handle for writes and linearizable reads.
//!
//! Its methods are here and in [`propose`], [`failover`] and [`files`].

mod failover;
pub(crate) mod files;
mod propose;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use mainstay_peer::{message::HeartbeatResponse, secret::ClusterSecret};
use mainstay_world::{self as world, Instant};
use openraft::async_runtime::WatchReceiver as _;

use crate::{
    error::{ReadIndexError, RequestRejection},
    health::apply_lag::ApplyLag,
    node::{replica::Replica, state::NodeState},
    raft::type_config::LogId,
    status::{LogFault, RaftPosition, ReadOnlyReason, known_leader::KnownLeader},
};

/// The replicated log as this node takes part in it; cheap to clone.
///
/// It commits proposals, brings the [`Replica`] up to date for reads, and owns the node's files.
#[derive(Clone)]
pub struct Log {
    pub(super) core: Arc<NodeState>,
    pub(super) replica: Replica,
}

impl Log {
    /// The secret of the members, from which the key that signs tokens is derived.
    #[must_use]
    pub fn secret(&self) -> ClusterSecret {
        self.core.local_identity().secret.clone()
    }

    /// Waits until this node's store holds everything that was committed before the call. A read of
    /// the store is linearizable after that.
    ///
    /// # Errors
    /// [`ReadIndexError`]: no leader, too many reads wait, or the deadline passed.
    pub async fn read_index(&self, deadline: Instant) -> Result<(), ReadIndexError> {
        self.counted_read_index(None, deadline).await
    }

    /// Like [`Self::read_index`], before a linearizable read for a client. `key` is prefetched.
    ///
    /// # Errors
    /// As [`Self::read_index`]. It also fails while the voters' stores differ and no majority agrees,
    /// because this one may be wrong.
    pub async fn read_index_for(
        &self,
        key: Option<&Bytes>,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        self.counted_read_index(key, deadline).await?;
        if self.core.is_disputed() {
            return Err(RequestRejection::ReadOnly { reason: ReadOnlyReason::Disputed }.into());
        }
        Ok(())
    }

    async fn counted_read_index(
        &self,
        key: Option<&Bytes>,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        let outcome = self.try_read_index(key, deadline).await;
        if outcome.is_err() {
            self.core.counters.read_indexes_failed.fetch_add(1, Relaxed);
        }
        outcome
    }

    /// Fetches the leader's commit index and waits until it is applied here.
    async fn try_read_index(
        &self,
        key: Option<&Bytes>,
        deadline: Instant,
    ) -> Result<(), ReadIndexError> {
        let running = self.core.running_by(deadline).await.ok_or(RequestRejection::NotReady)?;
        let left = deadline.since(Instant::now());
        match world::timeout(left, running.reads.catch_up(key.cloned())).await {
            Ok(outcome) => outcome,
            Err(_elapsed) if self.core.signals.leadership.borrow().leader.is_none() => {
                Err(RequestRejection::NoLeader.into())
            }
            Err(_elapsed) => Err(ReadIndexError::Timeout),
        }
    }

    /// The time in which a write or a read index through this node is done if nothing fails. Callers
    /// add it to the time that they allow on a fast network.
    #[must_use]
    pub fn commit_time(&self) -> Duration {
        self.core.commit_time()
    }

    /// The maximum time by which this node's store may be behind the cluster; `None` if there is no
    /// bound. It needs no synchronised clocks.
    ///
    /// A follower uses the leader's response to its last heartbeat (`pong`). If the commit index in
    /// that response is applied here, the bound is the sum of two times: how long ago the heartbeat
    /// was sent, and how long before the response a quorum had last confirmed that leader.
    #[must_use]
    pub fn staleness(&self) -> Option<Duration> {
        let running = self.core.running()?;
        let leadership = *self.core.signals.leadership.borrow();
        if leadership.leads {
            // Until a new leader has applied an entry of its own term, its store may lack entries
            // that earlier leaders committed.
            if self.core.store.applied_term() != leadership.term {
                return None;
            }
            let applied = *self.core.store.applied_index().borrow();
            return leader_staleness(&running.pong(), applied, &running.apply_lag);
        }
        let last_heartbeat = running.peers.links.find(leadership.leader?)?.last_heartbeat();
        let sent_at = last_heartbeat.sent_at?;
        let pong = last_heartbeat.pong?;
        let applied = *self.core.store.applied_index().borrow();
        if !pong.leads || pong.committed_index > applied {
            return None;
        }
        Some(sent_at.elapsed() + Duration::from_millis(pong.quorum_age_ms?))
    }

    /// This node's role, term and log indexes. Unlike [`Cluster::status`](crate::Cluster::status),
    /// this is cheap enough for frequent calls.
    #[must_use]
    pub fn raft_position(&self) -> RaftPosition {
        let KnownLeader { role, term, leader, .. } = *self.core.signals.leadership.borrow();
        let mut position = RaftPosition { role, term, leader, ..RaftPosition::default() };
        if let Some(running) = self.core.running() {
            // Prefer the term that openraft has last written: the one in `leadership` may be newer,
            // and known only from a peer.
            position.term = running.raft.server_metrics().borrow_watched().vote.leader_id.term;
            let metrics = running.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: &Option<LogId>| id.as_ref().map(|id| id.index);
            position.applied = index(&metrics.last_applied);
            position.snapshot =
                running.storage.snapshot().and_then(|info| info.last).map(|last| last.index);
            position.purged = running.storage.purged().map(|purged| purged.index);
            // The reported commit index must not be ahead of storage. openraft counts a new
            // leader's entries as committed as soon as it has accepted them, but while a vote is
            // being synced, storage may still lack them or hold older entries in their place.
            // Storage learns the commit index only after the entries are written, so the lower of
            // the two is used.
            let accepted_commit = index(&metrics.local_committed);
            let stored_commit = running.storage.committed().map(|last| last.index);
            let stored_commit = stored_commit.max(position.applied).max(position.snapshot);
            position.committed = accepted_commit.min(stored_commit);
            // Entries that openraft has accepted but not yet stored count only if they are
            // committed.
            let accepted_last = index(&metrics.last_log).min(accepted_commit);
            position.last = running.storage.last().map(|last| last.index).max(accepted_last);
        }
        position
    }

    /// Why this node rejects writes, as far as quorum and disks are concerned.
    #[must_use]
    pub fn read_only_reason(&self) -> Option<ReadOnlyReason> {
        let leadership = *self.core.signals.leadership.borrow();
        self.core.read_only_reason(leadership, self.core.running().as_deref())
    }

    /// Why the log does not advance on this node, whether or not there is a quorum.
    #[must_use]
    pub fn log_fault(&self) -> Option<LogFault> {
        self.core.log_fault()
    }
}

/// The maximum time by which a leader's store may be behind the cluster; `None` if there is no
/// bound. `own` is the leader's state, and `applied` the last index that it has applied.
///
/// The bound is the longer of two times. One is the time since a quorum last acknowledged this
/// leader, because another may have been elected since. The other is the time since its store last
/// had every committed entry, because a leader with a slow disk commits through its followers.
fn leader_staleness(
    own: &HeartbeatResponse,
    applied: u64,
    apply_lag: &ApplyLag,
) -> Option<Duration> {
    let quorum_age = Duration::from_millis(own.quorum_age_ms?);
    if own.committed_index <= applied {
        return Some(quorum_age);
    }
    Some(quorum_age.max(apply_lag.complete_at(applied)?.elapsed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_as_stale_as_its_quorum_or_its_oldest_unapplied_commit() {
        let ms = Duration::from_millis;
        let lag = ApplyLag::default();
        let staleness = |quorum_age_ms, committed_index| {
            let own = HeartbeatResponse {
                quorum_age_ms,
                committed_index,
                term: 1,
                leads: true,
                oldest_sync_ms: None,
            };
            leader_staleness(&own, 5, &lag)
        };
        assert_eq!(staleness(None, 5), None, "no quorum has acknowledged it");
        assert_eq!(staleness(Some(20), 5), Some(ms(20)));
        assert_eq!(staleness(Some(20), 7), None, "it is not known since when entries have waited");

        lag.record(Instant::now(), 5, 5);
        tokio::time::advance(ms(300)).await;
        assert_eq!(staleness(Some(20), 7), Some(ms(300)));
        assert_eq!(staleness(Some(400), 7), Some(ms(400)));
    }
}
