//! A host: its disk, its clock, and its node process, if one is running.
//!
//! A host outlives its process: after a restart, the disk has the content that the last process
//! left, and the clock the same error.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicU64, Ordering},
};

use mainstay_consensus::{BootstrapMode, LocalNode, Status};
use mainstay_node::{Config, Listeners, RunError, StartedNode, StorageOptions, run_observed};
use mainstay_repair::Repairs;
use mainstay_replica::versions::Versions;
use mainstay_world::{MemoryHistory, NodeClock, Rng, Scope, World};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use crate::{
    cluster::{
        ClusterSpec,
        spec::{config, storage_options},
    },
    planted_bugs,
    simulated::{
        addresses::EPOCH_MS, bucket::SimulatedBucket, buggify_hook::BuggifyHook,
        connections::Connections, cpu::SimulatedCpu, disk::SimulatedDisk,
        failing_calls::FailingCalls, network::SimulatedNet, now_ms, trace::Trace,
    },
};

/// The maximum number of polls of a node's tasks in one step. Busy nodes need some thousands; more
/// indicates a busy loop, in which time would never advance.
const POLLS_OF_A_STEP_MAX: u64 = 300_000;

/// The host and its process. Clones refer to the same host.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) number: u32,
    pub(crate) disk: SimulatedDisk,
    pub(crate) hook: BuggifyHook,
    pub(crate) witness_calls: FailingCalls,
    cpu: Arc<SimulatedCpu>,
    state: Arc<SimulatedHostState>,
}

struct SimulatedHostState {
    seed: u64,
    trace: Trace,
    connections: Connections,
    config: Mutex<Config>,
    /// Where the cluster is archived.
    bucket: Option<SimulatedBucket>,
    storage: StorageOptions,
    incarnation: AtomicU32,
    process: Mutex<ProcessState>,
}

/// The running process, and the errors of the host's clock.
#[derive(Default)]
struct ProcessState {
    node: Option<StartedNode>,
    clock: Option<Arc<NodeClock>>,
    commands: Option<mpsc::UnboundedSender<HostCommand>>,
    stop: Option<oneshot::Sender<()>>,
    ended: Option<String>,
    /// Whether that is not in the timeline yet.
    is_end_new: bool,
    wall_offset_ms: i64,
    rate_per_mille: u64,
}

/// Commands that must run within the runtime of the process, because they depend on its time.
#[derive(Debug)]
enum HostCommand {
    SetRate { per_mille: u64 },
    ReadStatus(oneshot::Sender<Option<Status>>),
}

impl Host {
    pub(crate) fn new(
        seed: u64,
        number: u32,
        spec: &ClusterSpec,
        trace: Trace,
        bucket: &SimulatedBucket,
        connections: Connections,
        order: Arc<AtomicU64>,
    ) -> Self {
        let (planted, storage) = (spec.planted, storage_options(spec));
        let disk = SimulatedDisk::new(seed, number, trace.clone());
        if planted == Some(planted_bugs::ERRORS_LAST) {
            disk.make_errors_permanent();
        }
        let cpu = Arc::new(SimulatedCpu::new(spec.us_per_change));
        Self {
            number,
            disk,
            hook: BuggifyHook::new(seed, number, planted, order, Arc::clone(&cpu)),
            witness_calls: FailingCalls::new(seed, number, spec.witness_addresses(number)),
            cpu,
            state: Arc::new(SimulatedHostState {
                seed,
                trace,
                connections,
                config: Mutex::new(config(spec, number)),
                bucket: spec.has_archive(number).then(|| bucket.clone()),
                storage,
                incarnation: AtomicU32::new(0),
                process: Mutex::new(ProcessState {
                    rate_per_mille: 1000,
                    ..ProcessState::default()
                }),
            }),
        }
    }

    /// Runs one process. The future never completes: after the process has ended by itself, the
    /// host stays without a process and keeps the reason.
    pub(crate) async fn run(self) -> turmoil::Result {
        let incarnation = self.state.incarnation.fetch_add(1, Ordering::Relaxed);
        let seed = Rng::derive(
            self.state.seed,
            "process",
            u64::from(self.number) << 32 | u64::from(incarnation),
        )
        .next_u64();
        let (commands, mut waiting) = mpsc::unbounded_channel();
        let clock = {
            let mut process = self.state.process.lock();
            let now_ms = now_ms();
            let wall_ms = (EPOCH_MS + now_ms).saturating_add_signed(process.wall_offset_ms);
            let rate = per_mille_to_rate(process.rate_per_mille);
            let clock = Arc::new(NodeClock::simulated(wall_ms, rate));
            process.clock = Some(Arc::clone(&clock));
            process.commands = Some(commands);
            process.ended = None;
            self.cpu.start(Arc::clone(&clock));
            clock
        };
        let scope = Scope::simulated(seed, Arc::clone(&clock));
        let node = scope.run(Box::pin(self.clone().run_node()));
        let mut node = std::pin::pin!(node);
        let ended = loop {
            tokio::select! {
                biased;
                Some(order) = waiting.recv() => match order {
                    HostCommand::SetRate { per_mille } => clock.set_rate(per_mille_to_rate(per_mille)),
                    HostCommand::ReadStatus(response) => {
                        #[expect(clippy::disallowed_methods, reason = "it runs on the node's clock")]
                        let status = async { self.consensus().map(|consensus| consensus.cluster.status()) };
                        let status = Scope::simulated(seed, Arc::clone(&clock)).run(status).await;
                        let _is_awaited = response.send(status);
                    }
                },
                ended = &mut node => break ended,
            }
        };
        self.state.trace.record("ended", self.number, &[], ended.as_bytes());
        let node = {
            let mut process = self.state.process.lock();
            (process.ended, process.is_end_new) = (Some(ended), true);
            process.node.take()
        };
        drop(node);
        std::future::pending().await
    }

    async fn run_node(self) -> String {
        let state = &self.state;
        let net = SimulatedNet::new(self.number, state.trace.clone())
            .with_connections(state.connections.clone());
        let bucket = state.bucket.as_ref().filter(|_bucket| self.config().archive.is_some());
        let archive = bucket.map(|bucket| Arc::new(bucket.for_host(self.number)) as _);
        let world = World {
            log_disk: self.disk.handle(),
            snapshot_disk: self.disk.handle(),
            net: Arc::new(net.with_failures(self.witness_calls.clone())),
            history: Arc::new(MemoryHistory::default()),
            archive,
            buggify: self.hook.buggify(),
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
        let state = &self.state;
        let config = self.config().clone();
        let listeners = Listeners::bind(world.net.as_ref(), &config).await?;
        let started = |node: Option<&StartedNode>| {
            // Dropped outside the lock.
            let _former = std::mem::replace(&mut self.state.process.lock().node, node.cloned());
        };
        let (stop, stop_requested) = oneshot::channel();
        self.state.process.lock().stop = Some(stop);
        let shutdown = async {
            if stop_requested.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let storage = state.storage.clone();
        run_observed(world, listeners, config, storage, started, shutdown).await
    }

    /// Sets how the node finds its cluster, from its next start on.
    pub(crate) fn set_bootstrap(&self, mode: BootstrapMode) {
        self.config().birth = mode;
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

    pub(super) fn config(&self) -> MutexGuard<'_, Config> {
        self.state.config.lock()
    }

    /// The consensus of the running process.
    pub(crate) fn consensus(&self) -> Option<LocalNode> {
        self.state.process.lock().node.as_ref().map(|node| node.consensus.clone())
    }

    /// Asks the process for its status in the next step. Outside its runtime, the parts of a status that
    /// depend on time would be judged by the real clock.
    pub(crate) fn request_status(&self) -> oneshot::Receiver<Option<Status>> {
        let (response, status) = oneshot::channel();
        if let Some(commands) = &self.state.process.lock().commands {
            // The receiver is gone if the process has already ended.
            let _ = commands.send(HostCommand::ReadStatus(response));
        }
        status
    }

    /// Its repair.
    pub(crate) fn repairs(&self) -> Option<Repairs> {
        self.state.process.lock().node.as_ref().map(|node| node.repairs.clone())
    }

    /// Why the process ended by itself; `None` if it did not.
    pub(crate) fn ended(&self) -> Option<String> {
        self.state.process.lock().ended.clone()
    }

    /// Why the process ended by itself, once.
    pub(crate) fn take_end(&self) -> Option<String> {
        let mut process = self.state.process.lock();
        std::mem::take(&mut process.is_end_new).then(|| process.ended.clone()).flatten()
    }

    pub(crate) fn incarnation(&self) -> u32 {
        self.state.incarnation.load(Ordering::Relaxed)
    }

    /// Drops the handles of the process before it is killed.
    pub(crate) fn forget_process(&self) {
        let (node, clock, commands, stop) = {
            let mut process = self.state.process.lock();
            let commands = (process.commands.take(), process.stop.take());
            (process.node.take(), process.clock.take(), commands.0, commands.1)
        };
        drop((node, clock, commands, stop));
        self.cpu.end();
    }

    /// Tells the process to shut down.
    pub(crate) fn request_stop(&self) {
        let stop = self.state.process.lock().stop.take();
        if let Some(stop) = stop {
            // The receiver is gone if the process has already ended.
            let _ = stop.send(());
        }
    }

    /// Called at the beginning of each simulation step.
    pub(crate) fn step_begins(&self) {
        if let Some(clock) = &self.state.process.lock().clock {
            clock.allow_polls(POLLS_OF_A_STEP_MAX);
        }
        self.cpu.step_begins();
    }

    /// The panic message of the process, if it panicked.
    pub(crate) fn panicked(&self) -> Option<String> {
        self.state.process.lock().clock.as_ref()?.panicked()
    }

    /// Pauses or resumes the process, and any later one.
    pub(crate) fn stop(&self, is_stopped: bool) {
        self.cpu.stop(is_stopped);
    }

    /// Changes the wall clock of the running process and of all later ones.
    pub(crate) fn jump_wall_ms(&self, by_ms: i64) {
        let mut process = self.state.process.lock();
        process.wall_offset_ms += by_ms;
        if let Some(clock) = &process.clock {
            clock.jump_wall_ms(by_ms);
        }
    }

    /// Changes the wall clock of the running process only.
    pub(crate) fn correct_wall_ms(&self, by_ms: i64) {
        if let Some(clock) = &self.state.process.lock().clock {
            clock.jump_wall_ms(by_ms);
        }
    }

    /// Sets the clock rate to `per_mille` thousandths of real time, for the running process and all
    /// later ones.
    pub(crate) fn set_rate_per_mille(&self, per_mille: u64) {
        let mut process = self.state.process.lock();
        process.rate_per_mille = per_mille;
        if let Some(commands) = &process.commands {
            // The receiver is gone if the process has already ended.
            let _ = commands.send(HostCommand::SetRate { per_mille });
        }
    }
}

fn per_mille_to_rate(per_mille: u64) -> f64 {
    let per_mille = u32::try_from(per_mille).unwrap_or(u32::MAX);
    f64::from(per_mille) / 1000.0
}
