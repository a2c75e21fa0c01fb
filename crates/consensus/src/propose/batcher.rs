//! Batches and stamps what the leader proposes; the only task that hands entries to openraft.
//!
//! All waiting proposals form one batch: stamped with the replicated clock, handed to openraft in
//! one call, and completed one by one as they are applied. While a batch is in flight the next one
//! gathers; it is sent when the first is done, or after [`GATHERING_MAX`]. Before that, requests
//! may add their proposals, see [`BatchLinger`]. So batches grow under load, and without load
//! nothing waits. Urgent proposals go first, but leave half of a batch to the others.
//!
//! While nobody writes, the task proposes a tick when something in the store is due, or when leases
//! exist and the store's clock has fallen behind.
//!
//! Two entries have to precede all writes, so the task proposes them itself: the settings of a new
//! cluster, and the entry that raises the format of old data.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::TryStreamExt;
use mainstay_kv::{ClockStamp, Envelope, Proposal, Settings, command::Command, outcome::Applied};
use mainstay_peer::message::ProposalFailure;
use mainstay_replica::{
    versions::Versions,
    write_gate::{WriteGate, passes_closed_gate},
};
use mainstay_world::{self as world, CrashPoint, Instant, planted};
use openraft::{async_runtime::WatchReceiver as _, errors::ClientWriteError, raft::WriteOption};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tracing::{debug, warn};

use crate::{
    apply::RaftHandle,
    batch_linger::BatchLinger,
    batch_window::BatchWindow,
    propose::{
        acknowledger::{OpenGate, OutcomeSender, PendingBatchAcks},
        cancellation::CancelToken,
        priority_lanes::{LINGERING_BYTES_MAX, PriorityLanes, ProposeOptions, QueueDelay},
        replicated_clock::ReplicatedClock,
    },
    raft::type_config::EncodedCommand,
    renewal_linger::RenewalLinger,
    retention::disk_space::{LowDiskWritePolicy, is_allowed_on_full_disk},
    task_context::NodeContext,
    write_trace::WriteStage,
};

/// Proposals that may wait in a lane.
const WAITING_MAX: usize = 16 * 1024;

/// Bytes of proposals that may wait or be in flight, in KiB.
const BYTES_KIB_MAX: PriorityLanes<usize> =
    PriorityLanes { urgent: 16 * 1024, ordinary: 64 * 1024 };

/// Entries of one batch.
const BATCH_ENTRIES_MAX: usize = 2048;

/// Bytes of one batch, after which no further proposal is added.
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Batches in flight on a fast network.
const USUAL_BATCHES_IN_FLIGHT: u32 = 2;

/// How long a batch waits for the one before it. With short round trips fewer and larger batches
/// cost less; with long ones nobody should wait for two of them.
const GATHERING_MAX: Duration = Duration::from_millis(10);

/// How often a leader reads the clock while nobody writes, and so the maximum delay of an expiry.
const CLOCK_INTERVAL: Duration = Duration::from_millis(50);

/// How far the store's clock may fall behind the leader's while leases exist and nobody writes. A
/// new leader continues from the store's clock, so an election can prolong a lease by this much.
const CLOCK_LAG_MAX: Duration = Duration::from_secs(1);

/// The receiver for the outcome of one proposal.
type OutcomeReceiver = oneshot::Receiver<Result<Applied, ProposalFailure>>;

/// A proposal that was queued.
pub(crate) struct QueuedProposal {
    /// Its outcome.
    pub(crate) outcome: OutcomeReceiver,
    /// Lets the caller revoke the proposal before it is sent.
    pub(crate) cancel_token: CancelToken,
}

/// A proposal in the queue.
struct PendingProposal {
    body: Bytes,
    reply: OutcomeSender,
    cancel_token: CancelToken,
    handling: ProposeOptions,
    queued: Instant,
    /// Counts the body against [`BYTES_KIB_MAX`] until the outcome is sent.
    queue_share: OwnedSemaphorePermit,
}

impl PendingProposal {
    /// A proposal that is queued now, and the receiver of its outcome.
    fn new(
        body: Bytes,
        handling: ProposeOptions,
        queue_share: OwnedSemaphorePermit,
    ) -> (Self, OutcomeReceiver) {
        let (reply, outcome) = oneshot::channel();
        let cancel_token = CancelToken::new();
        (Self { body, reply, cancel_token, handling, queued: Instant::now(), queue_share }, outcome)
    }

    /// Whether it renews a few leases.
    fn is_small_renewal(&self) -> bool {
        let is_renewal = |it: Proposal| matches!(it.command, Command::LeaseKeepAlive { .. });
        self.handling.is_urgent
            && self.body.len() <= LINGERING_BYTES_MAX
            && Proposal::from_bytes(&self.body).is_ok_and(is_renewal)
    }

    /// Tells the caller that the proposal was not appended.
    fn reject(self, failure: ProposalFailure) {
        // The caller may have given up.
        let _ = self.reply.send(Err(failure));
    }
}

/// The caller of a proposal that has been handed to openraft.
struct WaitingCaller {
    reply: OutcomeSender,
    handling: ProposeOptions,
    queue_share: OwnedSemaphorePermit,
}

/// The leader's queue of proposals: the handle of the task that batches them.
#[derive(Clone)]
pub(crate) struct ProposalQueue {
    queues: PriorityLanes<mpsc::Sender<PendingProposal>>,
    bytes: PriorityLanes<Arc<Semaphore>>,
    pub(crate) delay: QueueDelay,
    window: BatchWindow,
    write_policy: watch::Receiver<LowDiskWritePolicy>,
}

impl ProposalQueue {
    /// Queues a proposal of the leader itself, such as a compaction, which is urgent.
    pub(crate) fn submit(&self, body: Bytes) -> Result<QueuedProposal, ProposalFailure> {
        self.submit_as(body, ProposeOptions { is_urgent: true, stopwatch: None })
    }

    /// Queues an encoded proposal in the lane that `handling` selects. Rejects it if the disks are
    /// too full for it, or if the lane has too many proposals or bytes.
    pub(crate) fn submit_as(
        &self,
        body: Bytes,
        handling: ProposeOptions,
    ) -> Result<QueuedProposal, ProposalFailure> {
        let write_policy = *self.write_policy.borrow();
        match write_policy {
            LowDiskWritePolicy::All => {}
            LowDiskWritePolicy::FreeingOnly if is_allowed_on_full_disk(&body) => {}
            LowDiskWritePolicy::FreeingOnly | LowDiskWritePolicy::Nothing => {
                return Err(ProposalFailure::DiskReserve);
            }
            // A voter with free space is about to become the leader, and will accept the retry.
            LowDiskWritePolicy::AwaitTransfer => return Err(ProposalFailure::NotLeader),
        }
        // The lane's semaphore has one permit for each KiB that may be queued or in flight.
        let kib = u32::try_from(body.len() / 1024 + 1).unwrap_or(u32::MAX);
        let queue_share = Arc::clone(self.bytes.of(&handling))
            .try_acquire_many_owned(kib)
            .map_err(|_full| ProposalFailure::OVERLOADED)?;
        let lane = self.queues.of(&handling);
        let (proposal, outcome) = PendingProposal::new(body, handling, queue_share);
        let cancel_token = proposal.cancel_token.clone();
        lane.try_send(proposal).map_err(|_full| ProposalFailure::OVERLOADED)?;
        Ok(QueuedProposal { outcome, cancel_token })
    }

    /// Waits until no batch is in flight, and prevents the next until the permit is dropped. New
    /// proposals are queued meanwhile.
    pub(crate) async fn hold(&self) -> OwnedSemaphorePermit {
        self.window.hold().await
    }
}

/// Counts batches and their entries.
#[derive(Debug, Default)]
pub(crate) struct BatchCounters {
    batches: AtomicU64,
    entries: AtomicU64,
}

impl BatchCounters {
    /// Counts one batch with this many entries.
    pub(crate) fn record(&self, entries: usize) {
        self.batches.fetch_add(1, Ordering::Relaxed);
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
    }

    /// The number of batches so far, and the number of entries in them.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.batches.load(Ordering::Relaxed), self.entries.load(Ordering::Relaxed))
    }
}

/// What the batching task is started with.
pub(crate) struct BatchingTask {
    pub(crate) node: NodeContext,
    pub(crate) epoch: u64,
    pub(crate) gate: WriteGate,
    pub(crate) versions: Versions,
    /// The settings of a new cluster, except for its format.
    pub(crate) first_settings: Settings,
    /// The newest format that all founders know; 0 if this process has not heard them all.
    pub(crate) founders_format: watch::Receiver<u64>,
    pub(crate) counters: Arc<BatchCounters>,
}

impl BatchingTask {
    /// Spawns the batching task and returns its queue. The task ends when the last clone of the
    /// queue is dropped. `write_policy` says which proposals are accepted while disks are nearly
    /// full.
    pub(crate) fn start(self, write_policy: watch::Receiver<LowDiskWritePolicy>) -> ProposalQueue {
        let (urgent, urgent_waiting) = mpsc::channel(WAITING_MAX);
        let (ordinary, waiting) = mpsc::channel(WAITING_MAX);
        let delay = QueueDelay::new();
        let timeouts = self.node.peers.links.quorum_timeouts.clone();
        let window = BatchWindow::new(USUAL_BATCHES_IN_FLIGHT, timeouts);
        let state = Batcher {
            task: self,
            waiting: PriorityLanes { urgent: urgent_waiting, ordinary: waiting },
            delay: delay.clone(),
            window: window.clone(),
            previous_bytes: 0,
            write_policy: write_policy.clone(),
            linger: BatchLinger::default(),
            renewal_linger: RenewalLinger::default(),
            previous_renewals: 0,
            clock: None,
            tick_in_flight: None,
            settings_sent_in_term: None,
        };
        world::spawn_critical("proposals", state.run());
        let bytes = PriorityLanes {
            urgent: Arc::new(Semaphore::new(BYTES_KIB_MAX.urgent)),
            ordinary: Arc::new(Semaphore::new(BYTES_KIB_MAX.ordinary)),
        };
        ProposalQueue {
            queues: PriorityLanes { urgent, ordinary },
            bytes,
            delay,
            window,
            write_policy,
        }
    }
}

/// The task's own state.
struct Batcher {
    task: BatchingTask,
    waiting: PriorityLanes<mpsc::Receiver<PendingProposal>>,
    delay: QueueDelay,
    window: BatchWindow,
    write_policy: watch::Receiver<LowDiskWritePolicy>,
    linger: BatchLinger,
    renewal_linger: RenewalLinger,
    /// The number of renewals that were gathered for the last batch.
    previous_renewals: usize,
    /// The size of the last batch that was gathered.
    previous_bytes: usize,
    /// `None` until this node leads and has applied an entry of its term.
    clock: Option<ReplicatedClock>,
    /// The outcome of the entry that this task has proposed by itself, usually a tick.
    tick_in_flight: Option<OutcomeReceiver>,
    /// The term in which this leader has proposed the settings.
    settings_sent_in_term: Option<u64>,
}

impl Batcher {
    /// Sends queued proposals in batches, urgent ones first, until the queue is dropped. In
    /// between, a leader checks periodically whether it has to propose a tick, which is the entry
    /// that advances the replicated clock and so expires leases.
    async fn run(mut self) {
        let mut next_check = Instant::now() + CLOCK_INTERVAL;
        let mut leadership = self.task.node.leadership.clone();
        loop {
            let leads = leadership.borrow_and_update().leads;
            let tick_done = async {
                match &mut self.tick_in_flight {
                    Some(outcome) => matches!(outcome.await, Ok(Ok(_applied))),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(first) = self.waiting.urgent.recv() => self.propose_batch(first).await,
                first = self.waiting.ordinary.recv() => {
                    let Some(first) = first else { return };
                    self.propose_batch(first).await;
                }
                was_applied = tick_done => {
                    self.tick_in_flight = None;
                    // More may be due than one tick expires, so another may follow. A failed tick
                    // is not retried immediately: if openraft has stopped, this would spin.
                    if was_applied {
                        self.tick_if_due().await;
                    } else {
                        // The failed proposal may have been the initial settings of a new cluster,
                        // which then have to be proposed again.
                        self.settings_sent_in_term = None;
                    }
                }
                // A follower runs no timer, so it has to wake up when it becomes the leader.
                Ok(()) = leadership.changed(), if !leads => {}
                () = world::sleep_until(next_check), if leads => {
                    next_check = world::aligned(Instant::now() + CLOCK_INTERVAL, world::ALIGNMENT);
                    self.tick_if_due().await;
                }
            }
        }
    }

    /// Waits until another batch may be in flight, then proposes `first` together with the
    /// proposals that are waiting.
    async fn propose_batch(&mut self, first: PendingProposal) {
        let previous_renewals = std::mem::take(&mut self.previous_renewals);
        let renewals_in_flight = if self.window.is_empty() { 0 } else { previous_renewals };
        // Earlier batches get up to `GATHERING_MAX` to finish, so that more proposals gather.
        let permit = self.window.admit_after_earlier(GATHERING_MAX, self.previous_bytes).await;
        let may_wait = |proposal: &PendingProposal| proposal.handling.may_linger(&proposal.body);
        // Under load, waits briefly for more proposals, so that the batch is larger.
        let batch = if first.is_small_renewal() {
            self.gather_renewals(first, renewals_in_flight).await
        } else {
            self.linger.start(first, &mut self.waiting.ordinary, may_wait).await
        };
        self.task.node.buggify.pause(CrashPoint::BeforeBatch).await;
        let batch = self.fill_batch(batch);
        self.propose(batch, permit).await;
    }

    /// Starts a batch with the renewal `first`, which arrived while `in_flight` others were not
    /// answered yet. It may wait for those of other nodes, but never holds up another write.
    async fn gather_renewals(
        &mut self,
        first: PendingProposal,
        in_flight: usize,
    ) -> Vec<PendingProposal> {
        let PriorityLanes { urgent, ordinary } = &mut self.waiting;
        let (mut batch, unanswered) = (vec![first], in_flight + 1 + urgent.len());
        let may_wait = PendingProposal::is_small_renewal;
        let write = tokio::select! {
            biased;
            write = ordinary.recv() => write,
            () = self.renewal_linger.gather(&mut batch, urgent, unanswered, may_wait) => None,
        };
        self.previous_renewals = batch.len() + urgent.len();
        batch.extend(write);
        batch
    }

    /// Hands `batch` to openraft; it counts as in flight while `permit` lives. All proposals are
    /// rejected if this node does not lead, and client writes are rejected if this site does not
    /// accept writes. Proposals whose callers have given up are left out.
    async fn propose(&mut self, mut batch: Vec<PendingProposal>, permit: OwnedSemaphorePermit) {
        if !self.ready_to_stamp().await {
            for proposal in batch {
                proposal.reject(ProposalFailure::NotLeader);
            }
            return;
        }
        let writable_epoch = self.epoch_if_writable();
        // A site that accepts no writes, such as a standby, still takes the internal commands by
        // which it is set up, follows the primary, or takes over.
        if writable_epoch.is_none() {
            for write in batch.extract_if(.., |proposal| !passes_closed_gate(&proposal.body)) {
                write.reject(ProposalFailure::SiteClosed);
            }
        }
        // `claim` fails if the caller has given up. After it, the caller cannot withdraw.
        batch.retain(|proposal| proposal.cancel_token.claim());
        if batch.is_empty() {
            return;
        }
        if let Some(command) = self.take_entry_before_writes()
            && let Some((first, _outcome)) = internal_proposal(command).await
        {
            batch.insert(0, first);
        }
        self.stamp_and_send(batch, permit, writable_epoch);
    }

    /// The epoch of this site if it accepts writes. `None` if its write gate is closed, as on a
    /// standby site.
    fn epoch_if_writable(&self) -> Option<u64> {
        let BatchingTask { gate, node: NodeContext { store, buggify, .. }, .. } = &self.task;
        let site = store.site();
        let mut is_open = gate.is_open(&site);
        planted!(buggify, ClosedSiteTicks, is_open |= site.is_primary() && site.changes > 0);
        is_open.then_some(site.chain.epoch)
    }

    /// Adds waiting proposals to `batch`: urgent ones up to half of the limits of a batch, then
    /// ordinary ones up to the full limits. Also records for how long the ordinary ones have
    /// waited.
    fn fill_batch(&mut self, mut batch: Vec<PendingProposal>) -> Vec<PendingProposal> {
        let PriorityLanes { urgent, ordinary } = &mut self.waiting;
        let initial_bytes: usize = batch.iter().map(|proposal| proposal.body.len()).sum();
        // Takes proposals from `lane` up to the limits, and returns `bytes` plus their size.
        let mut fill_from = |lane: &mut mpsc::Receiver<PendingProposal>,
                             mut bytes: usize,
                             entries_max,
                             bytes_max| {
            while batch.len() < entries_max && bytes < bytes_max {
                let Ok(next) = lane.try_recv() else { break };
                bytes += next.body.len();
                batch.push(next);
            }
            bytes
        };
        // `initial_bytes` is left out here, so that a large proposal cannot keep urgent ones out.
        let urgent_bytes = fill_from(urgent, 0, BATCH_ENTRIES_MAX / 2, BATCH_BYTES_MAX / 2);
        self.previous_bytes =
            fill_from(ordinary, urgent_bytes + initial_bytes, BATCH_ENTRIES_MAX, BATCH_BYTES_MAX);
        if let Some(newest) = batch.iter().rfind(|proposal| !proposal.handling.is_urgent) {
            self.delay.note(newest.queued, ordinary.is_empty());
        }
        batch
    }

    /// The entry that has to precede any write, if there is one:
    /// - While the store is empty, the settings of the new cluster; once in each term.
    /// - While a primary follows an outdated format, the entry that raises it. Every member that can
    ///   connect knows the new format, so none is asked. A repetition of that entry changes nothing.
    ///
    /// A standby keeps the format of its primary, until it takes over.
    fn take_entry_before_writes(&mut self) -> Option<Command> {
        let BatchingTask { node, versions, first_settings, founders_format, .. } = &self.task;
        let in_force = node.store.format().now();
        if versions.is_outdated(in_force) && node.store.site().is_primary() {
            return Some(Command::RaiseFormat { format: versions.write_format_min });
        }
        let term = self.clock.as_ref()?.term();
        if in_force != 0 || self.settings_sent_in_term == Some(term) {
            return None;
        }
        self.settings_sent_in_term = Some(term);
        let format = versions.write_format_min.max(*founders_format.borrow());
        Some(Command::Configure(Settings { format, ..first_settings.clone() }))
    }

    /// Stamps each proposal with the replicated clock, by which leases expire, and with the wall
    /// time. Then spawns the task that appends the batch and responds to its callers. The batch
    /// counts as in flight while `permit` lives.
    ///
    /// `writable_epoch` is this site's epoch, or `None` if the site accepts no writes. The task
    /// needs it to check whether an outcome has to wait for the archive.
    fn stamp_and_send(
        &self,
        batch: Vec<PendingProposal>,
        permit: OwnedSemaphorePermit,
        writable_epoch: Option<u64>,
    ) {
        let BatchingTask { node, epoch: cluster_epoch, gate, counters, .. } = &self.task;
        let clock = self.clock.as_ref().expect("a leader that is ready to stamp has a clock");
        let stamp = ClockStamp { term: clock.term(), time_ms: clock.time_ms() };
        // The wall time may go backwards. If it were kept monotonic, one reading far in the future
        // would replace all later ones.
        let wall_ms = world::wall_clock_ms();
        let (envelopes, callers): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|PendingProposal { body, reply, handling, queue_share, .. }| {
                let envelope = Envelope::stamp_bytes(*cluster_epoch, stamp, wall_ms, &body);
                handling.lap(WriteStage::Queue);
                (EncodedCommand(envelope), WaitingCaller { reply, handling, queue_share })
            })
            .unzip();
        counters.record(envelopes.len());
        let gate = writable_epoch.map(|epoch| OpenGate { gate: gate.clone(), epoch });
        let damage = node.store.damage().clone();
        let acknowledger = PendingBatchAcks::new(gate, stamp.term, damage, node.buggify.clone());
        let writing = write(node.raft.clone(), envelopes, callers, permit, acknowledger);
        world::spawn_critical_job("proposals", writing);
    }

    /// Advances the leader's clock, and proposes a tick if one is due. A tick is an entry that only
    /// moves the store's clock forward. It is due if something in the store has expired, or if
    /// leases exist and the store's clock is [`CLOCK_LAG_MAX`] behind. If an entry has to precede
    /// all writes, that is proposed instead.
    ///
    /// Only one tick is in flight at a time. A site that accepts no writes proposes no ticks.
    async fn tick_if_due(&mut self) {
        let may_stamp = self.try_advance_clock();
        if !may_stamp || self.tick_in_flight.is_some() {
            return;
        }
        let Some(clock) = &self.clock else { return };
        let time_ms = clock.time_ms();
        let is_tick_due = self.task.node.store.read(|store| {
            let has_expiry = store.next_deadline_ms().is_some_and(|deadline| deadline <= time_ms);
            let clock_lag = Duration::from_millis(time_ms.saturating_sub(store.clock_ms()));
            has_expiry || (store.lease_count() > 0 && clock_lag >= CLOCK_LAG_MAX)
        });
        let command = match self.take_entry_before_writes() {
            Some(first) => first,
            None if is_tick_due && self.epoch_if_writable().is_some() => Command::Tick,
            None => return,
        };
        let Some((proposal, outcome)) = internal_proposal(command).await else { return };
        self.tick_in_flight = Some(outcome);
        self.propose_batch(proposal).await;
    }

    /// Waits until this leader can stamp entries with the replicated clock, for which it must have
    /// applied an entry of its own term. Returns `false` if this node does not lead, cannot trust
    /// its store, or has not applied such an entry within one leader lease.
    async fn ready_to_stamp(&mut self) -> bool {
        let mut applied = self.task.node.store.applied_index();
        let give_up = Instant::now() + self.task.node.peers.timeouts().lease();
        loop {
            let may_stamp = self.try_advance_clock();
            if may_stamp {
                return true;
            }
            let leadership = *self.task.node.leadership.borrow_and_update();
            if !leadership.leads || !self.task.node.store.is_trusted() {
                return false;
            }
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return false },
                changed = self.task.node.leadership.changed() => if changed.is_err() { return false },
                () = world::sleep_until(give_up) => return false,
            }
        }
    }

    /// Advances this leader's reading of the replicated clock, which is stamped on each entry and
    /// by which leases expire. In a new term the reading starts from the clock in the store.
    ///
    /// Returns `false` if this node may not stamp entries: it does not lead, its store is damaged
    /// or disputed by other members, or it has not applied an entry of its term yet.
    fn try_advance_clock(&mut self) -> bool {
        let NodeContext { store, raft, peers, leadership, buggify, .. } = &self.task.node;
        let leadership = *leadership.borrow();
        // Clients cannot renew their leases through this node now, so this time must not count.
        // The reading is dropped, and later restarts from the store's clock.
        if !leadership.leads || !store.is_trusted() {
            self.clock = None;
            return false;
        }
        // Entries of earlier leaders that are not applied yet may still move the store's clock.
        if store.applied_term() != leadership.term {
            return false;
        }
        let now = Instant::now();
        let is_site_writable = self.epoch_if_writable().is_some();
        // On a standby site, the primary's entries move the store's clock, so the reading restarts
        // from there each time.
        if !store.site().is_primary() {
            self.clock = None;
        }
        let clock = match &mut self.clock {
            Some(clock) if clock.term() == leadership.term => clock,
            outdated => {
                let mut base_ms = store.read(|store| store.clock_ms());
                planted!(buggify, LeaseOnLocalClock, base_ms = base_ms.max(world::wall_clock_ms()));
                debug!(term = leadership.term, base_ms, "this leader takes over the clock");
                outdated.insert(ReplicatedClock::take_over(leadership.term, base_ms, now))
            }
        };
        // Only time in which a quorum followed this leader counts. The only voter is a quorum.
        let quorum_acked = raft.data_metrics().borrow_watched().last_quorum_acked;
        let quorum_acked = if leadership.alone { Some(now) } else { quorum_acked.map(|at| at.0) };
        // The clock stands still while keep-alives are refused, so that no lease expires meanwhile.
        let accepts_keep_alives = is_site_writable
            && matches!(
                *self.write_policy.borrow(),
                LowDiskWritePolicy::All | LowDiskWritePolicy::FreeingOnly
            );
        if accepts_keep_alives && let Some(quorum_acked) = quorum_acked {
            clock.observe(now, quorum_acked, peers.timeouts().lease());
        }
        true
    }
}

/// A proposal of the batching task itself, and the receiver of its outcome; `None` if `command`
/// cannot be encoded.
async fn internal_proposal(command: Command) -> Option<(PendingProposal, OutcomeReceiver)> {
    let body = Proposal::by_system(command).to_bytes().ok()?;
    // It does not pass through the queue, so its share is taken from a semaphore of its own.
    let queue_share = Arc::new(Semaphore::new(1)).acquire_owned().await;
    let queue_share = queue_share.expect("the semaphore is never closed");
    Some(PendingProposal::new(body, ProposeOptions::default(), queue_share))
}

/// Appends one batch through openraft, and gives each outcome to the caller at the same position.
/// If openraft stops, the remaining callers are told that their outcome is unknown.
async fn write(
    raft: RaftHandle,
    envelopes: Vec<EncodedCommand>,
    callers: Vec<WaitingCaller>,
    window_permit: OwnedSemaphorePermit,
    mut acknowledger: PendingBatchAcks,
) {
    assert_eq!(envelopes.len(), callers.len(), "each entry has one caller");
    let mut callers = callers.into_iter();
    match raft.client_write_many(envelopes, WriteOption::default()).await {
        Ok(mut outcomes) => loop {
            let outcome = match outcomes.try_next().await {
                Ok(Some(outcome)) => outcome.map_err(|error| match error {
                    ClientWriteError::ForwardToLeader(_) => ProposalFailure::NotLeader,
                    _discarded => ProposalFailure::Unknown,
                }),
                Ok(None) => break,
                Err(fatal) => {
                    warn!(error = %fatal, "consensus has stopped");
                    break;
                }
            };
            let Some(WaitingCaller { reply, handling, queue_share }) = callers.next() else {
                break;
            };
            if let (Some(stopwatch), Ok(written)) = (handling.stopwatch, &outcome) {
                stopwatch.applied(written.log_id.index);
            }
            acknowledger.offer(reply, outcome.map(|written| written.response), queue_share);
        },
        Err(fatal) => warn!(error = %fatal, "consensus has stopped"),
    }
    for caller in callers {
        let _ = caller.reply.send(Err(ProposalFailure::Unknown));
    }
    // The next batch need not wait for the outcomes that the write gate holds back.
    drop(window_permit);
    acknowledger.finish().await;
}
