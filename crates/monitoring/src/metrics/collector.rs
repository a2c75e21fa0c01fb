//! Collects all metrics at each scrape: those of requests are kept in this crate, the others are
//! read from the crates that own them.

use std::{fmt, sync::Arc, time::Duration};

use mainstay_api::CertificateReport;
use mainstay_consensus::{Cluster, Log, ReadOnlyReason, Replica, Role};
use mainstay_disaster_recovery::Sites;
use mainstay_etcd::{ETCD_VERSION, EtcdApi};
use mainstay_kv::Store;
use mainstay_repair::Repairs;
use mainstay_service::Service;
use mainstay_world::Instant;
use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

use crate::{
    VERSION,
    metrics::{
        file_descriptors,
        page::{Histogram, MetricsEncoder},
    },
    process,
    reliability_state::Reliability,
    request_counters::RequestCounters,
};

/// The connections of clients.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionCounts {
    /// How many are open.
    pub open: usize,
    /// How many may be open.
    pub max: usize,
    /// How many were refused, because there were too many.
    pub refused: u64,
}

/// The sources of all metrics.
pub(super) struct NodeMetricsCollector {
    pub(super) service: Service,
    pub(super) log: Log,
    pub(super) replica: Replica,
    pub(super) cluster: Cluster,
    pub(super) repairs: Repairs,
    pub(super) etcd: EtcdApi,
    pub(super) sites: Option<Sites>,
    pub(super) connections: Box<dyn Fn() -> ConnectionCounts + Send + Sync>,
    pub(super) reliability: Arc<Reliability>,
    pub(super) started: Instant,
    pub(super) started_wall_ms: u64,
    pub(super) requests: Arc<RequestCounters>,
    pub(super) certificates: Box<dyn Fn() -> Vec<CertificateReport> + Send + Sync>,
}

impl fmt::Debug for NodeMetricsCollector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Sources").finish_non_exhaustive()
    }
}

impl Collector for NodeMetricsCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = MetricsEncoder(encoder);
        self.consensus(&mut page)?;
        self.proposals(&mut page)?;
        self.peers(&mut page)?;
        self.detector(&mut page)?;
        self.elections(&mut page)?;
        self.members(&mut page)?;
        self.store(&mut page)?;
        self.disk(&mut page)?;
        self.values(&mut page)?;
        self.integrity(&mut page)?;
        self.drills(&mut page)?;
        self.archive(&mut page)?;
        self.site(&mut page)?;
        self.clients(&mut page)?;
        self.requests(&mut page)?;
        self.calls(&mut page)?;
        self.locks(&mut page)?;
        self.admission(&mut page)?;
        self.reliability(&mut page)?;
        self.warnings(&mut page)?;
        self.repairs(&mut page)?;
        self.tasks(&mut page)?;
        self.certificates(&mut page)?;
        file_descriptors::encode(&mut page)?;
        self.process(&mut page)
    }
}

impl NodeMetricsCollector {
    fn consensus(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let status = self.cluster.status();
        // As in etcd: a leader without a quorum counts as no leader, which is what alerts are based
        // on.
        let has_leader = status.leader.is_some() && status.has_quorum && status.log_fault.is_none();
        let leads = status.role == Role::Leader && has_leader;
        let learns = status.role == Role::Learner;
        let read_only = self.service.write_conditions().reason();
        page.gauges(&[
            (
                "etcd_server_has_leader",
                "Whether a leader with a quorum is known",
                has_leader.into(),
            ),
            ("etcd_server_is_leader", "Whether this node leads a quorum", leads.into()),
            ("etcd_server_is_learner", "Whether this node is a learner", learns.into()),
            (
                "etcd_server_proposals_committed_total",
                "Index of the last committed entry",
                status.committed_index,
            ),
            (
                "etcd_server_proposals_applied_total",
                "Index of the last applied entry",
                status.applied_index,
            ),
            ("mainstay_term", "The term", status.term),
            (
                "mainstay_format_in_force",
                "The replicated format that the store follows",
                self.replica.read(|store| store.settings().format),
            ),
            (
                "mainstay_format_newest",
                "The newest replicated format that this node applies",
                self.cluster.versions().formats.1,
            ),
            ("mainstay_snapshot_index", "Last entry in the newest snapshot", status.snapshot_index),
            ("mainstay_read_only", "Whether this node refuses writes", read_only.is_some().into()),
        ])?;
        let reasons = ReadOnlyReason::ALL.map(|reason| {
            ([("reason", reason.as_str().to_owned())], f64::from(read_only == Some(reason)))
        });
        let help = "Why this node refuses writes: 1 for the reason, 0 for all others";
        page.labelled_gauge(("mainstay_read_only_reason", help), reasons)?;
        page.counters(&[(
            "etcd_server_leader_changes_seen",
            "Changes of leader that this node saw",
            status.leader_changes,
        )])?;
        let tolerated = i32::try_from(status.failures_tolerated).unwrap_or(i32::MIN);
        let staleness = self.log.staleness();
        page.float_gauges(&[
            ("mainstay_failures_tolerated", "Healthy voters minus quorum", tolerated.into()),
            (
                "mainstay_staleness_seconds",
                "How far this node may be behind",
                staleness.map_or(f64::INFINITY, |behind| behind.as_secs_f64()),
            ),
        ])
    }

    fn members(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let status = self.cluster.status();
        let voters = status.members.values().filter(|member| member.voter).count();
        let healthy = status.members.values().filter(|member| member.healthy).count();
        let members = status.members.len();
        page.gauges(&[
            ("mainstay_members", "Members, voters and learners", members as u64),
            ("mainstay_voters", "Members with a vote", voters as u64),
            ("mainstay_healthy_members", "Members that this node hears from", healthy as u64),
        ])?;
        let actions = self.cluster.counters().autopilot_actions;
        let actions =
            actions.into_iter().map(|(word, count)| ([("action", word.to_owned())], count));
        let help = "What this node did about the members by itself as the leader";
        page.labelled_counter(("mainstay_autopilot_actions", help), actions)
    }

    fn proposals(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let counters = self.cluster.counters();
        page.gauges(&[(
            "etcd_server_proposals_pending",
            "Proposals of this node that wait",
            counters.proposals_pending,
        )])?;
        page.counters(&[
            (
                "etcd_server_proposals_failed",
                "Proposals of this node that were refused or are of unknown outcome",
                counters.proposals_failed,
            ),
            (
                "etcd_server_read_indexes_failed",
                "Read indexes that were not obtained",
                counters.read_indexes_failed,
            ),
            (
                "etcd_server_slow_apply",
                "Batches whose apply took longer than 100 ms",
                counters.slow_applies,
            ),
            (
                "mainstay_proposals_succeeded",
                "Proposals of this node that were applied",
                counters.proposals_committed,
            ),
            ("mainstay_proposal_batches", "Batches handed to consensus", counters.batches),
            ("mainstay_proposal_batch_entries", "Entries in batches", counters.batched_entries),
        ])
    }

    fn store(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let numbers = self.replica.read(|store: &Store| {
            let space = store.space();
            [
                (
                    "etcd_server_quota_backend_bytes",
                    "Logical bytes that the store may hold",
                    space.quota_bytes,
                ),
                (
                    "etcd_mvcc_db_total_size_in_bytes",
                    "Logical bytes that the store holds",
                    space.bytes,
                ),
                (
                    "etcd_mvcc_db_total_size_in_use_in_bytes",
                    "Logical bytes that the store holds; none of them is unused",
                    space.bytes,
                ),
                ("etcd_debugging_mvcc_keys_total", "Keys", store.key_count()),
                ("etcd_debugging_mvcc_current_revision", "The store's revision", store.revision()),
                (
                    "etcd_debugging_mvcc_compact_revision",
                    "The lowest readable revision",
                    store.compact_revision(),
                ),
                ("mainstay_leases", "Leases", store.lease_count()),
                ("mainstay_sessions", "Sessions of numbered writes", store.session_count()),
                (
                    "mainstay_idempotency_keys",
                    "Idempotency keys that are kept",
                    store.idempotency_key_count(),
                ),
                (
                    "mainstay_quota_reached",
                    "Whether writes that grow the store are refused",
                    space.full.into(),
                ),
            ]
        });
        page.gauges(&numbers)?;
        let (open, cancelled) = self.service.watch_counts();
        let behind = self.service.watches_behind();
        let (bytes, bytes_max) = self.service.watch_bytes();
        page.gauges(&[
            ("etcd_debugging_mvcc_watcher_total", "Open watches", open as u64),
            (
                "etcd_debugging_mvcc_slow_watcher_total",
                "Open watches that are behind now",
                behind as u64,
            ),
            ("mainstay_watch_memory_bytes", "Memory that open watches take", bytes as u64),
            ("mainstay_watch_memory_bytes_max", "Memory that they may take", bytes_max as u64),
        ])?;
        page.counters(&[(
            "mainstay_slow_watches",
            "Watches that did not keep up: cancelled, or read again what they missed",
            cancelled,
        )])
    }

    fn disk(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let Some(storage) = self.log.storage() else { return Ok(()) };
        let stats = storage.sync_stats();
        // The buckets of the storage are cumulative, those of `Histogram` are not.
        let mut below = 0;
        let mut buckets = Vec::with_capacity(stats.buckets.len() + 1);
        for (bound, count) in &stats.buckets {
            buckets.push((bound.as_secs_f64(), count - below));
            below = *count;
        }
        buckets.push((f64::INFINITY, stats.count - below));
        page.histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Durations of the log's writes with their syncs",
            &Histogram { sum: stats.sum.as_secs_f64(), buckets },
        )?;
        page.histogram(
            "etcd_disk_backend_commit_duration_seconds",
            "Durations of the turns in which entries are applied to the store, which is in memory",
            &(&self.cluster.counters().apply_times).into(),
        )?;
        page.counters(&[(
            "mainstay_log_written_bytes",
            "Bytes written to the log",
            stats.bytes_written,
        )])?;
        page.gauges(&[("mainstay_log_bytes", "Bytes of the log", storage.log_bytes())])?;
        let age = storage.progress().oldest_unfinished.unwrap_or_default();
        page.float_gauges(&[(
            "mainstay_oldest_unfinished_sync_seconds",
            "Age of the oldest write or sync that is not finished",
            age.as_secs_f64(),
        )])
    }

    fn requests(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let connections = (self.connections)();
        let running = self.requests.running.load(std::sync::atomic::Ordering::Relaxed);
        page.gauges(&[
            ("mainstay_http_connections", "Open client connections", connections.open as u64),
            (
                "mainstay_http_connections_max",
                "Client connections that there may be",
                connections.max as u64,
            ),
            ("mainstay_http_requests_running", "Requests being answered", running as u64),
        ])?;
        page.counters(&[(
            "mainstay_http_connections_refused",
            "Client connections that were refused, since there were too many",
            connections.refused,
        )])?;
        let name = ("mainstay_http_requests", "Answered requests");
        page.labelled_counter(name, self.requests.responses())?;
        let name = (
            "mainstay_http_request_duration_seconds",
            "Time from a request's head to the head of its answer",
        );
        let durations = self.requests.durations();
        let durations =
            durations.map(|(route, sum, buckets)| ([("route", route)], Histogram { sum, buckets }));
        page.labelled_histogram(name, durations)
    }

    fn process(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let name = ("mainstay_build_info", "The program's version");
        page.labelled_gauge(name, [([("version", VERSION.to_owned())], 1.0)])?;
        let name = ("etcd_server_version", "The version of etcd whose API this node serves");
        page.labelled_gauge(name, [([("server_version", ETCD_VERSION.to_owned())], 1.0)])?;
        let start = Duration::from_millis(self.started_wall_ms).as_secs_f64();
        let uptime = self.started.elapsed().as_secs_f64();
        page.float_gauges(&[
            ("mainstay_uptime_seconds", "Time since the node started", uptime),
            ("process_start_time_seconds", "When the node started, since 1970", start),
        ])?;
        if let Some(bytes) = process::resident_bytes() {
            page.gauges(&[("process_resident_memory_bytes", "Memory of the process", bytes)])?;
        }
        if let Some(used) = process::cpu_time() {
            let help = "Processor time of the process";
            page.float_counter("process_cpu_seconds", help, used.as_secs_f64())?;
        }
        Ok(())
    }
}
