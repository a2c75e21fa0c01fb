//! The metrics of a node, in a registry of its own.
//!
//! Requests are counted when they are answered. All other values are read from the crates that own
//! them at each scrape. Metrics with the same meaning as in etcd have etcd's names, so that
//! existing dashboards work; all others start with `mainstay_`.

mod admission;
mod archive;
mod certificates;
mod descriptors;
mod detector;
mod drills;
mod grpc;
mod network;
mod page;
mod reliability;
mod sites;
mod sources;
mod tasks;

use std::{fmt, sync::Arc};

use mainstay_disaster_recovery::Sites;
use mainstay_http::{Connections, Front, RequestTotals, Requests};
use mainstay_world::Instant;
use prometheus_client::{encoding::text::encode, registry::Registry};

use self::sources::Sources;
use crate::{reliability::Reliability, tls::NodeTls};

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
        front: &Front,
        sites: Option<Sites>,
        connections: &Arc<Connections>,
        reliability: &Arc<Reliability>,
        started: Instant,
        tls: NodeTls,
    ) -> Self {
        let (requests, connections) = (Arc::clone(&front.requests), Arc::clone(connections));
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Sources {
            door: front.door.clone(),
            etcd: front.etcd.clone(),
            sites,
            connections: Arc::clone(&connections),
            reliability: Arc::clone(reliability),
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

    /// The answered requests by duration.
    pub(crate) fn request_totals(&self) -> RequestTotals {
        self.requests.totals()
    }

    /// All metrics as OpenMetrics text.
    pub(crate) fn render(&self) -> Result<String, fmt::Error> {
        let mut text = String::with_capacity(16 * 1024);
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}
