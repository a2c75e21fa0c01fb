//! The parts of a running node, as its routes and its background tasks see them.

use std::sync::{Arc, Mutex};

use mainstay_disaster_recovery::{Archiver, Sites};
use mainstay_http::Front;
use mainstay_service::Door;

use crate::{
    config::MetricsAccess,
    metrics::Metrics,
    reliability::{Observed, Reliability},
};

/// A running node.
pub(crate) struct RunningNode {
    pub(crate) door: Door,
    pub(crate) front: Arc<Front>,
    pub(crate) metrics: Metrics,
    pub(crate) metrics_access: MetricsAccess,
    pub(crate) reliability: Arc<Reliability>,
    /// The site and its archive, if this node has one.
    pub(crate) sites: Option<Sites>,
    /// Held from reading the limits to replacing them, so that no concurrent change is lost.
    pub(crate) changing_protection: Mutex<()>,
}

impl RunningNode {
    pub(crate) fn observed(&self) -> Observed<'_> {
        let Self { reliability, door, front, sites, .. } = self;
        Observed { reliability, door, front, sites: sites.as_ref() }
    }

    pub(crate) fn archiver(&self) -> Option<&Archiver> {
        self.sites.as_ref().map(Sites::archiver)
    }
}
