//! Batches and stamps what the leader proposes; the only task that hands entries to openraft.
//!
//! All waiting proposals form one batch: stamped with the replicated clock, handed to openraft in
//! one call, and completed one by one as they are applied. While a batch is in flight the next one
//! gathers; it is sent when the first is done, or after [`GATHERING_MAX`]. Before that, requests
//! may add their proposals, see [`BatchLinger`]. So batches grow under load, and without load
//! nothing waits. Urgent proposals go first, but leave half of a batch to the others.
//!
//! While nobody writes, the task proposes a tick when something in the store is due, or when leases
//! exist and the store's clock has fallen behind. It also proposes the settings as the first entry
//! of a new cluster.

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
use mainstay_replica::write_gate::{WriteGate, passes_closed_gate};
use mainstay_world::{self as world, CrashPoint, Instant, planted};
use openraft::{async_runtime::WatchReceiver as _, errors::ClientWriteError, raft::WriteOption};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tracing::{debug, warn};

use crate::{
    apply::RaftHandle,
    batch_linger::BatchLinger,
    batch_window::BatchWindow,
    log::disk_space::{LowDiskWritePolicy, is_allowed_on_full_disk},
    node_handle::NodeHandle,
    propose::{
        acknowledger::PendingBatchAcks,
        cancellation::CancelToken,
        priority_lanes::{PriorityLanes, ProposeOptions, QueueDelay},
        replicated_clock::ReplicatedClock,
        settings_change,
    },
    raft::type_config::EncodedCommand,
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
const BATCHES_USUAL: u32 = 2;

/// How long a batch waits for the one before it. With short round trips fewer and larger batches
/// cost less; with long ones nobody should wait for two of them.
const GATHERING_MAX: Duration = Duration::from_millis(10);

/// How often a leader reads the clock while nobody writes, and so the maximum delay of an expiry.
const CLOCK_INTERVAL: Duration = Duration::from_millis(50);

/// How far the store's clock may fall behind the leader's while leases exist and nobody writes. A
/// new leader continues from the store's clock, so an election can prolong a lease by this much.
const CLOCK_LAG_MAX: Duration = Duration::from_secs(1);

/// The sender for the outcome of one proposal.
pub(crate) type OutcomeSender = oneshot::Sender<Result<Applied, ProposalFailure>>;

/// The receiver for the outcome of one proposal.
type Outcome = oneshot::Receiver<Result<Applied, ProposalFailure>>;

/// A proposal that was queued.
pub(crate) struct QueuedProposal {
    /// Its outcome.
    pub(crate) outcome: Outcome,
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
    _bytes: OwnedSemaphorePermit,
}

/// A handle to the task.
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

    /// Queues an encoded proposal; its outcome comes through the receiver.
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
            LowDiskWritePolicy::AwaitTransfer => return Err(ProposalFailure::NotLeader),
        }
        let kib = u32::try_from(body.len() / 1024 + 1).unwrap_or(u32::MAX);
        let permit = Arc::clone(self.bytes.of(&handling))
            .try_acquire_many_owned(kib)
            .map_err(|_| ProposalFailure::OVERLOADED)?;
        let (reply, outcome) = oneshot::channel();
        let cancel_token = CancelToken::new();
        let queued = Instant::now();
        self.queues
            .of(&handling)
            .try_send(PendingProposal {
                body,
                reply,
                cancel_token: cancel_token.clone(),
                handling,
                queued,
                _bytes: permit,
            })
            .map_err(|_full| ProposalFailure::OVERLOADED)?;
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
    pub(crate) fn record(&self, entries: usize) {
        self.batches.fetch_add(1, Ordering::Relaxed);
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
    }

    /// Batches, and entries in them.
    pub(crate) fn totals(&self) -> (u64, u64) {
        (self.batches.load(Ordering::Relaxed), self.entries.load(Ordering::Relaxed))
    }
}

pub(crate) struct BatchingTask {
    pub(crate) node: NodeHandle,
    pub(crate) epoch: u64,
    pub(crate) gate: WriteGate,
    pub(crate) first_settings: Settings,
    pub(crate) counters: Arc<BatchCounters>,
}

impl BatchingTask {
    /// Starts the task; it ends with the last handle. `write_policy` says which proposals are
    /// accepted.
    pub(crate) fn start(self, write_policy: watch::Receiver<LowDiskWritePolicy>) -> ProposalQueue {
        let (urgent, urgent_waiting) = mpsc::channel(WAITING_MAX);
        let (ordinary, waiting) = mpsc::channel(WAITING_MAX);
        let delay = QueueDelay::new();
        let window = BatchWindow::new(BATCHES_USUAL, self.node.peers.links.quorum_timeouts.clone());
        let state = Batcher {
            task: self,
            waiting: PriorityLanes { urgent: urgent_waiting, ordinary: waiting },
            delay: delay.clone(),
            window: window.clone(),
            previous_bytes: 0,
            write_policy: write_policy.clone(),
            linger: BatchLinger::default(),
            clock: None,
            tick_in_flight: None,
            settings_sent: None,
        };
        world::spawn_critical("proposals", state.run());
        let permit = |kib| Arc::new(Semaphore::new(kib));
        let bytes = PriorityLanes {
            urgent: permit(BYTES_KIB_MAX.urgent),
            ordinary: permit(BYTES_KIB_MAX.ordinary),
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
    /// The size of the last batch that was gathered.
    previous_bytes: usize,
    clock: Option<ReplicatedClock>,
    tick_in_flight: Option<Outcome>,
    /// The term in which this leader has proposed the settings.
    settings_sent: Option<u64>,
}

impl Batcher {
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
                Some(first) = self.waiting.urgent.recv() => self.batch(first).await,
                first = self.waiting.ordinary.recv() => {
                    let Some(first) = first else { return };
                    self.batch(first).await;
                }
                applied = tick_done => {
                    self.tick_in_flight = None;
                    // One tick may not expire everything that is due. A failed tick is not repeated
                    // at once: if openraft has stopped, every one fails.
                    if applied {
                        self.check().await;
                    } else {
                        self.settings_sent = None;
                    }
                }
                Ok(()) = leadership.changed(), if !leads => {}
                () = world::sleep_until(next_check), if leads => {
                    next_check = world::aligned(Instant::now() + CLOCK_INTERVAL, world::ALIGNMENT);
                    self.check().await;
                }
            }
        }
    }

    /// Forms a batch of all waiting proposals and sends it.
    async fn batch(&mut self, first: PendingProposal) {
        let permit = self.window.admit_after_earlier(GATHERING_MAX, self.previous_bytes).await;
        let may_wait = |one: &PendingProposal| one.handling.may_linger(&one.body);
        let batch = self.linger.start(first, &mut self.waiting.ordinary, may_wait).await;
        self.task.node.buggify.pause(CrashPoint::BeforeBatch).await;
        let mut batch = self.gather(batch);
        let store = &self.task.node.store;
        let changes: Vec<_> =
            batch.extract_if(.., |it| settings_change::needs_merge(store, &it.body)).collect();
        self.propose(batch, permit).await;
        for change in changes {
            // With nothing in flight, the store has the settings that the change will meet.
            let all = self.window.hold().await;
            if let Some(change) = self.merged(change).await {
                self.propose(vec![change], all).await;
            }
        }
    }

    /// Merges a change with the present settings; refuses it if this node may not propose.
    async fn merged(&mut self, mut change: PendingProposal) -> Option<PendingProposal> {
        let merged = self.ready_to_stamp().await.then(|| {
            self.task.node.store.read(|store| {
                let is_new = store.sequence() == 0;
                let current = if is_new { &self.task.first_settings } else { store.settings() };
                settings_change::merge(current, &change.body)
            })
        });
        let Some(body) = merged.flatten() else {
            let _ = change.reply.send(Err(ProposalFailure::NotLeader));
            return None;
        };
        change.body = body;
        Some(change)
    }

    /// Sends the proposals of `batch` that may be appended, and refuses the others.
    async fn propose(&mut self, mut batch: Vec<PendingProposal>, permit: OwnedSemaphorePermit) {
        if !self.ready_to_stamp().await {
            for waiting in batch {
                let _ = waiting.reply.send(Err(ProposalFailure::NotLeader));
            }
            return;
        }
        let open_epoch = self.open_epoch();
        if open_epoch.is_none() {
            for refused in batch.extract_if(.., |waiting| !passes_closed_gate(&waiting.body)) {
                let _ = refused.reply.send(Err(ProposalFailure::SiteClosed));
            }
        }
        batch.retain(|waiting| waiting.cancel_token.claim());
        if batch.is_empty() {
            return;
        }
        // The first write may arrive before `Self::check` has proposed the settings.
        if let Some(settings) = self.first_settings()
            && let Some((settings, _outcome)) = internal_proposal(settings).await
        {
            batch.insert(0, settings);
        }
        self.send(batch, permit, open_epoch);
    }

    /// The epoch of the site, if the write gate is open.
    fn open_epoch(&self) -> Option<u64> {
        let BatchingTask { gate, node: NodeHandle { store, buggify, .. }, .. } = &self.task;
        let site = store.site();
        let mut is_open = gate.is_open(&site, store.format().now());
        planted!(buggify, ClosedSiteTicks, is_open |= site.is_primary() && site.changes > 0);
        is_open.then_some(site.chain.epoch)
    }

    /// Fills a batch from the lanes.
    fn gather(&mut self, mut batch: Vec<PendingProposal>) -> Vec<PendingProposal> {
        let PriorityLanes { urgent, ordinary } = &mut self.waiting;
        let first_bytes: usize = batch.iter().map(|first| first.body.len()).sum();
        let mut fill = |lane: &mut mpsc::Receiver<PendingProposal>, mut bytes, parts| {
            while batch.len() < BATCH_ENTRIES_MAX / parts && bytes < BATCH_BYTES_MAX / parts {
                let Ok(next) = lane.try_recv() else { break };
                bytes += next.body.len();
                batch.push(next);
            }
            bytes
        };
        // The first proposals do not count yet: a large one must not keep urgent ones out.
        let urgent_bytes = fill(urgent, 0, 2);
        self.previous_bytes = fill(ordinary, urgent_bytes + first_bytes, 1);
        if let Some(newest) = batch.iter().rfind(|waiting| !waiting.handling.is_urgent) {
            self.delay.note(newest.queued, ordinary.is_empty());
        }
        batch
    }

    /// The settings, if this cluster has none yet: they are its first entry.
    fn first_settings(&mut self) -> Option<Command> {
        let term = self.clock.as_ref()?.term();
        let is_new = self.task.node.store.read(|store| store.sequence() == 0);
        (is_new && self.settings_sent.replace(term) != Some(term))
            .then(|| Command::Configure(self.task.first_settings.clone()))
    }

    fn send(
        &mut self,
        batch: Vec<PendingProposal>,
        permit: OwnedSemaphorePermit,
        open_epoch: Option<u64>,
    ) {
        let Some(stamp) = self.stamp() else { return };
        let epoch = self.task.epoch;
        // Not made monotone: one wrong time would then replace all later ones.
        let wall_ms = world::wall_clock_ms();
        let (envelopes, replies): (Vec<_>, Vec<_>) = batch
            .into_iter()
            .map(|waiting| {
                let bytes = Envelope::stamp_bytes(epoch, stamp, wall_ms, &waiting.body);
                waiting.handling.lap(WriteStage::Queue);
                (EncodedCommand(bytes), (waiting.reply, waiting.handling, waiting._bytes))
            })
            .unzip();
        self.task.counters.record(envelopes.len());
        let gate = open_epoch.map(|epoch| (self.task.gate.clone(), epoch));
        let damage = self.task.node.store.damage().clone();
        let acknowledger =
            PendingBatchAcks::new(gate, stamp.term, damage, self.task.node.buggify.clone());
        let writing = write(self.task.node.raft.clone(), envelopes, replies, permit, acknowledger);
        world::spawn_critical_job("proposals", writing);
    }

    /// Reads the clock, and proposes a tick if something is due.
    async fn check(&mut self) {
        if !self.read_clock() || self.tick_in_flight.is_some() {
            return;
        }
        let Some(clock) = &self.clock else { return };
        let time_ms = clock.time_ms();
        let due = self.task.node.store.read(|store| {
            let due = store.next_deadline_ms().is_some_and(|deadline| deadline <= time_ms);
            let behind = Duration::from_millis(time_ms.saturating_sub(store.clock_ms()));
            let lagging = store.lease_count() > 0 && behind >= CLOCK_LAG_MAX;
            due || lagging
        });
        let command = match self.first_settings() {
            Some(settings) => settings,
            None if due && self.open_epoch().is_some() => Command::Tick,
            None => return,
        };
        let Some((waiting, outcome)) = internal_proposal(command).await else { return };
        self.tick_in_flight = Some(outcome);
        self.batch(waiting).await;
    }

    /// Waits until this leader has applied an entry of its own term, which the clock requires;
    /// `false` if this node does not lead, has no quorum, or cannot trust its store.
    async fn ready_to_stamp(&mut self) -> bool {
        let mut applied = self.task.node.store.applied_index();
        let give_up = Instant::now() + self.task.node.peers.timeouts().lease();
        loop {
            if self.read_clock() {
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

    /// Advances the clock to now; `false` if this node does not lead or may not stamp yet.
    fn read_clock(&mut self) -> bool {
        let leadership = *self.task.node.leadership.borrow();
        // Like an outage, the time in which nothing is proposed lets no lease expire.
        if !leadership.leads || !self.task.node.store.is_trusted() {
            self.clock = None;
            return false;
        }
        if self.task.node.store.applied_term() != leadership.term {
            return false;
        }
        let now = Instant::now();
        let is_open = self.open_epoch().is_some();
        if !self.task.node.store.site().is_primary() {
            // The primary's entries move the store's clock; this one starts there when the site
            // opens.
            self.clock = None;
        }
        let clock = match &mut self.clock {
            Some(clock) if clock.term() == leadership.term => clock,
            clock => {
                let mut base_ms = self.task.node.store.read(|store| store.clock_ms());
                planted!(
                    self.task.node.buggify,
                    LeaseOnLocalClock,
                    base_ms = base_ms.max(world::wall_clock_ms())
                );
                debug!(term = leadership.term, base_ms, "this leader takes over the clock");
                clock.insert(ReplicatedClock::take_over(leadership.term, base_ms, now))
            }
        };
        let acked = self.task.node.raft.data_metrics().borrow_watched().last_quorum_acked;
        let acked = if leadership.alone { Some(now) } else { acked.map(|at| at.0) };
        // The clock stands still while keep-alives are refused, so that no lease expires meanwhile.
        let takes_renewals = is_open
            && matches!(
                *self.write_policy.borrow(),
                LowDiskWritePolicy::All | LowDiskWritePolicy::FreeingOnly
            );
        if let Some(acked) = acked.filter(|_acked| takes_renewals) {
            clock.observe(now, acked, self.task.node.peers.timeouts().lease());
        }
        true
    }

    fn stamp(&self) -> Option<ClockStamp> {
        let clock = self.clock.as_ref()?;
        Some(ClockStamp { term: clock.term(), time_ms: clock.time_ms() })
    }
}

/// A proposal of this task itself, and the receiver of its outcome.
async fn internal_proposal(command: Command) -> Option<(PendingProposal, Outcome)> {
    let body = Proposal::by_system(command).to_bytes().ok()?;
    let (reply, outcome) = oneshot::channel();
    let permit = Arc::new(Semaphore::new(1)).acquire_owned().await;
    let permit = permit.expect("the semaphore is never closed");
    let (handling, queued) = (ProposeOptions::default(), Instant::now());
    Some((
        PendingProposal {
            body,
            reply,
            cancel_token: CancelToken::new(),
            handling,
            queued,
            _bytes: permit,
        },
        outcome,
    ))
}

/// Writes one batch and hands out its outcomes.
async fn write(
    raft: RaftHandle,
    envelopes: Vec<EncodedCommand>,
    replies: Vec<(OutcomeSender, ProposeOptions, OwnedSemaphorePermit)>,
    permit: OwnedSemaphorePermit,
    mut acknowledger: PendingBatchAcks,
) {
    let mut replies = replies.into_iter();
    match raft.client_write_many(envelopes, WriteOption::default()).await {
        Ok(mut outcomes) => loop {
            let outcome = match outcomes.try_next().await {
                Ok(Some(Ok(written))) => Ok(written),
                Ok(Some(Err(ClientWriteError::ForwardToLeader(_)))) => {
                    Err(ProposalFailure::NotLeader)
                }
                Ok(Some(Err(_discarded))) => Err(ProposalFailure::Unknown),
                Ok(None) => break,
                Err(fatal) => {
                    warn!(error = %fatal, "consensus has stopped");
                    break;
                }
            };
            let Some((reply, handling, permit)) = replies.next() else { break };
            if let (Some(stopwatch), Ok(written)) = (handling.stopwatch, &outcome) {
                stopwatch.applied(written.log_id.index);
            }
            acknowledger.offer(reply, outcome.map(|written| written.response), permit);
        },
        Err(fatal) => warn!(error = %fatal, "consensus has stopped"),
    }
    for (reply, ..) in replies {
        let _ = reply.send(Err(ProposalFailure::Unknown));
    }
    drop(permit);
    acknowledger.finish().await;
}
