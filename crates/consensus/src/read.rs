//! Linearizable reads by read index (Ongaro's thesis, section 6.4), in batches.
//!
//! Each node has one queue. On a follower, waiting readers share one request to the leader. On the
//! leader, its own readers and the requests of followers share one confirmation of leadership by a
//! quorum. Readers then wait until their node's store has applied the index. Readers that arrive
//! while a round is in flight share the next one. It starts when the first is done, or [`STAGGER`]
//! after it if that takes longer: few rounds where they are fast, and no wait for two of them where
//! they are slow.
//!
//! A request names the leader that the requesting node follows, read from its durable vote. The
//! node has granted no later vote when it sends the request, which is after its readers arrived, so
//! the request itself confirms the leader. Where leader and follower form a quorum, as in a cluster
//! of three, the leader responds at once, without its queue.
//!
//! A write that a later leader committed before the read began needs a quorum that has stored the later
//! term. That quorum shares a member with the confirming one, and durable votes never go back, so the
//! old leader cannot be confirmed.
//!
//! Reads never rely on the leader lease, and so not on clocks.
//! Confirmations are not counted by openraft alone, see
//! [`ReadAcks`](mainstay_peer::link::read_acks::ReadAcks).

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{self, maybe_done},
};
use mainstay_peer::{
    link::{PeerLink, peers::Peers},
    membership::quorum::has_quorum,
    message::{FollowedLeader, PeerRequest, PeerResponse},
};
use mainstay_world::{self as world, planted};
use openraft::{ReadPolicy, async_runtime::WatchReceiver};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tracing::debug;

use crate::{
    batch_linger::BatchLinger,
    batch_window::BatchWindow,
    error::{ReadIndexError, RequestRejection},
    network::leader_call::CalledLeader,
    raft::{runtime::with_timeouts, type_config::StoredMembership},
    status::known_leader::KnownLeader,
    task_context::NodeContext,
};

/// Readers that may wait on one node.
const READERS_MAX: usize = 64 * 1024;

/// When a reader that found the queue full should try again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Rounds in flight on a fast network: requests of one node, and confirmations on the leader.
const USUAL_ROUNDS_IN_FLIGHT: u32 = 8;

/// How long a round in flight delays the next.
const STAGGER: Duration = Duration::from_millis(5);

/// A leader asks the nearest voters that form a quorum with it, and the others only if these
/// have not responded after two round trips and this time.
const HEDGE_MIN: Duration = Duration::from_millis(2);

/// The numbers of readers whose keys are prefetched together, so that their cache misses overlap.
/// Fewer gain nothing, and more would be evicted before they are read.
const PREFETCHED_MIN: usize = 4;
const PREFETCHED_MAX: usize = 256;

/// The pause before a node without a leader asks again, unless one appears sooner.
const NO_INDEX_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Hands out read indexes, and brings this node's store up to date for its readers.
#[derive(Clone)]
pub(crate) struct ReadQueue {
    queue: mpsc::Sender<ReadRequest>,
    task: Arc<ReadTask>,
}

/// A request that waits for the next round.
enum ReadRequest {
    /// A reader on this node.
    LocalReader(PendingLocalRead),
    /// A follower that wants the index; it gets none if this node does not lead.
    Follower(oneshot::Sender<Option<u64>>),
}

/// A reader that waits until this node's store is up to date.
struct PendingLocalRead {
    response: oneshot::Sender<Result<(), ReadIndexError>>,
    /// The key that it reads then.
    key: Option<Bytes>,
}

struct ReadTask {
    node: NodeContext,
}

impl ReadQueue {
    /// Spawns the task that serves read requests in rounds, and returns its queue. The task ends
    /// when the last clone of the queue is dropped.
    pub(crate) fn start(node: NodeContext) -> Self {
        let task = Arc::new(ReadTask { node });
        let (queue, waiting) = mpsc::channel(READERS_MAX);
        world::spawn_critical("read-index", serve_rounds(Arc::clone(&task), waiting));
        Self { queue, task }
    }

    /// Waits until the local store has applied everything that was committed before this call, so
    /// that a read of it is linearizable. `key`, if given, is prefetched for that read. The caller
    /// sets the deadline.
    pub(crate) async fn catch_up(&self, key: Option<Bytes>) -> Result<(), ReadIndexError> {
        let (response, outcome) = oneshot::channel();
        let queued =
            self.queue.try_send(ReadRequest::LocalReader(PendingLocalRead { response, key }));
        queued.map_err(|_full| ReadIndexError::Overloaded { retry_after: RETRY_AFTER })?;
        outcome.await.map_err(|_ended| RequestRejection::ShuttingDown)?
    }

    /// The read index for a follower: the commit index, after a quorum has confirmed that this node
    /// leads. `None` if it cannot be confirmed.
    pub(crate) async fn index(&self) -> Option<u64> {
        // Only a leader can answer. Any other node declines without queueing, since its queue may
        // be stalled by local reads that wait for a leader.
        if !self.task.node.leadership.borrow().leads {
            return None;
        }
        let (response, index) = oneshot::channel();
        self.queue.try_send(ReadRequest::Follower(response)).ok()?;
        index.await.ok().flatten()
    }

    /// The read index for `follower`. Its request names the leader that it is `following`, which
    /// confirms this node's leadership if the two nodes form a quorum. Otherwise this waits for a
    /// round of confirmations, and returns `None` if that fails.
    pub(crate) async fn index_for(&self, follower: u64, following: FollowedLeader) -> Option<u64> {
        let limit = self.task.node.peers.timeouts().confirmation();
        match world::timeout(limit, self.task.index_confirmed_by(follower, following)).await {
            Ok(Some(index)) => Some(index),
            Ok(None) | Err(_) => self.index().await,
        }
    }
}

/// Groups the waiting requests into rounds, and spawns a task that serves each round.
async fn serve_rounds(task: Arc<ReadTask>, mut waiting: mpsc::Receiver<ReadRequest>) {
    let timeouts = task.node.peers.links.quorum_timeouts.clone();
    let rounds = BatchWindow::new(USUAL_ROUNDS_IN_FLIGHT, timeouts);
    let mut linger = BatchLinger::default();
    while let Some((permit, round)) = next_round(&rounds, &mut waiting, &mut linger).await {
        let task = Arc::clone(&task);
        world::spawn_critical_job("read-index", async move {
            task.serve(round).await;
            drop(permit);
        });
    }
}

/// Collects the next *round*: the read requests that will share one read index. Returns `None` when
/// the queue is closed.
///
/// `rounds` limits the rounds in flight, so this may wait for earlier ones. The new round counts as
/// in flight until the returned permit is dropped.
async fn next_round<T>(
    rounds: &BatchWindow,
    waiting: &mut mpsc::Receiver<T>,
    linger: &mut BatchLinger,
) -> Option<(OwnedSemaphorePermit, Vec<T>)> {
    let first = waiting.recv().await?;
    // Earlier rounds get up to `STAGGER` to finish, so that more requests share this one. The 0 is
    // the previous batch's size in bytes: a round has no payload.
    let permit = rounds.admit_after_earlier(STAGGER, 0).await;
    // Soon after a large round, this waits briefly for more requests. Every read may be delayed.
    let mut round = linger.start(first, waiting, |_any| true).await;
    while let Ok(next) = waiting.try_recv() {
        round.push(next);
    }
    Some((permit, round))
}

impl ReadTask {
    /// Serves one round of requests with one read index.
    ///
    /// Followers get the result of the first attempt to obtain the index, even if that is `None`.
    /// For local readers, attempts continue until one succeeds or all readers have given up. They
    /// are woken once the store has applied the index.
    async fn serve(&self, round: Vec<ReadRequest>) {
        let mut readers = Vec::with_capacity(round.len());
        let mut followers = Vec::new();
        for request in round {
            match request {
                ReadRequest::LocalReader(reader) => readers.push(reader),
                ReadRequest::Follower(follower) => followers.push(follower),
            }
        }
        let mut leadership = self.node.leadership.clone();
        loop {
            readers.retain(|reader| !reader.response.is_closed());
            let seen = *leadership.borrow_and_update();
            if !seen.leads {
                // Only a leader can answer followers. Dropping their senders gives them `None`.
                followers.clear();
            }
            if readers.is_empty() && followers.is_empty() {
                return;
            }
            let index = if seen.leads {
                self.index_as_leader().await
            } else {
                self.index_from_leader(seen).await
            };
            for follower in followers.drain(..) {
                let _ = follower.send(index);
            }
            if let Some(index) = index {
                return self.wake_when_applied(readers, index).await;
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                () = world::sleep(NO_INDEX_RETRY_PAUSE) => {}
            }
        }
    }

    /// Waits until the store has applied `index`, then wakes the readers. If there are several,
    /// their keys are prefetched into the CPU cache together.
    async fn wake_when_applied(&self, readers: Vec<PendingLocalRead>, index: u64) {
        let mut applied = self.node.store.applied_index();
        let outcome = match applied.wait_for(|applied| *applied >= index).await {
            Ok(_applied) => Ok(()),
            Err(_ended) => Err(RequestRejection::ShuttingDown.into()),
        };
        if readers.len() >= PREFETCHED_MIN {
            let keys = readers.iter().filter_map(|reader| reader.key.as_deref());
            let keys: Vec<_> = keys.take(PREFETCHED_MAX).collect();
            self.node.store.read(|store| store.prefetch(&keys));
        }
        for reader in readers {
            let _ = reader.response.send(outcome.clone());
        }
    }

    /// The read index on the leader; `None` if a quorum does not confirm its leadership in time.
    async fn index_as_leader(&self) -> Option<u64> {
        planted!(self.node.buggify, ReadWithoutIndex, return Some(self.node.applied_index()));
        let limit = self.node.peers.timeouts().confirmation();
        world::timeout(limit, self.confirmed_index()).await.ok()?
    }

    /// Asks the leader in `seen` for a read index. `None` if there is no leader, the call fails, or
    /// that leader is deposed meanwhile.
    async fn index_from_leader(&self, seen: KnownLeader) -> Option<u64> {
        let leader = seen.leader?;
        let link = self.node.peers.links.find(leader)?;
        // Naming the leader that this node follows counts as a confirmation, which can save that
        // leader a round trip. A node that has never voted has none to name.
        let call = match FollowedLeader::of(&self.node.storage) {
            Some(following) => PeerRequest::ReadIndexFor(following),
            None => PeerRequest::ReadIndex,
        };
        let called = CalledLeader { node: leader, seen, leadership: self.node.leadership.clone() };
        // A read index can be requested again, so a deposed leader gets no time to respond.
        let deposed_grace = Duration::ZERO;
        let when_deposed = || ();
        let response = called.response(link.forward.call(&call), deposed_grace, when_deposed);
        match response.await {
            Ok(PeerResponse::ReadIndex(index)) => index,
            Ok(_other) => None,
            Err(error) => {
                debug!(%error, "the leader gave no read index");
                None
            }
        }
    }

    /// The commit index, if `follower` follows this leader in its current term and the two form a
    /// quorum. The follower's request then proves that no other leader existed when it was sent, so
    /// no further round trip is needed.
    async fn index_confirmed_by(&self, follower: u64, following: FollowedLeader) -> Option<u64> {
        if following.leader != self.node.peers.node_id {
            return None;
        }
        // `LeaseRead` only fetches the index; the lease is not relied on.
        let read = self.unconfirmed_index(ReadPolicy::LeaseRead).await?;
        let this_leader = FollowedLeader { term: read.term, leader: self.node.peers.node_id };
        let is_quorum = this_leader.is_quorum_with(follower, read.membership.get_joint_config());
        (following == this_leader && is_quorum).then_some(read.index)
    }

    /// The commit index, once a quorum has confirmed that this node still leads. The nearest voters
    /// are asked first, and the others only if those are late or refuse. The last resort is a round
    /// of openraft's heartbeats.
    async fn confirmed_index(&self) -> Option<u64> {
        // Messages to voters are numbered. Only responses to `first_number` or later ones count,
        // because earlier messages were sent before this call.
        let first_number = self.node.peers.links.read_acks.next_number();
        // `LeaseRead` fetches the index without sending messages; the lease is not trusted as proof
        // of leadership. It fails if no quorum has been heard from lately.
        let Some(read) = self.unconfirmed_index(ReadPolicy::LeaseRead).await else {
            return self.index_by_heartbeats(first_number).await;
        };
        let this_leader = FollowedLeader { term: read.term, leader: self.node.peers.node_id };
        let (nearest, others) = self.nearest_quorum(&read.membership);
        let round_trip = nearest.iter().filter_map(|link| link.times().round_trip()).max();
        let hedge_after = HEDGE_MIN + 2 * round_trip.unwrap_or_default();
        // `maybe_done` lets the second `select!` await these calls even if they have finished.
        let mut asking_nearest =
            pin!(maybe_done(self.request_confirmations(&nearest, this_leader)));
        tokio::select! {
            biased;
            () = self.await_quorum(first_number, &read) => return Some(read.index),
            _all_or_late = world::timeout(hedge_after, &mut asking_nearest) => {}
        }
        tokio::select! {
            biased;
            () = self.await_quorum(first_number, &read) => return Some(read.index),
            _all = future::join(asking_nearest, self.request_confirmations(&others, this_leader)) => {}
        }
        // The last response may have completed the quorum.
        match self.await_quorum(first_number, &read).now_or_never() {
            Some(()) => Some(read.index),
            None => self.index_by_heartbeats(first_number).await,
        }
    }

    /// The commit index, confirmed by a round of openraft's heartbeats. This serves a leader that
    /// has not heard from a quorum lately. Only responses to messages numbered `first_number` or
    /// higher count.
    async fn index_by_heartbeats(&self, first_number: u64) -> Option<u64> {
        let read = self.unconfirmed_index(ReadPolicy::ReadIndex).await?;
        self.await_quorum(first_number, &read).await;
        Some(read.index)
    }

    /// Splits the links to the other voters in two: the fewest and fastest that form a quorum with
    /// this node, and the rest. Unhealthy links come last.
    fn nearest_quorum(&self, membership: &StoredMembership) -> (Vec<PeerLink>, Vec<PeerLink>) {
        let Peers { node_id, links, .. } = &self.node.peers;
        let mut voters: Vec<_> = membership.voter_ids().filter_map(|id| links.find(id)).collect();
        voters.sort_by_cached_key(|link| (!link.is_healthy(), link.times().round_trip()));
        let is_quorum = |asked: &[PeerLink]| {
            let is_asked = |id| id == *node_id || asked.iter().any(|link| link.node_id == id);
            has_quorum(membership.get_joint_config(), is_asked)
        };
        let needed = (0..voters.len()).find(|count| is_quorum(&voters[..*count]));
        let others = voters.split_off(needed.unwrap_or(voters.len()));
        (voters, others)
    }

    /// Asks `voters` concurrently whether they still follow `this_leader`, and records each
    /// confirmation for the reads that wait for a quorum.
    async fn request_confirmations(&self, voters: &[PeerLink], this_leader: FollowedLeader) {
        let acks = &self.node.peers.links.read_acks;
        let confirm = |link: PeerLink| async move {
            let number = acks.next_number();
            let response = link.control.call(&PeerRequest::Confirm(this_leader)).await;
            if matches!(response, Ok(PeerResponse::Confirmed(true))) {
                acks.acknowledged(link.node_id, this_leader.term, number);
            }
        };
        future::join_all(voters.iter().cloned().map(confirm)).await;
    }

    /// Waits until a quorum has acknowledged this node as the leader of `read.term`, in response to
    /// messages numbered `first_number` or higher.
    async fn await_quorum(&self, first_number: u64, read: &UnconfirmedReadIndex) {
        let Peers { node_id, links, .. } = &self.node.peers;
        let voters = read.membership.get_joint_config();
        links.read_acks.quorum_since(first_number, read.term, *node_id, voters).await;
    }

    /// Fetches the read index from openraft, with the term and the members. `None` if this node
    /// does not lead. The caller must still have a quorum confirm the leadership.
    async fn unconfirmed_index(&self, policy: ReadPolicy) -> Option<UnconfirmedReadIndex> {
        let NodeContext { raft, peers, buggify, .. } = &self.node;
        let applied = self.node.applied_index();
        let reading = with_timeouts(&peers.links.quorum_timeouts, raft.get_read_linearizer(policy));
        let linearizer = reading.await.inspect_err(|error| debug!(%error, "no read index")).ok()?;
        let log_id = linearizer.read_log_id();
        let mut index = log_id.index();
        assert!(index >= applied, "read index {index} is below {applied}");
        planted!(buggify, IndexBeforeFirstEntry, index = self.node.applied_index());
        let membership = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        Some(UnconfirmedReadIndex { term: **log_id.committed_leader_id(), index, membership })
    }
}

/// A leader's commit index, before leadership is confirmed.
struct UnconfirmedReadIndex {
    term: u64,
    /// Invariant: at least the leader's first entry, and what was applied when the read began.
    index: u64,
    membership: Arc<StoredMembership>,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_leader_and_one_follower_are_a_quorum_of_three_voters_but_not_of_more() {
        let this_leader = FollowedLeader { term: 7, leader: 1 };
        let is_quorum = |follower, sets: &[&[u64]]| {
            let sets: Vec<BTreeSet<u64>> =
                sets.iter().map(|set| set.iter().copied().collect()).collect();
            this_leader.is_quorum_with(follower, &sets)
        };
        assert!(is_quorum(2, &[&[1, 2, 3]]));
        assert!(!is_quorum(4, &[&[1, 2, 3]]), "a learner has no vote");
        assert!(!is_quorum(2, &[&[2, 3, 4]]), "the leader is on its way out");
        assert!(!is_quorum(2, &[&[1, 2, 3, 4, 5]]));
        assert!(!is_quorum(2, &[&[1, 2, 3], &[1, 3, 4]]), "a quorum of both halves is needed");
        assert!(is_quorum(3, &[&[1, 2, 3], &[1, 3, 4]]));
    }

    #[tokio::test(start_paused = true)]
    async fn readers_that_arrive_while_a_round_is_in_flight_share_the_next_one() {
        let rounds = BatchWindow::at_round_trip(USUAL_ROUNDS_IN_FLIGHT, Duration::ZERO);
        let (queue, mut waiting) = mpsc::channel(8);
        let mut linger = BatchLinger::default();
        let mut next =
            async || next_round(&rounds, &mut waiting, &mut linger).await.expect("somebody waits");
        let put =
            |numbers: &[u64]| numbers.iter().for_each(|number| queue.try_send(*number).unwrap());
        let began = world::Instant::now();
        put(&[1, 2]);
        let (first, round) = next().await;
        assert_eq!((round, began.elapsed()), (vec![1, 2], Duration::ZERO));
        // The first round is slow: the next one waits for it no longer than `STAGGER`.
        put(&[3, 4]);
        let (second, round) = next().await;
        assert_eq!((round, began.elapsed()), (vec![3, 4], STAGGER));
        drop((first, second));
        put(&[5]);
        let (_third, round) = next().await;
        assert_eq!((round, began.elapsed()), (vec![5], STAGGER));
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_rounds_in_flight_is_limited() {
        let rounds = BatchWindow::at_round_trip(USUAL_ROUNDS_IN_FLIGHT, Duration::ZERO);
        let (queue, mut waiting) = mpsc::channel(64);
        let mut linger = BatchLinger::default();
        let mut permits = Vec::new();
        for number in 0..USUAL_ROUNDS_IN_FLIGHT {
            queue.try_send(number).unwrap();
            permits.push(
                next_round(&rounds, &mut waiting, &mut linger).await.expect("somebody waits").0,
            );
        }
        queue.try_send(USUAL_ROUNDS_IN_FLIGHT).unwrap();
        let another =
            world::timeout(Duration::from_secs(1), next_round(&rounds, &mut waiting, &mut linger));
        assert!(another.await.is_err(), "every place is taken");
    }
}
