//! Metrics of the calls of the etcd API, with the names and labels of gRPC's own metrics.

use std::fmt;

use mainstay_etcd::CallCounts;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn calls(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let requests = self.etcd.client_request_counts().into_iter().map(|of| {
            ([("client_api_version", of.api_version), ("type", of.kind.to_owned())], of.count)
        });
        let name = ("etcd_server_client_requests", "Calls of gRPC by the version of their client");
        page.labelled_counter(name, requests)?;
        let calls = self.etcd.call_counts();
        let started = calls.iter().map(|call| (labels(call), call.started));
        page.labelled_counter(("grpc_server_started", "Calls of the etcd API"), started)?;
        let handled = calls.iter().flat_map(|call| {
            call.handled.iter().map(move |(code, count)| {
                let [kind, service, method] = labels(call);
                ([kind, service, method, ("grpc_code", (*code).to_owned())], *count)
            })
        });
        let name = ("grpc_server_handled", "Calls of the etcd API whose answer has ended");
        page.labelled_counter(name, handled)?;
        let durations = calls.iter().filter(|call| call.kind == "unary" && call.started > 0);
        let durations = durations.map(|call| (labels(call), (&call.durations).into()));
        let name = ("grpc_server_handling_seconds", "Durations of calls that are not streams");
        page.labelled_histogram(name, durations)
    }
}

fn labels(call: &CallCounts) -> [(&'static str, String); 3] {
    [
        ("grpc_type", call.kind.to_owned()),
        ("grpc_service", call.service.clone()),
        ("grpc_method", call.method.clone()),
    ]
}
