//! The state of a node's budgets, alerts, circuit breakers and exporters, and the report of
//! `GET /reliability`.
//!
//! Nothing here is on the path of a request, needs a quorum or changes what the node does. Once a
//! second it collects what requests have left in counters and buffers.
//!
//! Start reading at [`crate::monitor::run`].

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mainstay_api::{BudgetKind, CircuitBreaker, ErrorBudget, HealthMonitor, Warnings};
use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_etcd::EtcdApi;
use mainstay_resilience::Counts;
use mainstay_service::Service;
use mainstay_world::{Buggify, History, TaskSupervisor, World, task_supervisor, wall_clock_ms};
use parking_lot::{Mutex, MutexGuard};

use crate::{
    alerts::{
        Alerts,
        webhooks::{self, SigningKey, Webhook},
    },
    config::ReliabilityConfig,
    drill_log::DrillLog,
    outbound::{Dependency, HttpReceiver, ReceiverError, guard, read_authorization},
    request_counters::RequestCounters,
    slo::{availability::AvailabilityCounter, ledger::SloLedger, write_latency::WriteLatency},
    traces::TraceExporter,
    warnings::{self, Forecaster},
};

/// The budgets, alerts and dependencies of a node.
pub struct Reliability {
    pub(crate) node: String,
    pub(crate) config: ReliabilityConfig,
    /// The restore drills.
    pub drills: Arc<DrillLog>,
    /// The node's local history.
    pub history: Arc<dyn History>,
    /// The background tasks.
    pub tasks: TaskSupervisor,
    /// Shows a simulation what the node says of its health.
    pub(crate) buggify: Buggify,
    archive: Option<Arc<Dependency>>,
    pub(crate) webhooks: Vec<Webhook>,
    pub(crate) exporter: Option<TraceExporter>,
    state: Mutex<MonitorState>,
}

/// The parts of a node that the monitor reads.
#[derive(Clone, Copy)]
pub struct MonitoredNode<'a> {
    /// The budgets, alerts and dependencies.
    pub reliability: &'a Arc<Reliability>,
    /// The service, for its load and its write mode.
    pub service: &'a Service,
    /// The replicated log.
    pub log: &'a Log,
    /// This node's store.
    pub replica: &'a Replica,
    /// The members and the leader.
    pub cluster: &'a Cluster,
    /// The counters of the native API.
    pub requests: &'a Arc<RequestCounters>,
    /// The etcd API, which counts its own calls.
    pub etcd: &'a EtcdApi,
}

/// What the loops of the monitor update.
pub(crate) struct MonitorState {
    pub(crate) ledger: SloLedger,
    pub(crate) alerts: Alerts,
    pub(crate) latency: WriteLatency,
    pub(crate) intervals: AvailabilityCounter,
    pub(crate) forecaster: Forecaster,
}

impl Reliability {
    /// Reads what earlier runs have recorded, and puts the object store of `world` behind its
    /// breaker. Makes no call, so a receiver that is down does not prevent the node from starting.
    pub fn open(
        node: String,
        config: ReliabilityConfig,
        world: &mut World,
    ) -> Result<Arc<Self>, ReceiverError> {
        let archive = world.archive.as_mut().map(|store| guard(store, config.breaker.failures));
        let key = secret("webhook_secret_file", &config.webhook_secret_file, SigningKey::read)?;
        let file = &config.webhook_authorization_file;
        let authorization = secret("webhook_authorization_file", file, read_authorization)?;
        let mut webhooks = Vec::new();
        for (name, url) in webhooks::NAMES.into_iter().zip(&config.webhook_urls) {
            let receiver = HttpReceiver::new(name, url, authorization.clone(), config.breaker)?;
            let history = Arc::clone(&world.history);
            webhooks.push(Webhook::new(
                name,
                receiver,
                config.webhook_format,
                key.clone(),
                history,
            ));
        }
        let file = &config.trace_authorization_file;
        let authorization = secret("trace_authorization_file", file, read_authorization)?;
        let collector = config.trace_url.as_ref();
        let collector =
            collector.map(|url| HttpReceiver::new("traces", url, authorization, config.breaker));
        let exporter = collector.transpose()?.map(TraceExporter::new);
        let state = Mutex::new(MonitorState {
            ledger: SloLedger::load(Arc::clone(&world.history)),
            alerts: Alerts::load(Arc::clone(&world.history)),
            latency: WriteLatency::new(
                config.latency_budget,
                config.latency_budget_adds_commit_time,
            ),
            intervals: AvailabilityCounter::default(),
            forecaster: Forecaster::new(),
        });
        let drills = Arc::new(DrillLog::new(Arc::clone(&world.history)));
        let (history, tasks) = (Arc::clone(&world.history), task_supervisor());
        Ok(Arc::new(Self {
            node,
            config,
            drills,
            history,
            tasks,
            buggify: world.buggify.clone(),
            archive,
            webhooks,
            exporter,
            state,
        }))
    }

    /// Everything that the node knows about its reliability.
    pub fn report(&self) -> mainstay_api::Reliability {
        let (error_budgets, breakers) = (self.error_budgets(), self.breakers());
        let state = self.state();
        mainstay_api::Reliability {
            node: self.node.clone(),
            alerts: state.alerts.firing(),
            monitor: HealthMonitor {
                interval_ms: self.config.check_interval.as_millis().try_into().unwrap_or(u64::MAX),
                uptime: state.ledger.uptime(wall_clock()),
                checks: state.ledger.checks(),
            },
            error_budgets,
            latency_budgets: vec![state.latency.report()],
            breakers,
        }
    }

    /// The slow voters, the resources of this node that run out, and its preferred zone.
    pub fn warnings(&self, replica: &Replica, cluster: &Cluster) -> Warnings {
        let forecasts = self.state().forecaster.forecasts();
        warnings::report(replica, cluster, forecasts)
    }

    /// The systems that this node calls.
    pub fn dependencies(&self) -> impl Iterator<Item = &Dependency> {
        let webhooks = self.webhooks.iter().map(|webhook| &webhook.receiver.dependency);
        let collector = self.exporter.iter().map(|exporter| &exporter.receiver.dependency);
        self.archive.as_deref().into_iter().chain(webhooks).chain(collector)
    }

    /// The circuit breakers of those systems.
    pub fn breakers(&self) -> Vec<CircuitBreaker> {
        self.dependencies().map(Dependency::report).collect()
    }

    /// The error budgets of the last 30 days.
    pub fn error_budgets(&self) -> Vec<ErrorBudget> {
        let ReliabilityConfig { availability_objective, latency_objective, .. } = self.config;
        self.state().ledger.error_budgets(availability_objective, latency_objective, wall_clock())
    }

    /// The requests that each budget has counted.
    pub fn counted_requests(&self) -> [(BudgetKind, Counts); 2] {
        self.state().ledger.recorded()
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, MonitorState> {
        self.state.lock()
    }
}

/// Reads the file that `option` names, if it is set.
fn secret<T>(
    option: &str,
    file: &Option<PathBuf>,
    read: fn(&Path) -> io::Result<T>,
) -> Result<Option<T>, ReceiverError> {
    let Some(path) = file else { return Ok(None) };
    read(path).map(Some).map_err(|error| {
        let source = io::Error::new(error.kind(), format!("option {option}: {error}"));
        ReceiverError::Secret { path: path.clone(), source }
    })
}

/// The time since 1970.
pub(crate) fn wall_clock() -> Duration {
    Duration::from_millis(wall_clock_ms())
}
