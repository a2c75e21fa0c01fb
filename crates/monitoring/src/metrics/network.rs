//! Metrics of the network: traffic with clients and peers, round trips, failed calls.

use std::fmt;

use super::{collector::NodeMetricsCollector, page::MetricsEncoder};

impl NodeMetricsCollector {
    pub(super) fn clients(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let (received, sent) = self.requests.traffic.totals();
        page.counters(&[
            (
                "etcd_network_client_grpc_received_bytes",
                "Bytes received from clients, over HTTP and gRPC",
                received,
            ),
            (
                "etcd_network_client_grpc_sent_bytes",
                "Bytes sent to clients, over HTTP and gRPC",
                sent,
            ),
        ])
    }

    pub(super) fn peers(&self, page: &mut MetricsEncoder<'_>) -> fmt::Result {
        let counters = self.cluster.counters();
        let failures =
            counters.peer_failures.iter().map(|(id, count)| ([("To", id.to_string())], *count));
        let name = ("etcd_network_peer_sent_failures", "Calls to a peer that failed");
        page.labelled_counter(name, failures)?;
        let bytes = &counters.peer_bytes;
        let sent = bytes.iter().map(|(id, bytes)| ([("To", id.to_string())], bytes.sent));
        page.labelled_counter(("etcd_network_peer_sent_bytes", "Bytes sent to a peer"), sent)?;
        let received = bytes.iter().map(|(id, bytes)| ([("From", id.to_string())], bytes.received));
        let name = ("etcd_network_peer_received_bytes", "Bytes received from a peer");
        page.labelled_counter(name, received)?;
        let round_trips = counters
            .peer_round_trips
            .iter()
            .map(|(id, took)| ([("To", id.to_string())], took.as_secs_f64()));
        let name = ("mainstay_peer_round_trip_seconds", "Newest round trip to a peer");
        page.labelled_gauge(name, round_trips)?;
        let round_trips = counters
            .peer_round_trip_times
            .iter()
            .map(|(id, times)| ([("To", id.to_string())], times.into()));
        let name = ("etcd_network_peer_round_trip_time_seconds", "Round trips to a peer");
        page.labelled_histogram(name, round_trips)
    }
}
