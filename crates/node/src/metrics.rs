//! The metrics of a node, in a registry of its own.
//!
//! Requests are counted when they are answered. All other values are read from the crates that own
//! them at each scrape. Metrics with the same meaning as in etcd have etcd's names, so that
//! existing dashboards work; all others start with `mainstay_`.

mod admission;
mod archive;
mod certificates;
mod detector;
mod drills;
mod grpc;
mod network;
mod page;
mod reliability;
mod requests;
mod sites;
mod sources;
mod traffic;

use std::{
    fmt,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use http::{Method, StatusCode};
use mainstay_disaster_recovery::Sites;
use mainstay_etcd::EtcdApi;
use mainstay_service::Door;
use mainstay_world::Instant;
use prometheus_client::{encoding::text::encode, registry::Registry};

pub(crate) use self::{requests::RequestTotals, traffic::ClientTraffic};
use self::{requests::Requests, sources::Sources};
use crate::{
    http::{connection::Connections, route::Route},
    reliability::Reliability,
    tls::NodeTls,
};

/// The metrics of a node.
#[derive(Clone)]
pub(crate) struct Metrics {
    requests: Arc<Requests>,
    registry: Arc<Registry>,
    pub(crate) connections: Arc<Connections>,
    /// When the node started.
    pub(crate) started: Instant,
    tls: NodeTls,
}

impl Metrics {
    pub(crate) fn new(
        door: Door,
        etcd: EtcdApi,
        sites: Option<Sites>,
        connections: Arc<Connections>,
        reliability: Arc<Reliability>,
        started: Instant,
        tls: NodeTls,
    ) -> Self {
        let requests = Arc::new(Requests::new());
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Sources {
            door,
            etcd,
            sites,
            connections: Arc::clone(&connections),
            reliability,
            started,
            started_wall_ms: mainstay_world::wall_clock_ms(),
            requests: Arc::clone(&requests),
            tls: tls.clone(),
        }));
        Self { requests, registry: Arc::new(registry), connections, started, tls }
    }

    /// The certificates that the node presents.
    pub(crate) const fn tls(&self) -> &NodeTls {
        &self.tls
    }

    /// The number of requests in progress.
    pub(crate) fn running(&self) -> &AtomicUsize {
        &self.requests.running
    }

    /// The counters for the bytes on client connections.
    pub(crate) fn traffic(&self) -> &Arc<ClientTraffic> {
        &self.requests.traffic
    }

    /// Counts an answered request.
    pub(crate) fn request(
        &self,
        route: Route,
        method: &Method,
        status: StatusCode,
        took: Duration,
    ) {
        self.requests.count(route, method, status, took);
    }

    /// The answered requests by duration.
    pub(crate) fn request_totals(&self) -> RequestTotals {
        self.requests.totals()
    }

    /// The status codes of the answers on the routes whose label `counts`, with their numbers.
    pub(crate) fn statuses(&self, counts: fn(&str) -> bool) -> impl Iterator<Item = (u16, u64)> {
        let routes = Route::all().filter(move |route| counts(route.label()));
        routes.flat_map(|route| self.requests.statuses(route))
    }

    /// All metrics in the Prometheus text format.
    pub(crate) fn render(&self) -> Result<String, fmt::Error> {
        let mut text = String::with_capacity(16 * 1024);
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}
