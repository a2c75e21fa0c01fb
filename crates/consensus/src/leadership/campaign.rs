//! Decides when to request an election, and when to hand leadership over.
//!
//! One task checks this node and the leader at least every 50 ms. A follower requests a pre-vote
//! once the leader lease has expired and the failure detector suspects the leader, and repeats that
//! while it stays so. Nodes with a shorter log or a larger id wait a little longer, so that votes
//! are rarely split. The detector can veto an election, but not for longer than [`VETO_MAX`].
//! openraft's own election timer is off: it knows nothing of disks.
//!
//! A leader that cannot write hands over: its disk is stalled or failed, its store is damaged, its
//! event loop lags, or no quorum responds to it in time. So does one whose disk is nearly full, to a
//! voter with space; one that does not hear a voter, to one that does; and one that has purged the
//! entries which a voter needs to settle a dispute about hashes. One whose links pass heartbeats, but
//! not the log or its followers' calls, gives way to voters that can do without it.
//!
//! This decides only *when to ask*: openraft refuses a campaign within the lease, and the voters
//! decide. When the task ends, for whatever reason, openraft's timer is switched on.

use std::{
    cmp::Reverse,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_failure_detector::Level;
use mainstay_peer::message::{Election, ElectionCause, ElectionPhases, HandOverError};
use mainstay_world::{self as world, ALIGNMENT, Instant, aligned, planted};
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

use crate::{
    apply::RaftHandle,
    leader::KnownLeader,
    leadership::{
        election_history::ElectionHistory, election_timing::CampaignPhaseTimes,
        failure_detection::PeerMonitor, local_health::LocalHealth, log_health::LogHealth,
        transfer::LeaderTransfer,
    },
    node_handle::NodeHandle,
    status::Role,
};

/// The longest time between two checks, unless the node is at rest.
const TICK: Duration = Duration::from_millis(25);

/// The pause between two campaigns of the first in rank.
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(25);

/// The additional ranks of a slow voter while another could win, which may suspect the leader later.
const SLOW_RANKS: u32 = 4;

/// The longest pause between two campaigns; reached when many in a row have failed.
const CAMPAIGN_PAUSE_MAX: Duration = Duration::from_millis(400);

/// The detector may veto an election for this long after the last append, or for a lease and
/// an election if that is longer. For the same time an unhealthy node leaves campaigning to others.
const VETO_MAX: Duration = Duration::from_secs(2);

/// A leader that took over from one with a fault does not hand over for at least this long, so that
/// leadership does not circulate when all nodes are with a fault.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(10);

/// The pause between two attempts of a leader with a fault to hand over.
const HAND_OVER_RETRY: Duration = Duration::from_secs(1);

/// How soon a leader that found no successor checks again.
const CANDIDATE_RETRY: Duration = Duration::from_millis(100);

/// After this time an election is written to the history, even if some facts are missing.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct CampaignTask {
    pub(crate) node: NodeHandle,
    pub(crate) local_health: LocalHealth,
    pub(crate) log_health: LogHealth,
    pub(crate) detector: PeerMonitor,
    pub(crate) elections: ElectionHistory,
    pub(crate) transfer: LeaderTransfer,
    pub(crate) campaigns: Arc<AtomicU64>,
    /// Whether this node is about to end.
    pub(crate) leaving: watch::Receiver<bool>,
}

/// The task and its state.
struct CampaignLoop {
    task: CampaignTask,
    /// Whether openraft's own timer is on; `None` before it was first set.
    timer: Option<bool>,
    /// The latest known leader, role and term, and since when.
    seen: KnownLeader,
    seen_at: Instant,
    /// The last node that was seen leading; it outlasts the terms of candidates that did not win.
    last_leader: Option<u64>,
    /// The last term that had a leader, or the first that this node has seen.
    last_led_term: u64,
    /// Since when there is reason to campaign.
    due_since: Option<Instant>,
    /// What this node adds to a candidacy, so that two with the same rank split no second vote.
    jitter_per_mille: u32,
    next_pre_vote: Instant,
    requested: u32,
    campaign: Option<Campaign>,
    hand_over_after: Instant,
    unsettled_since: Option<Instant>,
}

/// This node's campaign, from its first pre-vote until a leader's term has begun.
#[derive(Debug, Clone, Copy)]
struct Campaign {
    cause: ElectionCause,
    previous: Option<u64>,
    times: CampaignPhaseTimes,
}

/// Switches openraft's timer on when the task ends.
struct EnableElectionTimerOnDrop(RaftHandle);

impl Drop for EnableElectionTimerOnDrop {
    fn drop(&mut self) {
        self.0.runtime_config().elect(true);
        self.0.runtime_config().tick(true);
    }
}

impl CampaignTask {
    /// Runs the periodic checks until the node stops.
    pub(crate) async fn run(self) {
        let _timer_guard = EnableElectionTimerOnDrop(self.node.raft.clone());
        let now = Instant::now();
        let seen = *self.node.leadership.borrow();
        let campaigns = CampaignLoop {
            task: self,
            timer: None,
            seen,
            seen_at: now,
            last_leader: seen.leader,
            last_led_term: seen.term,
            due_since: None,
            jitter_per_mille: 0,
            next_pre_vote: now,
            requested: 0,
            campaign: None,
            hand_over_after: now,
            unsettled_since: None,
        };
        campaigns.run().await;
    }
}

impl CampaignLoop {
    async fn run(mut self) {
        let mut leadership = self.task.node.leadership.clone();
        let mut applied = self.task.node.store.applied_index();
        let mut failure = self.task.node.storage.failure();
        let mut planned = Instant::now();
        self.follow(*leadership.borrow_and_update());
        loop {
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                changed = failure.changed() => if changed.is_err() { return },
                changed = applied.changed(), if self.is_taking_over() => {
                    if changed.is_err() { return }
                }
                () = world::sleep_until(planned) => {
                    self.task.local_health.timer_fired(planned.elapsed());
                }
            }
            let failed = failure.borrow_and_update().is_some();
            self.follow(*leadership.borrow_and_update());
            let check_in = self.task.detector.check(self.task.local_health.own_health());
            let now = Instant::now();
            let mut wait = check_in.min(self.tick(now));
            if self.seen.leads {
                // `heartbeats` triggers those of openraft for as long as the storage works.
                self.set_timer(failed);
                self.lead(now, failed);
            } else if !failed {
                wait = wait.min(self.decide(now).await);
            }
            self.flush(now);
            planned = now + wait.max(Duration::from_millis(1));
        }
    }

    /// The longest time until the next check. A node at rest checks when it wakes for its
    /// heartbeats anyway; the deadlines of the detector and of the lease are met regardless.
    fn tick(&self, now: Instant) -> Duration {
        let is_at_rest = self.seen.leader.is_some()
            && self.due_since.is_none()
            && self.task.local_health.is_at_rest();
        if is_at_rest { aligned(now + ALIGNMENT / 2, ALIGNMENT).since(now) } else { TICK }
    }

    /// Whether this node has been elected, but the first entry of its term is not applied yet.
    fn is_taking_over(&self) -> bool {
        self.campaign.is_some_and(|campaign| campaign.times.won_term().is_some())
    }

    /// Follows changes of leadership, and reports elections that have ended.
    fn follow(&mut self, next: KnownLeader) {
        let now = Instant::now();
        let before = self.seen;
        let is_elected = next.leads && (!before.leads || next.term != before.term);
        if self.campaign.is_none() && (is_elected || next.role == Role::Candidate) {
            // openraft has begun it by itself, by its timer or after a transfer.
            self.campaign = Some(self.new_campaign(None, now));
        }
        if (next.term, next.leader, next.role) != (before.term, before.leader, before.role) {
            self.seen_at = now;
            self.seen = next;
            self.last_leader = next.leader.or(self.last_leader);
            if next.leader.is_some() || before.term == 0 {
                self.last_led_term = next.term;
            }
            self.due_since = None;
            self.jitter_per_mille = u32::try_from(world::random_u64() % 500).unwrap_or(0);
        }
        if let Some(campaign) = self.campaign.as_mut().filter(|_| next.role == Role::Candidate) {
            campaign.times.candidate(next.term, now);
        }
        if let Some(campaign) = self.campaign.filter(|_| is_elected) {
            self.elected(campaign, next, now);
        } else if let Some(leader) = next.leader
            && !next.leads
            && (Some(leader), next.term) != (before.leader, before.term)
        {
            self.heard_of(leader, before, next);
        }
        self.begun();
    }

    /// This node has been elected.
    fn elected(&mut self, mut campaign: Campaign, next: KnownLeader, now: Instant) {
        if let Some(cause) = self.task.elections.announced_cause(next.term) {
            campaign.cause = cause;
            if cause.is_leader_fault() {
                self.hand_over_after = now + HAND_OVER_INTERVAL;
            }
        }
        campaign.times.elected(next.term, now);
        self.task.elections.won(self.election(&campaign, next.term, None));
        self.unsettled_since = Some(now);
        self.requested = 0;
        self.campaign = Some(campaign);
    }

    /// The term of this leader has begun once its first entry is applied.
    fn begun(&mut self) {
        let Some(campaign) = self.campaign else { return };
        let Some(term) = campaign.times.won_term() else { return };
        if !self.seen.leads || self.seen.term != term {
            self.campaign = None;
            return;
        }
        if self.task.node.store.applied_term() != term {
            return;
        }
        self.campaign = None;
        let election = self.election(&campaign, term, Some(Instant::now()));
        let phases = &election.phases;
        info!(
            term,
            cause = %election.cause,
            silence_ms = phases.silence_ms,
            pre_vote_ms = phases.pre_vote_ms,
            vote_ms = phases.vote_ms,
            ready_ms = phases.ready_ms,
            "this node leads now"
        );
        self.task.elections.won(election);
    }

    /// Another node leads.
    fn heard_of(&mut self, leader: u64, before: KnownLeader, next: KnownLeader) {
        self.campaign = None;
        self.requested = 0;
        // Reset for each election: the new winner has not reported it yet.
        self.unsettled_since = Some(Instant::now());
        let previous = before.leader.filter(|previous| *previous != leader);
        self.task.elections.seen(Election {
            wall_ms: world::wall_clock_ms(),
            term: next.term,
            leader,
            previous,
            cause: ElectionCause::Untold,
            phases: ElectionPhases::default(),
        });
    }

    fn election(&self, campaign: &Campaign, term: u64, ready: Option<Instant>) -> Election {
        Election {
            wall_ms: world::wall_clock_ms(),
            term,
            leader: self.task.node.peers.node_id,
            previous: campaign.previous,
            cause: campaign.cause,
            phases: campaign.times.phases(ready),
        }
    }

    fn flush(&mut self, now: Instant) {
        if self.unsettled_since.is_some_and(|since| now.since(since) >= SETTLED_AFTER) {
            self.unsettled_since = None;
            self.task.elections.flush();
        }
    }

    /// Campaigns if there is reason to; returns the time until the next check.
    async fn decide(&mut self, now: Instant) -> Duration {
        if self.task.node.store.damage().is_forked() {
            self.set_timer(false);
            return ALIGNMENT;
        }
        let seen = self.seen;
        let voters: Vec<u64> = self.task.node.peers.membership.borrow().voter_ids().collect();
        if !voters.contains(&self.task.node.peers.node_id) || seen.alone {
            self.set_timer(true);
            return ALIGNMENT;
        }
        self.set_timer(false);
        if *self.task.leaving.borrow() {
            return TICK;
        }
        let heard =
            self.task.detector.last_append().map_or(self.seen_at, |at| at.max(self.seen_at));
        let silence = now.since(heard);
        let timeouts = self.task.node.peers.timeouts();
        let is_over = silence >= VETO_MAX.max(timeouts.leader_progress());
        let is_vetoed = self.is_vetoed() && !is_over;
        let is_sound = self.task.node.store.damage().of_store().is_none();
        let is_healthy = self.task.local_health.is_healthy() && is_sound || is_over;
        let timeout = if seen.role == Role::Candidate || seen.leader.is_none() {
            let failed = seen.term.saturating_sub(self.last_led_term).saturating_sub(1);
            timeouts.candidacy(failed) * (1_000 + self.jitter_per_mille) / 1_000
        } else {
            timeouts.lease()
        };
        let trigger = self.task.node.raft.trigger();
        planted!(
            self.task.node.buggify,
            CampaignInHaste,
            if silence > TICK {
                drop(trigger.elect(false).await);
            }
        );
        if is_vetoed || !is_healthy || silence < timeout {
            self.due_since = None;
            return timeout.saturating_sub(silence).max(Duration::from_millis(1));
        }
        let due_since = *self.due_since.get_or_insert(now);
        let rank = self.rank(&voters);
        let pre_vote_at = (due_since + timeouts.rank_delay() * rank).max(self.next_pre_vote);
        if now < pre_vote_at {
            return pre_vote_at.since(now);
        }
        if self.has_seen_latest_term().await {
            self.request_pre_vote(now, silence, rank).await;
        }
        TICK
    }

    /// False while a vote is being saved, because `seen` shows it only afterwards. A pre-vote would
    /// then be for the next term, and could depose the candidate that this node has just voted for.
    async fn has_seen_latest_term(&self) -> bool {
        // `with_raft_state` would log an error for every request that is given up.
        let (sender, term) = oneshot::channel();
        let request = self.task.node.raft.external_request(|state| {
            let _given_up = sender.send(state.vote_ref().leader_id.term);
        });
        let term = async { request.await.ok().and(term.await.ok()) };
        matches!(world::timeout(TICK, term).await, Ok(Some(term)) if term <= self.seen.term)
    }

    async fn request_pre_vote(&mut self, now: Instant, silence: Duration, rank: u32) {
        let new = self.new_campaign(Some(silence), now);
        let campaign = self.campaign.get_or_insert_with(|| {
            info!(term = self.seen.term, cause = %new.cause, silence_ms = silence.as_millis(), rank,
                "asking for an election");
            new
        });
        campaign.times.requested(now);
        self.requested = self.requested.saturating_add(1);
        self.task.campaigns.fetch_add(1, Ordering::Relaxed);
        // A response to an earlier request counts for this one, so the pause need not outlast it.
        let pause = CAMPAIGN_PAUSE * (1 + 2 * rank) * (1 + self.requested / 8);
        self.next_pre_vote = now + pause.min(CAMPAIGN_PAUSE_MAX);
        // If openraft has stopped, that is reported elsewhere.
        let _ = self.task.node.raft.trigger().elect(true).await;
    }

    fn new_campaign(&self, silence: Option<Duration>, now: Instant) -> Campaign {
        let times = CampaignPhaseTimes::new(silence, now);
        Campaign { cause: self.cause(), previous: self.previous_leader(), times }
    }

    /// The leader, if one is known and it is not this node.
    fn other_leader(&self) -> Option<u64> {
        self.seen.leader.filter(|leader| *leader != self.task.node.peers.node_id)
    }

    /// The leader that a campaign would replace, also after a split vote; never this node.
    fn previous_leader(&self) -> Option<u64> {
        self.last_leader.filter(|leader| *leader != self.task.node.peers.node_id)
    }

    /// The cause of a campaign that begins now.
    fn cause(&self) -> ElectionCause {
        let Some(leader) = self.previous_leader() else { return ElectionCause::NoLeader };
        let reading = self.task.detector.reading(leader);
        match reading.and_then(|reading| Some((reading.phi?, reading.suspect_threshold))) {
            Some((phi, threshold)) if phi >= threshold => ElectionCause::Silence { phi, threshold },
            _ if self.seen.leader.is_none() || self.denies(leader) => ElectionCause::NoLeader,
            _ => ElectionCause::LeaseExpired,
        }
    }

    /// Whether the detector considers the leader alive and leading, or the awaited candidate alive.
    fn is_vetoed(&self) -> bool {
        let leader = self.other_leader().filter(|leader| !self.denies(*leader));
        let level =
            leader.or_else(|| self.awaited_candidate()).and_then(|id| self.task.detector.level(id));
        level.is_some_and(|level| level < Level::Suspect)
    }

    /// The other node that has this one's vote in a term without a leader, unless its log is shorter.
    /// Only that node knows how far away its quorum is, so it repeats the campaign itself.
    fn awaited_candidate(&self) -> Option<u64> {
        let vote = self.task.node.storage.vote()?;
        let is_open = !vote.committed && vote.term == self.seen.term && self.seen.leader.is_none();
        let candidate = self.task.detector.peer_health(vote.node_id)?;
        (is_open && candidate.last >= self.own_last()).then_some(vote.node_id)
    }

    /// The term and the index of the last entry in this node's log.
    fn own_last(&self) -> (u64, u64) {
        self.task.node.storage.last().map_or((0, 0), |last| (last.term, last.index))
    }

    /// Whether the presumed leader reports that it does not lead.
    fn denies(&self, leader: u64) -> bool {
        let peer_health = self.task.detector.peer_health(leader);
        peer_health.is_some_and(|peer_health| {
            peer_health.at > self.seen_at
                && !peer_health.leads
                && peer_health.term >= self.seen.term
        })
    }

    /// How many voters should campaign before this one: living ones with a longer log, then those
    /// that can follow the stored rules, those with space on their disks, those that are not slow,
    /// and those with a smaller id (after ESCAPE, Zhang and Jacobsen 2022).
    fn rank(&self, voters: &[u64]) -> u32 {
        let (id, reports) = (self.task.node.peers.node_id, self.task.detector.placement_reports());
        let is_slow = reports.is_slow(id);
        let has_space = !self.task.local_health.is_disk_nearly_full();
        let own = (
            self.own_last(),
            self.task.transfer.can_follow_rules(id),
            has_space,
            !is_slow,
            Reverse(id),
        );
        let before =
            self.task.detector.all_peer_health().into_iter().filter(|(peer, peer_health)| {
                voters.contains(peer)
                    && Some(*peer) != self.seen.leader
                    && self.task.detector.level(*peer) == Some(Level::Alive)
                    && (
                        peer_health.last,
                        self.task.transfer.can_follow_rules(*peer),
                        !peer_health.faults.disk_pressure.is_nearly_full,
                        !reports.is_slow(*peer),
                        Reverse(*peer),
                    ) > own
            });
        let rank = u32::try_from(before.count()).unwrap_or(u32::MAX);
        if is_slow && rank > 0 { rank.saturating_add(SLOW_RANKS) } else { rank }
    }

    fn set_timer(&mut self, on: bool) {
        if self.timer != Some(on) {
            self.task.node.raft.runtime_config().elect(on);
            self.task.node.raft.runtime_config().tick(on);
            self.timer = Some(on);
        }
    }

    /// Whether a voter that could settle a dispute needs a snapshot, which no disputing node sends.
    /// Another leader may still have the entries that it lacks.
    fn prolongs_dispute(&self) -> bool {
        let (node, detector) = (&self.task.node, &self.task.detector);
        planted!(node.buggify, SnapshotFromDamagedLeader, return false);
        if !node.store.agreement().is_disputed() {
            return false;
        }
        let purged = node.storage.purged().map_or(0, |purged| purged.index);
        let voters: Vec<u64> = node.peers.membership.borrow().voter_ids().collect();
        voters.into_iter().any(|id| {
            detector.level(id) == Some(Level::Alive)
                && detector.peer_health(id).is_some_and(|health| health.last.1 < purged)
        })
    }

    /// Hands over if this leader cannot write.
    fn lead(&mut self, now: Instant, failed: bool) {
        let damaged =
            self.task.node.store.damage().of_store().map(|_damage| ElectionCause::Damaged);
        if damaged.is_some() {
            // It serves nothing, and no damaged voter takes over, so leadership cannot circulate.
            self.hand_over_after = self.hand_over_after.min(now + HAND_OVER_RETRY);
        }
        if now < self.hand_over_after {
            return;
        }
        let fault = damaged.or_else(|| self.task.local_health.fault(failed, self.seen.alone));
        let fault = fault.or_else(|| self.prolongs_dispute().then_some(ElectionCause::Damaged));
        let resignation = self.task.log_health.resignation(self.seen.term);
        if fault.is_none() && resignation.is_none() {
            return;
        }
        planted!(self.task.node.buggify, KeepTitle, return);
        let fault = fault.filter(|cause| self.task.transfer.has_candidate(*cause));
        let Some(cause) = resignation.as_ref().map(|resignation| resignation.cause).or(fault)
        else {
            self.hand_over_after = now + CANDIDATE_RETRY;
            return;
        };
        self.hand_over_after = now + HAND_OVER_RETRY;
        let transfer = self.task.transfer.clone();
        world::spawn_critical_job("hand-over", async move {
            let outcome = match resignation {
                Some(resignation) => transfer.resign(resignation).await,
                None => transfer.run(None, cause).await,
            };
            if let Err(error) = outcome
                && !matches!(error, HandOverError::NoLeader | HandOverError::AlreadyLeads { .. })
            {
                warn!(%error, %cause, "this leader is in trouble and could not hand over");
            }
        });
    }
}
