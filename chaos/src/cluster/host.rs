//! A host: its disk, its clock, and its node process, if one is running.
//!
//! A host outlives its process: after a restart, the disk has the content that the last process
//! left, and the clock the same error.

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU32, AtomicU64, Ordering},
};

use mainstay_consensus::{Birth, Consensus, Versions};
use mainstay_node::{Config, Listeners, RunError, StorageOptions, run_observed};
use mainstay_world::{MemoryHistory, NodeClock, Scope, World, whole_ms};
use tokio::sync::{mpsc, oneshot};

use crate::{
    cluster::{
        Shape,
        spec::{config, storage_options},
    },
    planted_bugs,
    rng::Dice,
    simulated::{
        addresses::EPOCH_MS, bucket::SimulatedBucket, buggify_hook::NodeSaboteur, cpu::Processor,
        disk::SimulatedDisk, network::SimulatedNet, trace::Trace,
    },
};

/// The maximum number of polls of a node's tasks in one step. Busy nodes need some thousands; more
/// indicates a busy loop, in which time would never advance.
const POLLS_OF_A_STEP_MAX: u64 = 300_000;

/// The host and its process. Clones refer to the same host.
#[derive(Clone)]
pub(crate) struct Seat {
    pub(crate) number: u32,
    pub(crate) disk: SimulatedDisk,
    pub(crate) saboteur: NodeSaboteur,
    processor: Arc<Processor>,
    inner: Arc<Inner>,
}

struct Inner {
    seed: u64,
    trace: Trace,
    config: Mutex<Config>,
    /// Where the cluster is archived.
    bucket: Option<SimulatedBucket>,
    storage: StorageOptions,
    incarnation: AtomicU32,
    process: Mutex<Process>,
}

/// The running process, and the errors of the host's clock.
#[derive(Default)]
struct Process {
    consensus: Option<Consensus>,
    clock: Option<Arc<NodeClock>>,
    orders: Option<mpsc::UnboundedSender<Order>>,
    stop: Option<oneshot::Sender<()>>,
    ended: Option<String>,
    wall_offset_ms: i64,
    rate_per_mille: u64,
}

/// Commands that must run within the runtime of the process, because they depend on its time.
#[derive(Debug, Clone, Copy)]
enum Order {
    SetRate { per_mille: u64 },
}

impl Seat {
    pub(crate) fn new(
        seed: u64,
        number: u32,
        shape: &Shape,
        trace: Trace,
        bucket: &SimulatedBucket,
        order: Arc<AtomicU64>,
    ) -> Self {
        let (planted, storage) = (shape.planted, storage_options(shape));
        let disk = SimulatedDisk::new(seed, number, trace.clone());
        if planted == Some(planted_bugs::ERRORS_LAST) {
            disk.let_errors_last();
        }
        let processor = Arc::new(Processor::new(shape.us_per_change));
        Self {
            number,
            disk,
            saboteur: NodeSaboteur::new(seed, number, planted, order, Arc::clone(&processor)),
            processor,
            inner: Arc::new(Inner {
                seed,
                trace,
                config: Mutex::new(config(shape, number)),
                bucket: shape.has_archive(number).then(|| bucket.clone()),
                storage,
                incarnation: AtomicU32::new(0),
                process: Mutex::new(Process { rate_per_mille: 1000, ..Process::default() }),
            }),
        }
    }

    /// Runs one process. The future never completes: after the process has ended by itself, the
    /// host stays without a process and keeps the reason.
    pub(crate) async fn run(self) -> turmoil::Result {
        let incarnation = self.inner.incarnation.fetch_add(1, Ordering::Relaxed);
        let seed = Dice::derive(
            self.inner.seed,
            "process",
            u64::from(self.number) << 32 | u64::from(incarnation),
        )
        .next_u64();
        let (orders, mut waiting) = mpsc::unbounded_channel();
        let clock = {
            let mut process = self.process();
            let now_ms = turmoil::sim_elapsed().map_or(0, whole_ms);
            let wall_ms = (EPOCH_MS + now_ms).saturating_add_signed(process.wall_offset_ms);
            let rate = per_mille_to_rate(process.rate_per_mille);
            let clock = Arc::new(NodeClock::simulated(wall_ms, rate));
            process.clock = Some(Arc::clone(&clock));
            process.orders = Some(orders);
            process.ended = None;
            self.processor.start(Arc::clone(&clock));
            clock
        };
        let scope = Scope::simulated(seed, Arc::clone(&clock));
        let life = scope.run(Box::pin(self.clone().live()));
        let mut life = std::pin::pin!(life);
        let ended = loop {
            tokio::select! {
                biased;
                Some(order) = waiting.recv() => match order {
                    Order::SetRate { per_mille } => clock.set_rate(per_mille_to_rate(per_mille)),
                },
                ended = &mut life => break ended,
            }
        };
        self.inner.trace.record("ended", self.number, &[], ended.as_bytes());
        let consensus = {
            let mut process = self.process();
            process.ended = Some(ended);
            process.consensus.take()
        };
        drop(consensus);
        std::future::pending().await
    }

    async fn live(self) -> String {
        let inner = &self.inner;
        let net = Arc::new(SimulatedNet::new(self.number, inner.trace.clone()));
        let world = World {
            log_disk: self.disk.lane(),
            snapshot_disk: self.disk.lane(),
            net,
            history: Arc::new(MemoryHistory::default()),
            archive: inner
                .bucket
                .as_ref()
                .map(|bucket| Arc::new(bucket.seen_from(self.number)) as _),
            buggify: self.saboteur.buggify(),
        };
        match Box::pin(self.serve(world)).await {
            Ok(reason) => format!("{reason:?}"),
            Err(error) => {
                let mut text = error.to_string();
                let mut cause: Option<&dyn std::error::Error> = std::error::Error::source(&error);
                while let Some(error) = cause {
                    text = format!("{text}: {error}");
                    cause = error.source();
                }
                text
            }
        }
    }

    async fn serve(&self, world: World) -> Result<mainstay_node::ExitReason, RunError> {
        let inner = &self.inner;
        let config = self.config().clone();
        let listeners = Listeners::bind(world.net.as_ref(), &config).await?;
        let started = |consensus: &Consensus| self.process().consensus = Some(consensus.clone());
        let (stop, told_to_stop) = oneshot::channel();
        self.process().stop = Some(stop);
        let shutdown = async {
            if told_to_stop.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let storage = inner.storage.clone();
        run_observed(world, listeners, config, storage, started, shutdown).await
    }

    /// Sets how the node finds its cluster, from its next start on.
    pub(crate) fn set_birth(&self, birth: Birth) {
        self.config().birth = birth;
    }

    /// Sets the supported protocol and format versions, from the next start on.
    pub(crate) fn set_versions(&self, versions: Versions) {
        self.config().versions = versions;
    }

    /// Changes a protection setting of the next process.
    pub(crate) fn protect(&self, key: &str, value: &str) {
        self.config().protection.set(key, value).expect("a scenario has valid settings");
    }

    /// Changes the configuration of the next process.
    pub(crate) fn configure(&self, change: impl FnOnce(&mut Config)) {
        change(&mut self.config());
    }

    fn config(&self) -> MutexGuard<'_, Config> {
        self.inner.config.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The consensus of the running process.
    pub(crate) fn consensus(&self) -> Option<Consensus> {
        self.process().consensus.clone()
    }

    /// Why the process ended by itself; `None` if it did not.
    pub(crate) fn ended(&self) -> Option<String> {
        self.process().ended.clone()
    }

    pub(crate) fn incarnation(&self) -> u32 {
        self.inner.incarnation.load(Ordering::Relaxed)
    }

    /// Drops the handles of the process before it is killed.
    pub(crate) fn forget_process(&self) {
        let (consensus, clock, orders, stop) = {
            let mut process = self.process();
            let orders = (process.orders.take(), process.stop.take());
            (process.consensus.take(), process.clock.take(), orders.0, orders.1)
        };
        drop((consensus, clock, orders, stop));
        self.processor.end();
    }

    /// Tells the process to shut down.
    pub(crate) fn tell_to_stop(&self) {
        let stop = self.process().stop.take();
        if let Some(stop) = stop {
            // The receiver is gone if the process has already ended.
            let _ = stop.send(());
        }
    }

    /// Called at the beginning of each simulation step.
    pub(crate) fn step_begins(&self) {
        if let Some(clock) = &self.process().clock {
            clock.allow_polls(POLLS_OF_A_STEP_MAX);
        }
        self.processor.step_begins();
    }

    /// The panic message of the process, if it panicked.
    pub(crate) fn panicked(&self) -> Option<String> {
        self.process().clock.as_ref()?.panicked()
    }

    /// Pauses or resumes the process.
    pub(crate) fn stop(&self, is_stopped: bool) {
        self.processor.stop(is_stopped);
    }

    /// Changes the wall clock of the running process and of all later ones.
    pub(crate) fn jump_wall_ms(&self, by_ms: i64) {
        let mut process = self.process();
        process.wall_offset_ms += by_ms;
        if let Some(clock) = &process.clock {
            clock.jump_wall_ms(by_ms);
        }
    }

    /// Sets the clock rate to `per_mille` thousandths of real time, for the running process and all
    /// later ones.
    pub(crate) fn set_rate_per_mille(&self, per_mille: u64) {
        let mut process = self.process();
        process.rate_per_mille = per_mille;
        if let Some(orders) = &process.orders {
            // The receiver is gone if the process has already ended.
            let _ = orders.send(Order::SetRate { per_mille });
        }
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.inner.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn per_mille_to_rate(per_mille: u64) -> f64 {
    let per_mille = u32::try_from(per_mille).unwrap_or(u32::MAX);
    f64::from(per_mille) / 1000.0
}
