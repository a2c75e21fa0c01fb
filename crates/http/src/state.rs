//! The parts of a running node, as its routes and its background tasks see them.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_disaster_recovery::{ArchiveReaderOptions, Archiver, PairHandle, Sites};
use mainstay_etcd::EtcdApi;
use mainstay_monitoring::{Metrics, MonitoredNode, Reliability, RequestCounters};
use mainstay_repair::Repairs;
use mainstay_service::{
    Access, Authorized, Denied, Identity, RequestContext, Service, request_limits::BodyBudget,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    body_reader::BodyReader, examiner::Examiner, job_table::JobTable, problem::Problem,
    response_headers::ResponseHeaders, site_drain::SiteDrain,
};

/// The state that all routes share.
pub struct AppState {
    /// The store.
    pub service: Service,
    /// The repair of the node.
    pub repairs: Repairs,
    /// The etcd API.
    pub etcd: EtcdApi,
    /// The counters of requests.
    pub requests: Arc<RequestCounters>,
    /// The metrics.
    pub metrics: Metrics,
    /// Whether the metrics are served without a user.
    pub are_metrics_public: bool,
    /// Whether the node runs in etcd's place, where probes expect etcd's status of `/health`.
    pub replaces_etcd: bool,
    /// The budgets, alerts and dependencies.
    pub reliability: Arc<Reliability>,
    /// The site and its archive, if this node has one.
    pub sites: Option<Sites>,
    /// The stored rules of the archive and of the pair.
    pub pair: PairHandle,
    /// How the archive is reached, if this node has one.
    pub archive: Option<ArchiveAccess>,
    /// Asks the members for their reports, for the doctor and the console.
    pub examiner: Examiner,
    /// What only the client port needs.
    pub port: ClientPortState,
}

/// The state as axum passes it to handlers.
pub type SharedState = Arc<AppState>;

/// What another process needs to know to read the archive of a node.
pub struct ArchiveAccess {
    /// The URL, without credentials.
    pub url: String,
    /// The names of the keys that encrypt it.
    pub key_names: Vec<String>,
    /// How jobs read it; `None` if the node runs within another program.
    pub reader: Option<ArchiveReaderOptions>,
}

/// The state of the client port.
pub struct ClientPortState {
    pub(crate) headers: ResponseHeaders,
    pub(crate) bodies: BodyReader,
    pub(crate) site_drain: SiteDrain,
    pub(crate) jobs: JobTable,
    /// Held from reading the limits to replacing them, so that no concurrent change is lost.
    pub(crate) changing_protection: Mutex<()>,
    all_done: Notify,
    stopping: AtomicBool,
}

impl ClientPortState {
    /// The state before the first request.
    #[must_use]
    pub fn new(replica: &Replica, cluster: Cluster, body_budget: BodyBudget) -> Self {
        Self {
            headers: ResponseHeaders::new(replica, cluster),
            bodies: BodyReader::new(body_budget),
            site_drain: SiteDrain::default(),
            jobs: JobTable::default(),
            changing_protection: Mutex::new(()),
            all_done: Notify::new(),
            stopping: AtomicBool::new(false),
        }
    }
}

impl AppState {
    /// The parts that the monitor reads.
    pub fn observed<'a>(
        &'a self,
        log: &'a Log,
        replica: &'a Replica,
        cluster: &'a Cluster,
    ) -> MonitoredNode<'a> {
        let Self { reliability, service, repairs, requests, etcd, sites, .. } = self;
        MonitoredNode {
            reliability,
            service,
            log,
            replica,
            cluster,
            repairs,
            requests,
            etcd,
            sites: sites.as_ref(),
        }
    }

    /// The same parts, for a request that may see them.
    pub fn observed_by<'a>(&'a self, authorized: &Authorized<'a>) -> MonitoredNode<'a> {
        self.observed(authorized.log(), authorized.replica(), authorized.cluster())
    }

    /// Admits every user to the state of the deployment.
    ///
    /// # Errors
    /// The request has no user, although authentication is enabled.
    pub async fn authorize_viewer<'a>(
        &'a self,
        context: &'a RequestContext,
    ) -> Result<Authorized<'a>, Problem> {
        // The service would first wait for a leader, which delays the login when there is none.
        if context.identity == Identity::Anonymous && self.service.is_auth_enabled() {
            return Err(Denied::NoUser.into());
        }
        Ok(self.service.authorize(context, "console", Access::Status).await?)
    }

    /// Reads the body of a form or another small request.
    ///
    /// # Errors
    /// It is too large, or does not arrive.
    pub async fn read_small_body(&self, body: axum::body::Body) -> Result<bytes::Bytes, Problem> {
        self.port.bodies.read(body, crate::body_reader::SMALL_BODY_BYTES_MAX).await
    }

    pub(crate) fn archiver(&self) -> Option<&Archiver> {
        self.sites.as_ref().map(Sites::archiver)
    }

    /// Adds to `backup` what only the configuration knows.
    pub(crate) fn add_archive_access(&self, backup: &mut mainstay_api::Backup) {
        if let Some(archive) = &self.archive {
            backup.url = Some(archive.url.clone());
            backup.keys.clone_from(&archive.key_names);
            let pair = self.sites.as_ref().map(|sites| sites.replica().gate().pair());
            if let Some(pair) = &pair
                && let Some(in_use) = pair.rules.key_overriding_clear(&backup.keys)
            {
                backup.keys.retain(|key| key != in_use);
                backup.keys.insert(0, in_use.to_owned());
            }
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.port.stopping.load(Ordering::Acquire)
    }

    /// Refuses new requests from now on and ends watches and jobs; the node is no longer ready.
    pub(crate) fn refuse_work(&self) {
        self.port.stopping.store(true, Ordering::Release);
        self.port.jobs.stop();
        self.etcd.stop();
        self.service.close_watches();
    }

    /// Waits until no request is running.
    pub(crate) async fn finished(&self) {
        loop {
            let done = self.port.all_done.notified();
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
            self.0.port.all_done.notify_waiters();
        }
    }
}
