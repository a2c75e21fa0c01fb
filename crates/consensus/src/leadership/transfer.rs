//! Transfers leadership to another voter.
//!
//! In openraft the trigger cannot be undone: after it the leader neither appends nor sends
//! heartbeats in its term. So everything is checked before: the target is a voter, it responds, its
//! disk works, and it has the whole log. For the last check proposals are held for as long as a
//! few writes take. When a check fails they are released and the leader continues as if nothing had
//! happened. After the trigger a new leader follows soon: the target, or, if it died, the winner of
//! an ordinary election. None of this needs the leader's own disk.
//!
//! A leader that resigns because its links cannot carry the log does not need a target with the whole
//! log. The entries that only it has are not committed, and are lost as they would be in a crash.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_leadership::{BEHIND_MAX, Defect, Transfer, objection, successors};
use mainstay_peer::{
    message::{CompletedLeaderTransfer, ElectionCause, HandOverError, PeerRequest, PeerResponse},
    timeouts::Timeouts,
};
use mainstay_world::{self as world, Instant, planted};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::Mutex as AsyncMutex;
use tracing::{info, warn};

use crate::{
    leadership::facts::FactSource,
    network::{SharedTransferNotice, TransferNotice},
    propose::batcher::ProposalQueue,
    status::known_leader::KnownLeader,
    task_context::NodeContext,
};

/// Transfers leadership; shared by all tasks that may need to.
pub(crate) struct LeaderTransfer {
    node: NodeContext,
    source: FactSource,
    proposals: ProposalQueue,
    notice: SharedTransferNotice,
    lock: AsyncMutex<()>,
    refused: AtomicU64,
}

impl LeaderTransfer {
    pub(crate) fn new(
        source: FactSource,
        proposals: ProposalQueue,
        notice: SharedTransferNotice,
    ) -> Arc<Self> {
        let node = source.node.clone();
        let lock = AsyncMutex::default();
        Arc::new(Self { node, source, proposals, notice, lock, refused: AtomicU64::new(0) })
    }

    /// Transfers leadership from this node to the voter `to`, or to the most suitable one. Waits
    /// for the new leader for as long as a transfer usually takes on these links.
    pub(crate) async fn run(
        &self,
        to: Option<u64>,
        cause: ElectionCause,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        self.run_until(to, cause, Instant::now() + self.time_limit(to, Timeouts::hand_over)).await
    }

    /// Transfers leadership from this node to the voter `to`, or to the most suitable one. Waits
    /// for the new leader until `deadline`.
    pub(crate) async fn run_until(
        &self,
        to: Option<u64>,
        cause: ElectionCause,
        deadline: Instant,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        let target = self.choose(to, self.node.peers.node_id, cause);
        self.log(cause, self.hand_over(target, cause, false, deadline).await)
    }

    /// Performs a leadership transfer that this leader has decided on by itself. The target is the
    /// first voter in `transfer.to` that responds. If the transfer is no longer needed by then, it
    /// is abandoned.
    pub(crate) async fn perform(self: Arc<Self>, transfer: Transfer) {
        let Transfer { cause, is_resignation, ref to } = transfer;
        let target = self.first_responsive(to).await;
        // A placeholder will do. Why a leader was elected only affects how soon it decides on a
        // transfer, and that decision has been made.
        let elected_for = ElectionCause::Untold;
        let is_transferring = true;
        let facts = self.source.facts(self.seen(), elected_for, is_transferring);
        if target.as_ref().is_ok_and(|id| !transfer.is_still_wanted(*id, &facts)) {
            return info!(%cause, "the leadership transfer is no longer needed");
        }
        let deadline = Instant::now() + self.time_limit(target.clone().ok(), Timeouts::hand_over);
        // A leader resigns when its links cannot carry the log, so it does not insist that the
        // target catches up first.
        let may_lag = is_resignation;
        let outcome = self.hand_over(async { target }, cause, may_lag, deadline).await;
        // Warns if a faulty leader may still be in charge. `NoLeader` means that it no longer
        // leads.
        if let Err(error) = self.log(cause, outcome)
            && cause.is_leader_fault()
            && error != HandOverError::NoLeader
        {
            warn!(%error, %cause, "this leader is in trouble and could not hand over");
        }
    }

    /// The number of leadership transfers that this node has refused.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Selects the voter that would take over from `leader`: `to`, or else the most suitable one.
    /// Fails if that node is no voter, is unhealthy, lags, or does not respond to a ping. A
    /// follower can call this too, but only the leader knows how far the voters lag.
    pub(crate) async fn choose(
        &self,
        to: Option<u64>,
        leader: u64,
        cause: ElectionCause,
    ) -> Result<u64, HandOverError> {
        let mut voters = self.source.voters_except(leader, self.seen());
        let Some(id) = to else {
            // For an operator's request, skips voters whose startup options do not fit the archive
            // in use. Such a voter would only transfer leadership again.
            voters.retain(|voter| {
                cause != ElectionCause::Operator || voter.defects[Defect::Options] == 0
            });
            let ids: Vec<u64> = successors(&voters).iter().map(|voter| voter.id).collect();
            return self.first_responsive(&ids).await;
        };
        let is_member = self.node.peers.membership.borrow().record(id).is_some();
        let voter = match voters.iter().find(|voter| voter.id == id) {
            Some(voter) => voter,
            None if id == leader => return Err(HandOverError::AlreadyLeads { id }),
            None if is_member => return Err(HandOverError::NotAVoter { id }),
            None => return Err(HandOverError::UnknownMember { id }),
        };
        if let Some(why) = objection(voter, &self.source.voter(leader, self.seen())) {
            return Err(HandOverError::NotHealthy { id, why: why.to_owned() });
        }
        if voter.behind > BEHIND_MAX {
            return Err(HandOverError::Lagging { id, behind: voter.behind });
        }
        self.ping(id).await.map(|()| id)
    }

    /// Transfers leadership to the voter that `target` resolves to. It pauses proposals, waits
    /// until the target has the whole log, triggers the transfer in openraft, and waits until
    /// `deadline` for a new leader. With `may_lag`, the transfer is triggered even if the target
    /// has not caught up in time.
    async fn hand_over(
        &self,
        target: impl Future<Output = Result<u64, HandOverError>>,
        cause: ElectionCause,
        may_lag: bool,
        deadline: Instant,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        let _guard = self.lock.try_lock().map_err(|_taken| HandOverError::Busy)?;
        let start = Instant::now();
        let before = self.seen();
        if !before.leads {
            return Err(HandOverError::NoLeader);
        }
        let wanted = target.await?;
        assert_ne!(wanted, self.node.peers.node_id, "a leader is not its own successor");
        let lagging = || HandOverError::Lagging { id: wanted, behind: self.node.behind(wanted) };
        // Waits for the proposals in flight, and keeps new ones queued until `pause` is dropped.
        // Without a quorum, those in flight never end, and the wait times out.
        let catch_up_limit = self.time_limit(Some(wanted), Timeouts::catch_up);
        let catch_up_deadline = Instant::now() + catch_up_limit;
        let pause = world::timeout(catch_up_limit, self.proposals.hold()).await;
        if pause.is_err() && !may_lag && !self.may_leave_proposals_in_flight(wanted) {
            return Err(lagging());
        }
        let time_left = catch_up_deadline.since(Instant::now());
        let has_caught_up = match world::timeout(time_left, self.caught_up(wanted)).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => return Err(error),
            Err(_elapsed) => false,
        };
        if !has_caught_up && !may_lag {
            return Err(lagging());
        }
        // The network layer reads this when it sends the transfer request. A target that has not
        // caught up campaigns with the log that it has, and wins only if that has every committed
        // entry.
        *self.notice.lock() = TransferNotice { cause, has_caught_up };
        if self.node.raft.trigger().transfer_leader(wanted).await.is_err() {
            return Err(HandOverError::ShuttingDown);
        }
        let mut leadership = self.node.leadership.clone();
        let next = leadership.wait_for(|now| now.term > before.term && now.leader.is_some());
        let next = world::timeout(deadline.since(Instant::now()), next).await;
        drop(pause);
        let Ok(Ok(next)) = next else { return Err(HandOverError::OutcomeUnknown) };
        Ok(CompletedLeaderTransfer {
            from: self.node.peers.node_id,
            wanted,
            leader: next.leader.unwrap_or(wanted),
            term: next.term,
            took: start.elapsed(),
        })
    }

    /// Logs the outcome of a transfer, counts it if it was refused, and returns it.
    fn log(
        &self,
        cause: ElectionCause,
        outcome: Result<CompletedLeaderTransfer, HandOverError>,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        match &outcome {
            Ok(done) => {
                info!(%cause, leader = done.leader, term = done.term,
                    took_ms = done.took.as_millis(), "leadership was handed over");
            }
            Err(HandOverError::OutcomeUnknown) => {
                warn!(%cause, "leadership was given away and no new leader was seen in time");
            }
            Err(refusal) => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                info!(%cause, %refusal, "leadership was not handed over");
            }
        }
        outcome
    }

    /// Whether leadership may go to the voter `id` although proposals are still in flight. That is
    /// so if they are all committed, and wait only for this node to apply them, which a stalled
    /// disk can prevent. It is also so if only that voter can commit them.
    fn may_leave_proposals_in_flight(&self, id: u64) -> bool {
        let are_committed = self.node.committed_index() >= self.node.last_entry().index;
        are_committed || self.has_no_quorum_but_target_hears_more(id)
    }

    /// Whether this leader hears no quorum, while the voter `id` is fit to lead and hears more
    /// voters. Without a quorum, openraft takes no new proposals.
    fn has_no_quorum_but_target_hears_more(&self, id: u64) -> bool {
        let peers = &self.node.peers;
        let target = self.source.voter(id, self.seen());
        let is_target_fit = !successors(&[target]).is_empty();
        !peers.hears_quorum()
            && is_target_fit
            && u64::from(target.defects[Defect::UnheardVoters]) < peers.unheard_voters()
    }

    /// The time limit for a `step` of a transfer: the longer of what the links to a quorum and the
    /// link to the `target` need.
    fn time_limit(&self, target: Option<u64>, step: fn(&Timeouts) -> Duration) -> Duration {
        let peers = &self.node.peers;
        let of_target = target.map_or(Duration::ZERO, |id| step(&peers.timeouts_with(id)));
        step(&peers.timeouts()).max(of_target)
    }

    /// Pings the `voters` one after the other, and returns the first that responds. A node that is
    /// shutting down does not respond.
    async fn first_responsive(&self, voters: &[u64]) -> Result<u64, HandOverError> {
        for id in voters {
            if self.ping(*id).await.is_ok() {
                return Ok(*id);
            }
        }
        Err(HandOverError::NoCandidate)
    }

    /// Checks that the voter `id` responds now. Its last heartbeat does not show that: it may be
    /// 200 ms old.
    async fn ping(&self, id: u64) -> Result<(), HandOverError> {
        planted!(self.node.buggify, TransferUnchecked, return Ok(()));
        if id == self.node.peers.node_id {
            return Ok(());
        }
        let silent = |why: String| HandOverError::NotHealthy { id, why };
        let link = self.node.peers.links.find(id);
        let link = link.ok_or_else(|| silent("there is no connection to it".to_owned()))?;
        match link.control.call(&PeerRequest::Ping).await {
            Ok(PeerResponse::Heartbeat(_pong)) => Ok(()),
            Ok(_other) => Err(silent("it does not answer".to_owned())),
            Err(error) => Err(silent(format!("it is not heard: {error}"))),
        }
    }

    /// Waits until the member `id` has acknowledged this leader's whole log.
    async fn caught_up(&self, id: u64) -> Result<(), HandOverError> {
        planted!(self.node.buggify, TransferUnchecked, return Ok(()));
        let mut metrics = self.node.raft.data_metrics();
        while self.node.behind(id) > 0 {
            metrics.changed().await.map_err(|_stopped| HandOverError::ShuttingDown)?;
        }
        Ok(())
    }

    /// This node's current view of leadership.
    fn seen(&self) -> KnownLeader {
        *self.node.leadership.borrow()
    }
}
