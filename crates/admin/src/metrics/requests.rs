//! The metrics of clients: their requests over both APIs, admission, watches and locks.

use std::sync::atomic::Ordering;

use mainstay_etcd::CallCounts;
use mainstay_service::{LockStats, QueueLoad};

use super::page::{Histogram, Page};
use mainstay_api::RoleUsage;

use crate::{node::Node, report::measurements, usage::role_limits};

pub(super) fn write(node: &Node, page: &mut Page<'_>) {
    http(node, page);
    grpc(node, page);
    admission(node, page);
    watches_and_locks(node, page);
    roles(node, page);
}

/// The most limits of roles that have series.
const ROLE_LIMITS_MAX: usize = 500;

/// The limits of roles. No series has a label for a user, an address or a prefix.
fn roles(node: &Node, page: &mut Page<'_>) {
    let limits: Vec<_> = node.replica.read(|store| {
        let roles = store.auth().limited_roles();
        roles.flat_map(|(role, _limits)| role_limits(store, role)).take(ROLE_LIMITS_MAX).collect()
    });
    let labels = |it: &RoleUsage| [("role", it.role.clone()), ("limit", it.limit.clone())];
    page.gauges(
        ("mainstay_role_limit", "The configured limits of each role"),
        limits.iter().map(|it| (labels(it), it.max as f64)),
    );
    let used = limits.iter().filter_map(|it| Some((labels(it), it.used? as f64)));
    page.gauges(
        ("mainstay_role_used", "The space or the number of leases that a limited role uses"),
        used,
    );
}

fn http(node: &Node, page: &mut Page<'_>) {
    let (received, sent) = node.requests.traffic.totals();
    let help = "Bytes received from clients, over HTTP and gRPC";
    page.counter("etcd_network_client_grpc_received_bytes", help, received);
    let help = "Bytes sent to clients, over HTTP and gRPC";
    page.counter("etcd_network_client_grpc_sent_bytes", help, sent);
    let running = node.requests.running.load(Ordering::Relaxed) as u64;
    page.gauge("mainstay_http_requests_running", "Requests being answered", running);
    let help = "Client connections that were refused, since there were too many";
    page.counter("mainstay_http_connections_refused", help, (node.connections)().refused);
    page.counters(
        ("mainstay_http_requests", "Answered requests, by route, method and status"),
        node.requests.responses(),
    );
    let durations = node.requests.durations();
    let durations =
        durations.map(|(route, sum, buckets)| ([("route", route)], Histogram { sum, buckets }));
    let help = "The time from a request's headers to the headers of its response, by route";
    page.histograms(("mainstay_http_request_duration_seconds", help), durations);
}

/// The calls of the etcd API, with the names and labels of gRPC's own metrics.
fn grpc(node: &Node, page: &mut Page<'_>) {
    let requests = node.etcd.client_request_counts().into_iter().map(|of| {
        ([("client_api_version", of.api_version), ("type", of.kind.to_owned())], of.count)
    });
    let help = "gRPC calls, by the API version of their client";
    page.counters(("etcd_server_client_requests", help), requests);
    let calls = node.etcd.call_counts();
    let started = calls.iter().map(|call| (labels(call), call.started));
    page.counters(("grpc_server_started", "Calls of the etcd API that have begun"), started);
    let handled = calls.iter().flat_map(|call| {
        call.handled.iter().map(move |(code, count)| {
            let [kind, service, method] = labels(call);
            ([kind, service, method, ("grpc_code", (*code).to_owned())], *count)
        })
    });
    page.counters(
        ("grpc_server_handled", "Calls of the etcd API that have ended, by status code"),
        handled,
    );
    let durations = calls.iter().filter(|call| call.kind == "unary" && call.started > 0);
    let durations = durations.map(|call| (labels(call), (&call.durations).into()));
    let help = "The duration of calls of the etcd API that are not streams";
    page.histograms(("grpc_server_handling_seconds", help), durations);
}

fn labels(call: &CallCounts) -> [(&'static str, String); 3] {
    [
        ("grpc_type", call.kind.to_owned()),
        ("grpc_service", call.service.clone()),
        ("grpc_method", call.method.clone()),
    ]
}

fn admission(node: &Node, page: &mut Page<'_>) {
    let load = node.service.load();
    page.parts(measurements::limits(&load).iter().map(|it| ([("limit", it.name.clone())], it)));
    page.counter(
        "mainstay_admission_admitted",
        "Requests that passed the rate and overload limits",
        load.admitted,
    );
    page.counter(
        "mainstay_admission_urgent",
        "Urgent requests, such as lease renewals, which skip the rate limits",
        load.urgent,
    );
    page.counter(
        "mainstay_degraded_answers",
        "Linearizable reads that fell back to stale data",
        load.degraded,
    );
    let help = "Trace spans that were dropped because their buffer was full";
    page.counter("mainstay_spans_dropped", help, load.spans_dropped);
    let help = "The memory that counts towards this node's memory limit";
    page.gauge("mainstay_memory_accounted_bytes", help, load.memory_bytes);
    let mut by_kind = |name, help, count: fn(&QueueLoad) -> u64| {
        let kinds = [("read", &load.reads), ("write", &load.writes)];
        let counts = kinds.map(|(kind, it)| ([("kind", kind.to_owned())], count(it) as f64));
        page.gauges((name, help), counts);
    };
    by_kind("mainstay_admission_running", "Reads and writes that are running", |it| it.running);
    by_kind(
        "mainstay_admission_waiting",
        "Reads and writes that are waiting for their turn",
        |it| it.waiting,
    );
    by_kind(
        "mainstay_admission_places",
        "The number of reads and of writes that may run at a time",
        |it| it.slots,
    );
    by_kind("mainstay_admission_clients", "Clients that have requests running or waiting", |it| {
        it.clients
    });
}

fn watches_and_locks(Node { service, .. }: &Node, page: &mut Page<'_>) {
    let ((open, cancelled), (bytes, bytes_max)) = (service.watch_counts(), service.watch_bytes());
    page.gauge("etcd_debugging_mvcc_watcher_total", "Open watches", open as u64);
    let help = "Open watches that are behind now";
    page.gauge("etcd_debugging_mvcc_slow_watcher_total", help, service.watches_behind() as u64);
    page.gauge("mainstay_watch_memory_bytes", "Memory that open watches take", bytes as u64);
    page.gauge(
        "mainstay_watch_memory_bytes_max",
        "The memory that watches may take",
        bytes_max as u64,
    );
    let help = "Watches that fell behind, and were cancelled or had to catch up from the store";
    page.counter("mainstay_slow_watches", help, cancelled);

    let LockStats { holders, waiters, waits } = service.lock_stats();
    page.gauge("mainstay_lock_holders", "The number of lock holders", holders);
    page.gauge(
        "mainstay_lock_waiters",
        "The number of clients that are waiting for a lock",
        waiters,
    );
    let waits = waits.iter().map(|(end, counts)| ([("outcome", (*end).to_owned())], counts.into()));
    let help = "The duration of requests that acquire a lock, by outcome";
    page.histograms(("mainstay_lock_wait_seconds", help), waits);
}
