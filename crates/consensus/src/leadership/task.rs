//! Gathers the facts, asks [`mainstay_leadership::next`] for the next step, and performs it.
//!
//! openraft's own election timer is off, because it knows nothing of disks. When this task ends, for
//! whatever reason, that timer is switched on.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_leadership::{ElectionCause, Facts, Memory, Role, Step, Transfer};
use mainstay_world::{self as world, ALIGNMENT, Instant, NodeEvent, aligned, planted};
use openraft::raft::TransferLeaderRequest;
use tokio::sync::oneshot;

use crate::{
    apply::RaftHandle,
    leadership::{
        election_recorder::ElectionRecorder, facts::FactSource, transfer::LeaderTransfer,
    },
    raft::type_config::Vote,
    status::known_leader::KnownLeader,
    task_context::NodeContext,
};

/// The longest time between two decisions, unless the node is at rest.
const TICK: Duration = Duration::from_millis(25);

pub(crate) struct LeadershipTask {
    pub(crate) node: NodeContext,
    pub(crate) source: FactSource,
    pub(crate) recorder: ElectionRecorder,
    pub(crate) transfer: Arc<LeaderTransfer>,
    /// Counts the requests for a pre-vote.
    pub(crate) campaigns: Arc<AtomicU64>,
}

/// openraft's election timer, which is switched on when this is dropped.
struct ElectionTimer {
    raft: RaftHandle,
    is_on: Option<bool>,
}

impl ElectionTimer {
    /// Switches openraft's own election timer on or off, unless it is in that state already.
    fn set(&mut self, is_on: bool) {
        if self.is_on.replace(is_on) != Some(is_on) {
            self.raft.runtime_config().elect(is_on);
            self.raft.runtime_config().tick(is_on);
        }
    }
}

impl Drop for ElectionTimer {
    fn drop(&mut self) {
        self.set(true);
    }
}

impl LeadershipTask {
    /// Drives elections and leadership transfers until the node stops. Each round gathers the facts
    /// about this node and the other voters, asks the pure function `mainstay_leadership::next` for
    /// the next step, and performs it. A follower may end the lease of a crashed leader, which
    /// frees it to vote, or request a pre-vote. A leader may start a leadership transfer. Otherwise
    /// the task waits until the facts may have changed.
    pub(crate) async fn run(mut self) {
        let mut timer = ElectionTimer { raft: self.node.raft.clone(), is_on: None };
        let mut leadership = self.node.leadership.clone();
        let mut applied = self.node.store.applied_index();
        let mut failure = self.node.storage.failure();
        let mut peers = self.node.peers.links.peer_changes();
        let origin = self.source.origin;
        // The state that the decision function keeps between its calls.
        let mut memory = Memory::default();
        let mut transfer: Option<world::JoinHandle<()>> = None;
        loop {
            let seen = *leadership.borrow_and_update();
            // The recorder notes the cause and the timing of elections.
            self.recorder.follow(seen);
            let detector_due_in = self.source.detector.check(self.source.local_health.own_health());
            let is_transferring = transfer.as_ref().is_some_and(|job| !job.is_finished());
            let facts = self.source.facts(seen, self.recorder.elected_for(), is_transferring);
            timer.set(self.needs_election_timer(seen));
            planted!(self.node.buggify, CampaignInHaste, self.campaign_in_haste(&facts).await);
            let now = Instant::now();
            let until = match mainstay_leadership::next(&facts, &mut memory, now.since(origin)) {
                Step::Wait(until) => until,
                Step::EndLease => {
                    self.end_lease(seen).await;
                    continue;
                }
                Step::PreVote { silence } => {
                    self.request_pre_vote(seen, silence).await;
                    continue;
                }
                Step::Transfer(wanted) => {
                    transfer = self.start_transfer(wanted);
                    continue;
                }
            };
            let step_due_in = until - now.since(origin);
            let wait = step_due_in.min(detector_due_in).min(self.wait_max(seen, now));
            let planned = now + wait.max(Duration::from_millis(1));
            let changed = tokio::select! {
                biased;
                changed = leadership.changed() => changed,
                changed = failure.changed() => changed,
                changed = peers.changed() => changed,
                // After a won election, the recorder waits for the first applied entry of the term.
                changed = applied.changed(), if self.recorder.is_taking_over() => changed,
                () = world::sleep_until(planned) => {
                    // How late the timer fires is a measure of this node's overload.
                    self.source.local_health.timer_fired(planned.elapsed());
                    Ok(())
                }
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Whether openraft's own timer must run. It is normally off, because this task starts
    /// elections and the heartbeat task triggers Raft's heartbeats. There are two exceptions.
    ///
    /// A leader whose storage has failed needs the timer for Raft's heartbeats, because the
    /// heartbeat task has ended.
    ///
    /// A sole voter needs the timer to elect itself, unless its log has forked. A forked log has
    /// committed entries that a leader lacked, so its node must take no part in Raft.
    fn needs_election_timer(&self, seen: KnownLeader) -> bool {
        if seen.leads {
            return self.node.has_failed_storage();
        }
        !self.source.has_other_voters(seen) && !self.node.store.damage().is_forked()
    }

    /// The longest wait until the next decision. An idle node that knows a leader waits until it
    /// wakes up for its heartbeats anyway, which saves a timer.
    fn wait_max(&self, seen: KnownLeader, now: Instant) -> Duration {
        let is_at_rest = seen.leader.is_some() && self.source.local_health.is_at_rest();
        if is_at_rest { aligned(now + ALIGNMENT / 2, ALIGNMENT).since(now) } else { TICK }
    }

    /// Makes openraft end the lease of the leader in `seen`. During that lease a follower rejects
    /// other candidates, so ending it lets this node vote immediately. openraft ends the lease when
    /// it is told of a leadership transfer, so it is given a made-up transfer with that leader as
    /// both source and target.
    async fn end_lease(&self, seen: KnownLeader) {
        let Some(leader) = seen.leader else { return };
        let notice =
            TransferLeaderRequest::new(Vote::new_committed(seen.term, leader), leader, None);
        // If openraft has stopped, that is reported elsewhere.
        let _ = self.node.raft.handle_transfer_leader(notice).await;
        // `lease_ended` triggers a heartbeat, which should report a log that includes the leader's
        // last append. Asking for the term waits until openraft has processed its queue.
        self.openraft_term().await;
        self.source.detector.lease_ended(seen.term);
    }

    /// Makes openraft start a pre-vote. Does nothing if openraft is in a later term than `seen`, or
    /// does not tell its term in time. `silence` is for how long no leader was heard.
    async fn request_pre_vote(&mut self, seen: KnownLeader, silence: Duration) {
        // `seen` shows a new term only once this node's vote in it is on disk, so openraft may be
        // ahead. A pre-vote could then depose the candidate that this node has just voted for.
        if self.openraft_term().await.is_none_or(|term| term > seen.term) {
            return;
        }
        self.recorder.on_pre_vote(silence);
        self.campaigns.fetch_add(1, Ordering::Relaxed);
        let with_pre_vote = true;
        let _ = self.node.raft.trigger().elect(with_pre_vote).await;
    }

    /// openraft's term after it has processed its queue. `None` if that takes longer than [`TICK`],
    /// or openraft has stopped.
    async fn openraft_term(&self) -> Option<u64> {
        // openraft's `with_raft_state` is not used, because it would log an error at each timeout.
        let (sender, receiver) = oneshot::channel();
        let request = self.node.raft.external_request(|state| {
            let _given_up = sender.send(state.vote_ref().leader_id.term);
        });
        let term = async { request.await.ok().and(receiver.await.ok()) };
        world::timeout(TICK, term).await.ok().flatten()
    }

    /// Spawns the task that performs a leadership transfer, and returns its handle.
    fn start_transfer(&self, wanted: Transfer) -> Option<world::JoinHandle<()>> {
        planted!(self.node.buggify, KeepTitle, return None);
        if wanted.cause == ElectionCause::PreferredZone {
            self.node.buggify.note(|| NodeEvent::LeadershipReturns { to: wanted.to[0] });
        }
        Some(world::spawn_critical_job("hand-over", Arc::clone(&self.transfer).perform(wanted)))
    }

    /// A planted bug: campaigns without a pre-vote as soon as an append is a little late.
    async fn campaign_in_haste(&self, facts: &Facts) {
        if let Role::Follower(following) = facts.role
            && following.last_append.is_some_and(|at| self.source.origin.elapsed() > at + TICK)
            && facts.leader.is_some()
        {
            drop(self.node.raft.trigger().elect(false).await);
        }
    }
}
