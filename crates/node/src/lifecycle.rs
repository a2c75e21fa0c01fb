//! The life cycle of a node, from locking its data directory to releasing it.
//!
//! The order matters. The directory is locked and the sockets are bound first, because their errors
//! need an operator and nothing has changed yet. Consensus starts next, then the HTTP server. The
//! shutdown runs in reverse: the server refuses new requests while leadership is transferred,
//! running requests finish with the next leader, then consensus stops. After the failure of a
//! critical task any of these steps may hang, so the shutdown gets a short time limit.
//! [`start`] starts consensus, also on damaged files, and [`restarts`] runs the node again when a
//! repair needs that.

mod last_write;
mod memory_check;
mod restarts;
mod start;

use std::{convert::Infallible, fmt, future::Future, io, pin::Pin, sync::Arc, time::Duration};

use mainstay_consensus::{BootstrapMode, Consensus};
use mainstay_console::Console;
use mainstay_disaster_recovery::{Archiver, PairHandle, Sites};
use mainstay_etcd::EtcdApi;
use mainstay_etcd_migration::data_dir::{DataDirKind, layout::data_dir_of};
use mainstay_fault_injection::FaultInjector;
use mainstay_http::{
    AppState, ClientPortState, Connections, Dispatcher, Server, reject_while_starting,
};
use mainstay_monitoring::{
    Metrics, MonitoredNode, Reliability, SledHistory, VERSION, monitor, record_last_run,
};
use mainstay_repair::{Repairs, StartRepairOptions};
use mainstay_replica::{shared_store::AppliedPosition, write_gate::WriteGate};
use mainstay_service::{InFlightLimits, Service};
use mainstay_storage::{StorageOptions, ValueOptions};
use mainstay_world::{
    Buggify, Instant, Net, RealNet, Scope, TaskSupervisor, World, restarted, task_supervisor,
    with_causes,
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::watch,
};
use tracing::{error, info, warn};

pub use self::start::StartedNode;
use self::{
    last_write::last_write,
    restarts::{KeptSockets, Sockets},
    start::Start,
};
use crate::{
    config::{Config, MetricsAccess, RuntimeKind},
    default_quota::default_quota_bytes,
    enforced_settings, etcd_readiness,
    join::{JoinError, claim::claim, join, scale_down},
    listeners::{Listeners, bound_address, probe_listener},
    removed_node::reset_if_removed,
    run_error::RunError,
    sole_member, systemd, ticker,
    tls::{NodeTls, client_net},
    wiring::{archive, drills, etcd_data, proposed_options, sites},
};

/// The time limit for running requests to finish after the node was told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(30);

/// The same before a restart or after a critical task has failed, and the time limit of the whole
/// shutdown after such a failure.
const FAILED_DRAIN_MAX: Duration = Duration::from_millis(500);
const FAILED_STOP_MAX: Duration = Duration::from_secs(3);

/// The time limit of the shutdown before a restart, after which the run ends as in a crash.
const RESTART_STOP_MAX: Duration = Duration::from_secs(10);

/// How long a node continues to serve reads from memory after its storage failed.
const STORAGE_FAILED_MAX: Duration = Duration::from_secs(60);

/// Why a node ended in an orderly way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExitReason {
    /// It was told to stop.
    Requested,
    /// Its storage failed. A supervisor should restart it.
    StorageFailed {
        /// The error.
        why: String,
    },
    /// The cluster removed it. Restarting it with the same directory has no use.
    Removed,
}

impl ExitReason {
    /// The exit code of a process that runs one node: 74 (`EX_IOERR` of sysexits.h) if the storage
    /// failed, otherwise 0.
    #[must_use]
    pub const fn exit_code(&self) -> u8 {
        match self {
            Self::Requested | Self::Removed => 0,
            Self::StorageFailed { .. } => 74,
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Requested => formatter.write_str("it was told to stop"),
            Self::StorageFailed { why } => write!(formatter, "its storage failed: {why}"),
            Self::Removed => formatter.write_str("the cluster removed it"),
        }
    }
}

/// Builds the tokio runtime for a process that runs one node.
///
/// # Errors
/// If the OS cannot provide a thread or an event queue.
pub fn runtime(kind: RuntimeKind) -> io::Result<Runtime> {
    match kind {
        RuntimeKind::CurrentThread => Builder::new_current_thread().enable_all().build(),
        RuntimeKind::MultiThread => {
            let mut builder = Builder::new_multi_thread();
            // A task in the LIFO slot waits for one worker thread even if other threads are idle.
            #[cfg(tokio_unstable)]
            builder.disable_lifo_slot();
            builder.enable_all().build()
        }
    }
}

/// The future of a running node. Its output is the reason why the node ended or could not start.
///
/// It is boxed so that it is compiled in this crate only: the future of an `async fn` is compiled
/// again in every crate that awaits it, and this one contains the whole node.
pub type NodeFuture<'a> = Pin<Box<dyn Future<Output = Result<ExitReason, RunError>> + Send + 'a>>;

/// The earlier name of [`NodeFuture`].
#[deprecated = "renamed to `NodeFuture`"]
pub type Life<'a> = NodeFuture<'a>;

/// The node stops when this future completes.
type ShutdownSignal<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Is called with the node after each start, and with `None` before a restart.
type StartObserver<'a> = Box<dyn FnMut(Option<&StartedNode>) + Send + 'a>;

/// What all runs of a node have in common.
struct NodeSetup<'a> {
    config: Config,
    tls: NodeTls,
    /// Only in a development cluster.
    faults: Option<FaultInjector>,
    storage: StorageOptions,
    observe: StartObserver<'a>,
    shutdown: ShutdownSignal<'a>,
}

/// How one run of a node has ended.
enum RunEnd {
    Exit(ExitReason),
    /// A repair needs another run. The channel closes when the store of this one is freed.
    Restart(watch::Receiver<AppliedPosition>),
}

/// Runs a node on this machine until `shutdown` completes or its storage fails.
///
/// # Errors
/// [`RunError`] if the node cannot start or join, or if a critical task fails.
pub fn run<'a>(config: Config, shutdown: impl Future<Output = ()> + Send + 'a) -> NodeFuture<'a> {
    run_boxed(config, Box::pin(shutdown))
}

fn run_boxed(config: Config, shutdown: ShutdownSignal<'_>) -> NodeFuture<'_> {
    Box::pin(Scope::production().run(Box::pin(open_and_run(config, shutdown))))
}

async fn open_and_run(
    mut config: Config,
    shutdown: ShutdownSignal<'_>,
) -> Result<ExitReason, RunError> {
    for warning in &config.warnings {
        warn!("{warning}");
    }
    systemd::notify(systemd::SystemdState::Starting);
    config.data_dir = data_dir_of(&config.data_dir).to_path_buf();
    let (node_dir, lock) = Box::pin(etcd_data::lock_node_dir(&config)).await?;
    let last_run = last_write(&node_dir);
    Box::pin(memory_check::check(&node_dir, mainstay_world::memory_bytes_max())).await?;
    sole_member::resume_force(&node_dir, &lock)?;
    if config.quota_bytes.is_none() {
        config.quota_bytes = Some(default_quota_bytes(&node_dir));
    }
    let faults = config.injected_faults.clone();
    let faults = faults.map(|path| FaultInjector::follow(path, config.name.clone()));
    let mut net: Arc<dyn Net> = Arc::new(RealNet);
    if let Some(faults) = &faults {
        net = faults.net(net, config.client_addr.clone());
    }
    let tls = NodeTls::open(&config, &net)?;
    sole_member::force_if_asked(&config, &node_dir, &lock, &net).await?;
    let [log_disk, snapshot_disk] = etcd_data::start_disks(&config, &node_dir)?;
    if let BootstrapMode::BootstrapOrJoin(..) = &config.birth {
        reset_if_removed(&node_dir, &log_disk).await?;
    }
    if etcd_data::check(&mut config, &log_disk).await? == DataDirKind::Native {
        sole_member::bootstrap_by_default(&mut config, &log_disk).await;
    }
    let history = Arc::new(SledHistory::open(&node_dir.join("history")).await);
    record_last_run(history.as_ref(), last_run);
    let world = World {
        log_disk,
        snapshot_disk,
        net: client_net(&config, net)?,
        history: Arc::clone(&history) as _,
        archive: archive::open_store(&config, faults.as_ref())?,
        buggify: Buggify::none(),
    };
    let listeners = Listeners::bind_with_tls(world.net.as_ref(), &config, &tls).await?;
    let shutdown = Box::pin(async {
        shutdown.await;
        systemd::notify(systemd::SystemdState::Stopping);
    });

    let observe = Box::new(|started: Option<&StartedNode>| {
        if started.is_some() {
            systemd::notify(systemd::SystemdState::Ready);
        }
    });
    let storage = StorageOptions::default();
    let setup = NodeSetup { config, tls, faults, storage, observe, shutdown };
    let ended = Box::pin(restarts::run(world, listeners, setup)).await;
    history.close().await;
    ended
}

/// Runs a node in `world` on bound sockets until `shutdown` completes or its storage fails. The
/// caller provides the scope and holds the lock of the data directory.
///
/// # Errors
/// As [`run`].
pub fn run_in<'a>(
    world: World,
    listeners: Listeners,
    config: Config,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> NodeFuture<'a> {
    run_observed(world, listeners, config, StorageOptions::default(), |_started| {}, shutdown)
}

/// Like [`run_in`], with configurable log sizes. `observe` is called with the node after each
/// start, so that simulations can inspect it, and with `None` when it must let go
/// of it for a restart.
///
/// # Errors
/// As [`run`].
pub fn run_observed<'a>(
    world: World,
    listeners: Listeners,
    config: Config,
    storage: StorageOptions,
    observe: impl FnMut(Option<&StartedNode>) + Send + 'a,
    shutdown: impl Future<Output = ()> + Send + 'a,
) -> NodeFuture<'a> {
    let observe = Box::new(observe);
    let shutdown = Box::pin(shutdown);
    observed(
        world,
        listeners,
        NodeSetup { config, tls: NodeTls::default(), faults: None, storage, observe, shutdown },
    )
}

fn observed(world: World, listeners: Listeners, setup: NodeSetup<'_>) -> NodeFuture<'_> {
    Box::pin(restarts::run(world, listeners, setup))
}

/// Lets the tasks of a node end, however the future of the node does.
struct ExpectEndsOnDrop(TaskSupervisor);

impl Drop for ExpectEndsOnDrop {
    fn drop(&mut self) {
        self.0.expect_ends();
    }
}

/// Runs a node, for at most a short time after a critical task has failed.
async fn run_supervised(
    world: World,
    sockets: Sockets,
    kept: &KeptSockets,
    setup: &mut NodeSetup<'_>,
) -> Result<RunEnd, RunError> {
    let mut node = Box::pin(start_and_serve(world, sockets, kept, setup));
    // Declared after `node`, so that it is dropped before the handles whose end makes tasks return.
    let tasks = ExpectEndsOnDrop(task_supervisor());
    let failure = tokio::select! {
        biased;
        ended = &mut node => match tasks.0.first_critical_failure() {
            Some(failure) => failure,
            None => return ended,
        },
        failure = tasks.0.critical_failure() => {
            let _in_time = mainstay_world::timeout(FAILED_STOP_MAX, &mut node).await;
            failure
        }
    };
    Err(RunError::Task(failure))
}

async fn start_and_serve(
    mut world: World,
    sockets: Sockets,
    kept: &KeptSockets,
    setup: &mut NodeSetup<'_>,
) -> Result<RunEnd, RunError> {
    let NodeSetup { config, tls, faults, storage, observe, shutdown } = setup;
    let config = &*config;
    let started = Instant::now();
    let reliability =
        Reliability::open(config.name.clone(), config.reliability.clone(), &mut world)?;
    let witness_user = sites::witness_user(config)?;
    let mut options = consensus_options(config, &world, &sockets, storage.clone());
    let Sockets { mut client, mut peer, probes } = sockets;
    let probes = probe_listener(probes, config);
    let mut probing = probes.serve();
    let client_addr = bound_address(&client, &config.client_addr);
    let peer_addr = bound_address(&peer, &config.peer_addr);
    let floor = archive::floor(config);
    options.archive_floor = floor.clone();
    let repair_options = StartRepairOptions {
        mode: config.repair,
        archive: archive::log_copy(config, &world),
        ..StartRepairOptions::default()
    };
    let waiting = repair_options.waiting.subscribe();
    probes.explain_with(waiting.clone());
    let starting = Box::pin(async {
        let world = tls.world_of_peers(&world);
        let store = etcd_data::convert_if_due(config, &options, &world, &mut peer).await?;
        let start = Start {
            data_dir: config.data_dir.clone(),
            options,
            repair_options,
            scrub_options: config.scrub,
            rebuild_patience: config.join_timeout,
            world,
            peer_listener: peer,
            store,
        };
        let started = start.run().await?;
        etcd_data::fence_etcd_off(config).map(|()| started)
    });
    let started_node = tokio::select! {
        biased;
        () = shutdown.as_mut() => return Ok(RunEnd::Exit(ExitReason::Requested)),
        started = starting => started?,
        never = reject_while_starting(&mut client, Some(waiting)) => match never {},
        never = &mut probing => match never {},
    };
    observe(Some(&started_node));
    let consensus = started_node.consensus.clone();
    let archiver = archive::start(config, &world, &consensus, floor);
    let sites = archiver
        .clone()
        .map(|archiver| sites::start(config, &world, &consensus, archiver, witness_user));
    let (node, connections) =
        start_apis(config, &world, started_node, sites, reliability, tls, started)?;
    let administers = config.security.console_administers;
    let name = config.cluster_name.clone();
    let console = Console::new(Arc::clone(&node), administers, name, faults.clone());
    let pages = config.origin_policy();
    let ports = config.port_policy();
    let dispatcher = Dispatcher::new(Arc::clone(&node), console.pages(), pages, ports);
    let server =
        Server::start(Box::new(client), Arc::clone(&dispatcher), connections, consensus.clone());
    probes.attach(dispatcher);
    log_start(config, &consensus, &client_addr, &peer_addr);
    let tasks = &node.reliability.tasks;
    let reason = tokio::select! {
        biased;
        failure = tasks.critical_failure() => Err(RunError::Task(failure)),
        reason = wait_for_exit(&consensus, &node.repairs, shutdown) => Ok(RunEnd::Exit(reason)),
        () = node.repairs.restart_needed() => Ok(RunEnd::Restart(consensus.applied())),
        Err(error) = join_if_needed(&consensus, &world, config), if !node.repairs.is_rejoining() => Err(RunError::Join(error)),
        never = run_loops(&node, &consensus, &console, config) => match never {},
        never = &mut probing => match never {},
    };
    log_stop(&reason);
    let is_restart = matches!(reason, Ok(RunEnd::Restart(_)));
    if !is_restart {
        drop(kept.release());
    }
    tokio::select! {
        biased;
        () = stop(&node, &consensus, &server, archiver, is_restart) => {}
        () = mainstay_world::sleep(RESTART_STOP_MAX), if is_restart => {}
        never = probing => match never {},
    }
    reason
}

/// Starts what serves clients on top of consensus. Also returns the table of their connections.
fn start_apis(
    config: &Config,
    world: &World,
    StartedNode { consensus, repairs }: StartedNode,
    sites: Option<Sites>,
    reliability: Arc<Reliability>,
    tls: &NodeTls,
    started: Instant,
) -> Result<(Arc<AppState>, Arc<Connections>), RunError> {
    let service = start_service(config, world, &consensus)?;
    let connections = Arc::new(Connections::new(world.net.connections_max()));
    let etcd = EtcdApi::new(
        service.clone(),
        consensus.clone(),
        config.watch_progress_interval,
        tls.peer_scheme(),
        config.etcd_request_bytes_max,
    );
    drills::start(config, sites.as_ref(), &reliability.drills);
    let requests = Arc::default();
    let urls = consensus.own_record().client_urls;
    let observed = MonitoredNode {
        reliability: &reliability,
        service: &service,
        consensus: &consensus,
        repairs: &repairs,
        requests: &requests,
        etcd: &etcd,
        sites: sites.as_ref(),
    };
    let counted = Arc::clone(&connections);
    let tls = tls.clone();
    let metrics = Metrics::new(observed, started, move || counted.counts(), move || tls.reports());
    let node = Arc::new(AppState {
        port: ClientPortState::new(consensus.clone(), service.body_budget().clone()),
        service,
        etcd,
        requests,
        metrics,
        repairs,
        are_metrics_public: config.security.metrics_access == MetricsAccess::All,
        archive: archive::access(config),
        reliability,
        examiner: mainstay_http::Examiner::new(Arc::clone(&world.net), &urls),
        pair: PairHandle::start(consensus.clone(), sites.clone()),
        sites,
    });
    Ok((node, connections))
}

fn start_service(
    config: &Config,
    world: &World,
    consensus: &Consensus,
) -> Result<Service, RunError> {
    let service = Service::start(consensus.clone(), world, InFlightLimits::default());
    service.set_token_policy(config.security.auth_token.policy());
    service.set_member_list_public(config.security.is_member_list_public);
    service.set_protection(config.protection.clone())?;
    Ok(service)
}

fn log_start(config: &Config, consensus: &Consensus, client_addr: &str, peer_addr: &str) {
    let status = consensus.status();
    info!(
        name = config.name,
        node_id = status.node_id,
        cluster_id = status.cluster_id,
        %client_addr,
        %peer_addr,
        data_dir = %config.data_dir.display(),
        version = VERSION,
        "the node has started"
    );
}

fn log_stop(reason: &Result<RunEnd, RunError>) {
    let reason = match reason {
        Ok(RunEnd::Exit(reason)) => reason.to_string(),
        Ok(RunEnd::Restart(_)) => "a repair starts it again".to_owned(),
        Err(error) => with_causes(error),
    };
    info!(reason, "the node is stopping");
}

/// Joins the cluster that the configuration names, if this node has to.
async fn join_if_needed(
    consensus: &Consensus,
    world: &World,
    config: &Config,
) -> Result<(), JoinError> {
    if let BootstrapMode::Claim(peers) = &config.birth {
        return claim(consensus, peers, config.join_timeout).await;
    }
    let Some(urls) = config.birth.join_url() else { return Ok(()) };
    let mut urls: Vec<String> = urls.split(',').map(str::to_owned).collect();
    // A founder joins only if the others are in a cluster without it. It asks them, too, because
    // the option that all nodes share may name only itself.
    if config.birth.is_founder(&config.name) {
        let mut excluded = consensus.excluded_from_bootstrap();
        let Ok(founders) = excluded.wait_for(Option::is_some).await.map(|urls| urls.clone()) else {
            return Ok(());
        };
        let scheme =
            if urls.iter().any(|url| url.starts_with("https")) { "https:" } else { "http:" };
        urls.extend(founders.into_iter().flatten().filter(|url| url.starts_with(scheme)));
    }
    let user = config.join_user_file.as_deref();
    join(consensus, Arc::clone(&world.net), &urls, config.join_timeout, user).await
}

/// The background loops that run in the task of the node, until it stops.
async fn run_loops(
    node: &AppState,
    consensus: &Consensus,
    console: &Console,
    config: &Config,
) -> Infallible {
    tokio::join!(
        biased;
        restarted("scaling-down", || scale_down::run(consensus, &config.birth)),
        restarted("switchover-drills", || drills::run_switchovers(config, node.sites.as_ref(), &node.reliability)),
        restarted("enforced-settings", || enforced_settings::run(consensus)),
        restarted("sampling", || ticker::run(node, consensus, console)),
        etcd_readiness::log_when_ready(consensus, config),
        monitor::run(node.observed(consensus), &node.metrics),
    );
    std::future::pending().await
}

async fn stop(
    node: &AppState,
    consensus: &Consensus,
    server: &Server,
    archiver: Option<Archiver>,
    is_restart: bool,
) {
    let tasks = &node.reliability.tasks;
    tasks.expect_ends();
    let is_hurried = is_restart || tasks.first_critical_failure().is_some();
    let within = if is_hurried { FAILED_DRAIN_MAX } else { DRAIN_MAX };
    let (unfinished, ()) = tokio::join!(server.stop(within), consensus.step_down());
    if unfinished > 0 {
        warn!(unfinished, "requests were left unfinished after the time to finish them");
    }
    monitor::finish(node.observed(consensus));
    if let Some(archiver) = archiver {
        archiver.stop().await;
    }
    consensus.shutdown().await;
    info!("the node has stopped");
}

/// Waits until the node is told to stop, is removed from the cluster, or has served reads from
/// memory for the time limit after a storage failure. The only copy of the store has no such limit.
async fn wait_for_exit(
    consensus: &Consensus,
    repairs: &Repairs,
    shutdown: &mut ShutdownSignal<'_>,
) -> ExitReason {
    let mut failure = consensus.storage_failure();
    let failed = async {
        loop {
            let why = failure.borrow_and_update().clone();
            match why {
                Some(why) => return why,
                // The channel closes when consensus has ended without a failure. Then only
                // `shutdown` ends the node.
                None if failure.changed().await.is_err() => std::future::pending().await,
                None => {}
            }
        }
    };
    let mut removal = consensus.removal();
    let why = tokio::select! {
        biased;
        () = shutdown.as_mut() => return ExitReason::Requested,
        why = failed => why,
        Ok(_removed) = removal.wait_for(|removed| *removed) => {
            warn!("the cluster removed this node, so it ends");
            return ExitReason::Removed;
        }
    };
    error!(%why, "the storage failed; reads go on from memory for a while, then the node exits unless it has the only copy");
    // Whether the time limit or `shutdown` comes first, the exit code makes the supervisor restart
    // the node.
    let may_end = async {
        mainstay_world::sleep(STORAGE_FAILED_MAX).await;
        repairs.may_end().await;
    };
    tokio::select! {
        biased;
        () = shutdown.as_mut() => {}
        () = may_end => {}
    }
    ExitReason::StorageFailed { why }
}

fn consensus_options(
    config: &Config,
    world: &World,
    sockets: &Sockets,
    storage: StorageOptions,
) -> mainstay_consensus::Options {
    let client_addr = &bound_address(&sockets.client, &config.client_addr);
    let peer_addr = &bound_address(&sockets.peer, &config.peer_addr);
    let or_bound = |configured: &str, bound: &str| {
        if configured.is_empty() { bound.to_owned() } else { configured.to_owned() }
    };
    let client_urls = if config.advertise_client_urls.is_empty() {
        vec![config.default_client_url(client_addr)]
    } else {
        config.advertise_client_urls.clone()
    };
    let memory = config.protection.memory_limit();
    let default_cache_bytes = storage.values.cache_bytes.min(memory.value_cache_bytes());
    let cache_bytes = config.value_cache_bytes.unwrap_or(default_cache_bytes);
    let compress_len_min = storage.values.compress_len_min.filter(|_len| config.compression);
    let values = ValueOptions { cache_bytes, compress_len_min, ..storage.values };
    let probe_interval_max = storage.probe_interval_max.filter(|_max| config.disk_probe);
    mainstay_consensus::Options {
        name: config.name.clone(),
        peer_address: or_bound(&config.advertise_peer_addr, peer_addr),
        peer_urls: config.advertise_peer_urls.clone(),
        client_urls,
        zone: config.zone.clone(),
        preferred_zone: config.preferred_zone.clone(),
        site: config.site.clone(),
        version: VERSION.to_owned(),
        bootstrap: config.birth.clone(),
        settings: config.settings(),
        storage: StorageOptions {
            cache_bytes: storage.cache_bytes.min(memory.log_cache_bytes()),
            probe_interval_max,
            values,
            revision_compaction_interval: config.revision_compaction_interval,
            ..storage
        },
        memory,
        archive_floor: mainstay_consensus::ArchiveFloor::default(),
        gate: WriteGate::new(proposed_options::of(config, world), config.sites.begins_as_standby),
        versions: config.versions,
    }
}
