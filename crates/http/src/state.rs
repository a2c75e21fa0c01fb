//! The parts of a running node, as its routes and its background tasks see them.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use mainstay_admin::Node;
use mainstay_consensus::{Cluster, Replica};
use mainstay_etcd::EtcdApi;
use mainstay_monitoring::RequestCounters;
use mainstay_service::Service;
use tokio::sync::Notify;

use crate::{response::headers::ResponseHeaders, site_drain::SiteDrain};

/// The state that all routes share.
pub struct AppState {
    /// The node, for administration.
    pub node: Arc<Node>,
    pub(crate) service: Service,
    pub(crate) etcd: EtcdApi,
    pub(crate) requests: Arc<RequestCounters>,
    /// Whether the metrics are served without a user.
    pub(crate) are_metrics_public: bool,
    /// Whether the node runs in etcd's place, where probes expect etcd's status of `/health`.
    pub(crate) replaces_etcd: bool,
    pub(crate) headers: ResponseHeaders,
    pub(crate) site_drain: SiteDrain,
    all_done: Notify,
    stopping: AtomicBool,
}

/// The state as axum passes it to handlers.
pub type SharedState = Arc<AppState>;

impl AppState {
    /// The state before the first request.
    #[must_use]
    pub fn new(
        node: Arc<Node>,
        (replica, cluster): (&Replica, Cluster),
        are_metrics_public: bool,
        replaces_etcd: bool,
    ) -> SharedState {
        Arc::new(Self {
            headers: ResponseHeaders::new(replica, cluster),
            site_drain: SiteDrain::default(),
            all_done: Notify::new(),
            stopping: AtomicBool::new(false),
            service: node.service.clone(),
            etcd: node.etcd.clone(),
            requests: Arc::clone(&node.requests),
            node,
            are_metrics_public,
            replaces_etcd,
        })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Refuses new requests from now on and ends watches and jobs; the node is no longer ready.
    pub(crate) fn refuse_work(&self) {
        self.stopping.store(true, Ordering::Release);
        self.node.stop_jobs();
        self.etcd.stop();
        self.service.close_watches();
    }

    /// Waits until no request is running.
    pub(crate) async fn finished(&self) {
        loop {
            let done = self.all_done.notified();
            if self.running() == 0 {
                return;
            }
            done.await;
        }
    }

    /// The number of running requests.
    pub(crate) fn running(&self) -> usize {
        self.requests.running.load(Ordering::Acquire)
    }
}

/// Counts a request as running until it is dropped.
pub(crate) struct RunningRequestGuard<'a>(&'a AppState);

impl<'a> RunningRequestGuard<'a> {
    pub(crate) fn enter(state: &'a AppState) -> Self {
        state.requests.running.fetch_add(1, Ordering::AcqRel);
        Self(state)
    }
}

impl Drop for RunningRequestGuard<'_> {
    fn drop(&mut self) {
        if self.0.requests.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.all_done.notify_waiters();
        }
    }
}
