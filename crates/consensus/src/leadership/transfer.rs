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
        Arc, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_failure_detector::Level;
use mainstay_leadership::{BEHIND_MAX, Defect, Transfer, successors};
use mainstay_peer::{
    message::{CompletedLeaderTransfer, ElectionCause, HandOverError, PeerRequest, PeerResponse},
    timeouts::Timeouts,
};
use mainstay_world::{self as world, Instant, planted};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::Mutex as AsyncMutex;
use tracing::{info, warn};

use crate::{
    leadership::{facts::FactSource, failure_detection::PeerHealth},
    network::{SharedTransferNotice, TransferNotice},
    node_handle::NodeHandle,
    propose::batcher::ProposalQueue,
};

/// Why a voter is not fit to lead.
#[derive(Debug, thiserror::Error)]
enum Unfit {
    #[error("it is not heard")]
    NotHeard,
    #[error("it has not said how it is")]
    NoReport,
    #[error("its disk is slow, its oldest sync is {ms} ms old")]
    SlowDisk { ms: u128 },
}

/// Who is to take over.
enum Target {
    Named(u64),
    /// The first of these that responds.
    FirstOf {
        voters: Vec<u64>,
        may_lag: bool,
    },
}

/// Transfers leadership; shared by all tasks that may need to.
#[derive(Clone)]
pub(crate) struct LeaderTransfer(Arc<LeaderTransferState>);

/// The dependencies of a hand-over.
pub(crate) struct LeaderTransferContext {
    pub(crate) node: NodeHandle,
    pub(crate) source: FactSource,
    pub(crate) proposals: ProposalQueue,
    pub(crate) notice: SharedTransferNotice,
}

struct LeaderTransferState {
    context: LeaderTransferContext,
    lock: AsyncMutex<()>,
    refused: AtomicU64,
}

impl LeaderTransfer {
    pub(crate) fn new(context: LeaderTransferContext) -> Self {
        let (lock, refused) = (AsyncMutex::default(), AtomicU64::new(0));
        Self(Arc::new(LeaderTransferState { context, lock, refused }))
    }

    /// Hands over from this node to `to`, or to the most suitable voter.
    pub(crate) async fn run(
        &self,
        to: Option<u64>,
        cause: ElectionCause,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        self.run_until(to, cause, Instant::now() + self.time_limit(to, Timeouts::hand_over)).await
    }

    /// The same for a caller that waits until `deadline`.
    pub(crate) async fn run_until(
        &self,
        to: Option<u64>,
        cause: ElectionCause,
        deadline: Instant,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        let best = || Target::FirstOf { voters: self.candidates(cause), may_lag: false };
        self.run_and_log(to.map_or_else(best, Target::Named), cause, deadline).await
    }

    /// Performs a transfer that this leader has decided on.
    pub(crate) async fn perform(
        &self,
        Transfer { to, cause, is_resignation }: Transfer,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        let deadline = Instant::now() + self.time_limit(to.first().copied(), Timeouts::hand_over);
        self.run_and_log(Target::FirstOf { voters: to, may_lag: is_resignation }, cause, deadline)
            .await
    }

    async fn run_and_log(
        &self,
        target: Target,
        cause: ElectionCause,
        deadline: Instant,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        let outcome = self.try_run(target, cause, deadline).await;
        match &outcome {
            Ok(done) => {
                info!(%cause, leader = done.leader, term = done.term,
                    took_ms = done.took.as_millis(), "leadership was handed over");
            }
            Err(HandOverError::OutcomeUnknown) => {
                warn!(%cause, "leadership was given away and no new leader was seen in time");
            }
            Err(refusal) => {
                self.0.refused.fetch_add(1, Ordering::Relaxed);
                info!(%cause, %refusal, "leadership was not handed over");
            }
        }
        outcome
    }

    /// The number of refused hand-overs.
    pub(crate) fn refused(&self) -> u64 {
        self.0.refused.load(Ordering::Relaxed)
    }

    /// The voter that would take over now. Only the leader knows how far the others lag, so a
    /// follower checks the rest.
    pub(crate) async fn dry_run(&self, to: Option<u64>, leader: u64) -> Result<u64, HandOverError> {
        let peers = &self.0.context.node.peers;
        let voters: Vec<_> = peers.membership.borrow().voter_ids().collect();
        let check = |id| async move {
            self.check_stays(id)?;
            if id != peers.node_id {
                self.health(id)
                    .map_err(|why| HandOverError::NotHealthy { id, why: why.to_string() })?;
                self.ping(id).await?;
            }
            Ok(id)
        };
        match (to, leader == peers.node_id) {
            (Some(id), true) => check(self.check(id)?).await,
            (None, true) => self.first_responsive(self.candidates(ElectionCause::Operator)).await,
            (Some(id), false) if voters.contains(&id) => check(id).await,
            (Some(id), false) => Err(HandOverError::NotAVoter { id }),
            (None, false) => {
                for id in voters.into_iter().filter(|id| *id != leader) {
                    if check(id).await.is_ok() {
                        return Ok(id);
                    }
                }
                Err(HandOverError::NoCandidate)
            }
        }
    }

    async fn try_run(
        &self,
        target: Target,
        cause: ElectionCause,
        deadline: Instant,
    ) -> Result<CompletedLeaderTransfer, HandOverError> {
        let context = &self.0.context;
        let _guard = self.0.lock.try_lock().map_err(|_taken| HandOverError::Busy)?;
        let start = Instant::now();
        let before = *context.node.leadership.borrow();
        if !before.leads {
            return Err(HandOverError::NoLeader);
        }
        let may_lag = matches!(target, Target::FirstOf { may_lag: true, .. });
        let wanted = match target {
            Target::Named(id) => {
                let id = self.check(id)?;
                self.ping(id).await?;
                id
            }
            Target::FirstOf { voters, .. } => self.first_responsive(voters).await?,
        };
        // If the round trips have only become longer, the quorum has responded along with the target.
        let has_no_cause = !may_lag
            && matches!(cause, ElectionCause::NoQuorum { .. })
            && context.node.overdue_quorum().is_none();
        if has_no_cause {
            return Err(HandOverError::AlreadyLeads { id: context.node.peers.node_id });
        }
        let held_max = self.time_limit(Some(wanted), Timeouts::catch_up);
        // These causes may have passed meanwhile. If they have not, the next attempt follows soon.
        let may_pass = matches!(cause, ElectionCause::Stall { .. } | ElectionCause::Lag { .. });
        if may_pass && start.elapsed() > held_max {
            let why = format!("it took {} ms to respond", start.elapsed().as_millis());
            return Err(HandOverError::NotHealthy { id: wanted, why });
        }
        // From here on no proposal is in flight; dropping `held` releases them.
        let held_until = Instant::now() + held_max;
        let held = world::timeout(held_max, context.proposals.hold()).await;
        if held.is_err() && !may_lag && !self.has_no_quorum_but_target_hears_more(wanted) {
            return Err(HandOverError::Lagging {
                id: wanted,
                behind: self.0.context.node.behind(wanted),
            });
        }
        let has_caught_up = match self.caught_up(wanted, held_until).await {
            Ok(()) => true,
            Err(HandOverError::Lagging { .. }) if may_lag => false,
            Err(error) => return Err(error),
        };
        *context.notice.lock().unwrap_or_else(PoisonError::into_inner) =
            TransferNotice { cause, has_caught_up };
        if context.node.raft.trigger().transfer_leader(wanted).await.is_err() {
            return Err(HandOverError::ShuttingDown);
        }
        let mut leadership = context.node.leadership.clone();
        let left = deadline.since(Instant::now());
        let next = leadership.wait_for(|now| now.term > before.term && now.leader.is_some());
        let next = world::timeout(left, next).await;
        drop(held);
        match next {
            Ok(Ok(next)) => Ok(CompletedLeaderTransfer {
                from: context.node.peers.node_id,
                wanted,
                leader: next.leader.unwrap_or(wanted),
                term: next.term,
                took: start.elapsed(),
            }),
            Ok(Err(_)) | Err(_) => Err(HandOverError::OutcomeUnknown),
        }
    }

    /// Whether the writes under way can be committed only by the target. They need not be held then:
    /// without a quorum, openraft takes no new ones.
    fn has_no_quorum_but_target_hears_more(&self, id: u64) -> bool {
        let peers = &self.0.context.node.peers;
        !peers.hears_quorum()
            && self.health(id).is_ok_and(|target| target.faults.unheard < peers.unheard_voters())
    }

    /// The time for a step that needs both a quorum and the target.
    fn time_limit(&self, target: Option<u64>, step: fn(&Timeouts) -> Duration) -> Duration {
        let peers = &self.0.context.node.peers;
        let of_target = target.map_or(Duration::ZERO, |id| step(&peers.timeouts_with(id)));
        step(&peers.timeouts()).max(of_target)
    }

    /// Checks the target that an operator requested.
    fn check(&self, id: u64) -> Result<u64, HandOverError> {
        let context = &self.0.context;
        let membership = Arc::clone(&context.node.peers.membership.borrow());
        if id == context.node.peers.node_id {
            return Err(HandOverError::AlreadyLeads { id });
        }
        if membership.record(id).is_none() {
            return Err(HandOverError::UnknownMember { id });
        }
        if !membership.voter_ids().any(|voter| voter == id) {
            return Err(HandOverError::NotAVoter { id });
        }
        let peer_health = self
            .health(id)
            .map_err(|why| HandOverError::NotHealthy { id, why: why.to_string() })?;
        if peer_health.faults.disk_pressure.is_nearly_full
            && !context.source.disk_space.is_nearly_full()
        {
            let why = "its disk is nearly full".to_owned();
            return Err(HandOverError::NotHealthy { id, why });
        }
        self.check_stays(id)?;
        match self.0.context.node.behind(id) {
            behind if behind > BEHIND_MAX => Err(HandOverError::Lagging { id, behind }),
            _ => Ok(id),
        }
    }

    /// Refuses a target that would hand over again.
    fn check_stays(&self, id: u64) -> Result<(), HandOverError> {
        let source = &self.0.context.source;
        let why = if source.detector.placement_reports().slow_part(id).is_some() {
            "its disk or its links have become much slower than its peers'"
        } else if source.options.obstacle(id).is_some() {
            "its options do not suffice for the archive in use, see mainstay dr pair"
        } else {
            return Ok(());
        };
        Err(HandOverError::NotHealthy { id, why: why.to_owned() })
    }

    /// The first of the voters that responds now; one that is stopping does not.
    async fn first_responsive(&self, voters: Vec<u64>) -> Result<u64, HandOverError> {
        for id in voters {
            if self.ping(id).await.is_ok() {
                return Ok(id);
            }
        }
        Err(HandOverError::NoCandidate)
    }

    /// The successors of a leader that is told to give way, best first. An operator gets none that
    /// would hand over again.
    fn candidates(&self, cause: ElectionCause) -> Vec<u64> {
        let context = &self.0.context;
        let seen = *context.node.leadership.borrow();
        let mut others = context.source.others(seen);
        others.retain(|voter| {
            cause != ElectionCause::Operator || voter.defects[Defect::Options] == 0
        });
        successors(&others).iter().map(|voter| voter.id).collect()
    }

    /// The newest heartbeat of a healthy peer, or why it is not healthy.
    fn health(&self, id: u64) -> Result<PeerHealth, Unfit> {
        let context = &self.0.context;
        if context.source.detector.level(id) != Some(Level::Alive) {
            return Err(Unfit::NotHeard);
        }
        let peer_health = context.source.detector.peer_health(id).filter(PeerHealth::is_recent);
        let peer_health = peer_health.ok_or(Unfit::NoReport)?;
        let timeouts = || context.node.peers.timeouts_with(id);
        if context.source.is_stalled(peer_health.oldest_sync, timeouts) {
            let ms = peer_health.oldest_sync.as_millis();
            return Err(Unfit::SlowDisk { ms });
        }
        Ok(peer_health)
    }

    /// Checks that the target responds now: its last heartbeat may be 200 ms old.
    async fn ping(&self, id: u64) -> Result<(), HandOverError> {
        planted!(self.0.context.node.buggify, TransferUnchecked, return Ok(()));
        let silent = |why: String| HandOverError::NotHealthy { id, why };
        let link = self.0.context.node.peers.links.find(id);
        let link = link.ok_or_else(|| silent("there is no connection to it".to_owned()))?;
        match link.control.call(&PeerRequest::Ping).await {
            Ok(PeerResponse::Heartbeat(_pong)) => Ok(()),
            Ok(_other) => Err(silent("it does not answer".to_owned())),
            Err(error) => Err(silent(format!("it is not heard: {error}"))),
        }
    }

    /// Waits until the target has the whole log.
    async fn caught_up(&self, id: u64, until: Instant) -> Result<(), HandOverError> {
        planted!(self.0.context.node.buggify, TransferUnchecked, return Ok(()));
        let mut metrics = self.0.context.node.raft.data_metrics();
        let caught_up = async {
            while self.0.context.node.behind(id) > 0 {
                if metrics.changed().await.is_err() {
                    return Err(HandOverError::ShuttingDown);
                }
            }
            Ok(())
        };
        match world::timeout(until.since(Instant::now()), caught_up).await {
            Ok(outcome) => outcome,
            Err(_elapsed) => {
                Err(HandOverError::Lagging { id, behind: self.0.context.node.behind(id) })
            }
        }
    }
}
