//! The parts of a running node, as its routes and its background tasks see them.

use std::sync::{Arc, Mutex};

use mainstay_disaster_recovery::{Archiver, Sites};
use mainstay_monitoring::{Metrics, Observed, Reliability};
use mainstay_service::Door;

use crate::front::Front;

/// A running node.
pub struct RunningNode {
    /// The store.
    pub door: Door,
    /// The state of the client port.
    pub front: Arc<Front>,
    /// The metrics.
    pub metrics: Metrics,
    /// Whether the metrics are served without a user.
    pub are_metrics_public: bool,
    /// The budgets, alerts and dependencies.
    pub reliability: Arc<Reliability>,
    /// The site and its archive, if this node has one.
    pub sites: Option<Sites>,
    /// How the archive is reached, if this node has one.
    pub archive: Option<ArchiveAccess>,
    /// Held from reading the limits to replacing them, so that no concurrent change is lost.
    pub changing_protection: Mutex<()>,
}

/// What another process needs to know to read the archive of a node.
pub struct ArchiveAccess {
    /// The URL, without credentials.
    pub url: String,
    /// The names of the keys that encrypt it.
    pub key_names: Vec<String>,
}

impl RunningNode {
    /// The parts that the monitor reads.
    pub fn observed(&self) -> Observed<'_> {
        let Self { reliability, door, front, sites, .. } = self;
        Observed {
            reliability,
            door,
            requests: &front.requests,
            etcd: &front.etcd,
            sites: sites.as_ref(),
        }
    }

    pub(crate) fn archiver(&self) -> Option<&Archiver> {
        self.sites.as_ref().map(Sites::archiver)
    }
}
