//! The loops by which a node observes itself. They share one future, and end when it is dropped;
//! each is restarted by itself.

use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use mainstay_api::{Alert, AllSettings, Report};
use mainstay_diagnosis::{FactKind, NodeView, alert_conditions};
use mainstay_kv::Store;
use mainstay_service::MEMORY_SHED_PERCENT;
use mainstay_world::{
    Attachment, Instant, NodeEvent, memory_bytes_used, restarted, sleep_aligned, sleep_until,
    wall_clock_ms,
};
use tracing::{info, warn};

use crate::{
    alerts::webhooks::Notification,
    reliability_state::{MonitoredNode, wall_clock},
    slo::{
        availability::RequestOutcomes,
        ledger::{RequestCounts, SloEvent},
    },
    warnings::{Forecaster, Headroom},
};

const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two samples of what is left of quota, disk and memory.
const HEADROOM_INTERVAL: Duration = Duration::from_secs(10);

/// The time limit of a health check: that of a request.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// A node that finds no quorum for longer than this after its start is in an outage.
const START_MAX: Duration = Duration::from_secs(5 * 60);
const START_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Gathers the report from which alerts follow.
type PresentState<'a> = &'a (dyn Fn() -> Report<AllSettings> + Sync);

/// Checks, collects, alerts and exports until the node stops.
pub async fn run(node: MonitoredNode<'_>, report: PresentState<'_>) {
    let reliability = node.reliability;
    node.service.time_writes(true);
    let export = reliability.exporter.as_ref().map(|exporter| {
        node.service.trace_writes(Some(reliability.config.trace_sample.millionths()));
        restarted("traces", move || exporter.send(&reliability.node, node.cluster))
    });
    let firing = move || {
        let alerts = reliability.state().alerts.firing();
        alerts.into_iter().map(|alert| notification(node, alert, true)).collect()
    };
    let webhooks = reliability.webhooks.iter();
    let notify = webhooks.map(|webhook| restarted("webhooks", move || webhook.send(firing)));
    reliability.state().ledger.note_start(reliability.config.check_interval, wall_clock());
    tokio::join!(
        await_start(node),
        restarted("health-checks", || check(node)),
        restarted("alerts", || collect(node, report)),
        join_all(notify),
        OptionFuture::from(export),
    );
}

/// Records the requests since the last check, at the end of the node.
pub fn finish(node: MonitoredNode<'_>) {
    record(node, SloEvent::Stopped);
}

/// Lets failed requests count once the node has found its cluster.
async fn await_start(node: MonitoredNode<'_>) {
    let began = Instant::now();
    while node.cluster.is_starting() && began.elapsed() < START_MAX {
        sleep_aligned(START_POLL_INTERVAL).await;
    }
    let outcomes = RequestOutcomes::of(node.requests, node.etcd, node.service);
    node.reliability.state().intervals.end_start(outcomes);
}

async fn check(node: MonitoredNode<'_>) -> ! {
    let interval = node.reliability.config.check_interval;
    let mut started = Instant::now();
    loop {
        // The interval runs from start to start, or slow checks would be rarer than fast ones.
        sleep_until(started + interval).await;
        started = Instant::now();
        let failure = failure(node, started + CHECK_MAX.min(interval)).await;
        record(node, SloEvent::Checked { took: started.elapsed(), failure });
    }
}

/// Why a client would not be served now. The read index proves a leader, its quorum, and that this
/// node applies what is committed.
async fn failure(node: MonitoredNode<'_>, deadline: Instant) -> Option<String> {
    if let Err(error) = node.log.read_index(deadline).await {
        return Some(format!("a linearizable read failed: {error}"));
    }
    let facts = node.service.facts();
    let has = |kind: FactKind| facts.iter().any(|fact| kind.is(fact));
    let is_intended = [FactKind::Operator, FactKind::Import, FactKind::SiteClosed].map(has);
    // The read has just shown a leader, whatever the last heartbeat says.
    let blocks = |kind: FactKind| kind.blocks_writes() && kind != FactKind::NoLeader;
    let refusal = facts.iter().find(|fact| FactKind::of(fact).is_some_and(blocks))?;
    (!is_intended.contains(&true)).then(|| format!("writes are refused: {}", refusal.detail))
}

fn record(node: MonitoredNode<'_>, event: SloEvent) {
    let outcomes = RequestOutcomes::of(node.requests, node.etcd, node.service);
    let mut state = node.reliability.state();
    let mut availability = state.intervals.end(outcomes);
    let began = wall_clock().saturating_sub(node.reliability.config.check_interval + CHECK_MAX);
    let has_opened = node.replica.site().opened_at.is_some_and(|at| {
        Duration::from_millis(at.wall_ms) > began && at.wall_ms <= wall_clock_ms()
    });
    if has_opened || node.replica.primary_epoch().is_err() {
        // The site was a standby in this interval, and so was meant to refuse requests.
        availability.bad = 0;
    }
    let requests = RequestCounts { availability, latency: state.latency.take_counts() };
    state.ledger.record(event, requests, wall_clock());
}

async fn collect(node: MonitoredNode<'_>, report: PresentState<'_>) -> ! {
    let mut sample_at = Instant::now();
    loop {
        sleep_aligned(COLLECT_INTERVAL).await;
        let (writes, commit_time) = (node.service.take_timings(), node.log.commit_time());
        node.reliability.state().latency.record(&writes, commit_time);
        if let Some(exporter) = &node.reliability.exporter {
            exporter.queue(node.service.take_spans());
        }
        announce(node, &report());
        if Instant::now() >= sample_at {
            sample_at = Instant::now() + HEADROOM_INTERVAL;
            sample_headroom(node).await;
        }
    }
}

/// Logs the alerts that begin or end, and queues them for the webhooks.
fn announce(node: MonitoredNode<'_>, report: &Report<AllSettings>) {
    let view = NodeView::of(String::new(), report);
    let (reliability, conditions) = (node.reliability, alert_conditions(&view, wall_clock_ms()));
    let changes = reliability.state().alerts.update(conditions, wall_clock_ms());
    reliability.buggify.note(|| {
        let alerts = reliability.state().alerts.firing().into_iter().map(|alert| alert.name);
        NodeEvent::HealthJudged { view: Attachment::new(view), alerts: alerts.collect() }
    });
    for change in changes {
        let Alert { name, subject, summary, .. } = &change.alert;
        if change.fires {
            warn!(alert = name, subject, "an alert fires: {summary}");
        } else {
            info!(alert = name, subject, "an alert is resolved");
        }
        for webhook in &reliability.webhooks {
            webhook.notify(notification(node, change.alert.clone(), change.fires));
        }
    }
}

fn notification(node: MonitoredNode<'_>, alert: Alert, fires: bool) -> Notification {
    let cluster_id = node.cluster.status().cluster_id;
    Notification::new(alert, fires, cluster_id, &node.reliability.node)
}

/// Samples how much is left of quota, disk and memory.
async fn sample_headroom(node: MonitoredNode<'_>) {
    if node.service.write_conditions().is_importing {
        // An import ends by itself, so its growth is no trend.
        node.reliability.state().forecaster = Forecaster::new();
        return;
    }
    let free_bytes = node.log.free_bytes().await;
    let space = node.replica.read(Store::space);
    let below = |limit: u64, used: u64| Headroom { left: limit as f64 - used as f64, limit };
    let disk = node.log.space_held_and_needed().zip(free_bytes).map(|((held, needed), free)| {
        Headroom { left: free as f64 + held as f64 - needed as f64, limit: 0 }
    });
    let memory = node.service.load().memory_bytes_max.zip(memory_bytes_used());
    let memory = memory.map(|(limit, used)| below(limit / 100 * MEMORY_SHED_PERCENT, used));
    let quota = Some(below(space.quota_bytes, space.bytes));
    node.reliability.state().forecaster.record([quota, disk, memory]);
}
