//! The parts of a running node, and one request to it.

use std::sync::Arc;

use mainstay_api::{CertificateReport, ErrorCode};
use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_disaster_recovery::{ArchiveReaderOptions, Archiver, PairHandle, Sites};
use mainstay_etcd::EtcdApi;
use mainstay_monitoring::{MonitoredNode, Reliability, RequestCounters};
use mainstay_repair::Repairs;
use mainstay_service::{Access, Authorized, Denied, Identity, RequestContext, Service};
use mainstay_world::{Instant, Net, wall_clock_ms};

use crate::{examiner::Examiner, job_table::JobTable, problem::Problem};

/// A running node. Other crates reach its store and consensus only with an [`Authorized`] request.
pub struct Node {
    /// The store.
    pub service: Service,
    /// The repair of the node.
    pub repairs: Repairs,
    /// The etcd API.
    pub etcd: EtcdApi,
    /// The counters of requests.
    pub requests: Arc<RequestCounters>,
    /// The budgets, alerts and dependencies.
    pub reliability: Arc<Reliability>,
    /// The site and its archive, if this node has one.
    pub sites: Option<Sites>,
    /// Asks the members for their reports, for the doctor and the console.
    pub examiner: Examiner,
    pub(crate) log: Log,
    pub(crate) replica: Replica,
    pub(crate) cluster: Cluster,
    pub(crate) pair: PairHandle,
    pub(crate) archive: Option<ArchiveAccess>,
    pub(crate) jobs: JobTable,
    pub(crate) started: Instant,
    pub(crate) started_wall_ms: u64,
    pub(crate) connections: Reading<ConnectionCounts>,
    pub(crate) certificates: Reading<Vec<CertificateReport>>,
    /// The last cause of a nearly full store that was found. It is locked during a search.
    pub(crate) space_cause: Arc<tokio::sync::Mutex<Option<(Instant, String)>>>,
}

/// Reads a value that a crate above this one owns.
type Reading<T> = Box<dyn Fn() -> T + Send + Sync>;

/// What a [`Node`] is made of, besides consensus.
pub struct NodeParts {
    /// The store.
    pub service: Service,
    /// The repair of the node.
    pub repairs: Repairs,
    /// The etcd API.
    pub etcd: EtcdApi,
    /// The budgets, alerts and dependencies.
    pub reliability: Arc<Reliability>,
    /// The site and its archive, if this node has one.
    pub sites: Option<Sites>,
    /// How that archive is reached.
    pub archive: Option<ArchiveAccess>,
    /// The network, for calls to other members.
    pub net: Arc<dyn Net>,
    /// When the node started.
    pub started: Instant,
    /// Counts the connections of clients.
    pub connections: Reading<ConnectionCounts>,
    /// Lists the certificates that the node presents, and the authorities that expire before them.
    pub certificates: Reading<Vec<CertificateReport>>,
}

/// What another process needs to know to read the archive of a node.
pub struct ArchiveAccess {
    /// The URL, without credentials.
    pub url: String,
    /// The names of the keys that encrypt it.
    pub key_names: Vec<String>,
    /// How jobs read it; `None` if the node runs within another program.
    pub reader: Option<ArchiveReaderOptions>,
}

/// The connections of clients.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionCounts {
    /// How many are open.
    pub open: usize,
    /// How many may be open.
    pub max: usize,
    /// How many were refused, because there were too many.
    pub refused: u64,
}

/// One request to a node, from any front end.
#[derive(Clone)]
pub struct Call {
    /// The node.
    pub node: Arc<Node>,
    /// Who asks, until when, and whether this is a dry run.
    pub context: RequestContext,
}

impl Node {
    /// Starts the task that keeps the rules of the pair of sites.
    pub fn start(log: Log, replica: Replica, cluster: Cluster, parts: NodeParts) -> Arc<Self> {
        Arc::new(Self {
            examiner: Examiner::new(parts.net, &cluster.own_record().client_urls),
            pair: PairHandle::start(
                log.clone(),
                replica.clone(),
                cluster.clone(),
                parts.sites.clone(),
            ),
            log,
            replica,
            cluster,
            service: parts.service,
            repairs: parts.repairs,
            etcd: parts.etcd,
            requests: Arc::default(),
            reliability: parts.reliability,
            sites: parts.sites,
            archive: parts.archive,
            jobs: JobTable::default(),
            started: parts.started,
            started_wall_ms: wall_clock_ms(),
            connections: parts.connections,
            certificates: parts.certificates,
            space_cause: Arc::default(),
        })
    }

    /// The parts that the monitor reads.
    pub fn monitored(&self) -> MonitoredNode<'_> {
        let Self { reliability, service, log, replica, cluster, requests, etcd, .. } = self;
        MonitoredNode { reliability, service, log, replica, cluster, requests, etcd }
    }

    /// Tells the running job to stop, because the node does.
    pub fn stop_jobs(&self) {
        self.jobs.stop();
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

    pub(crate) fn archiver(&self) -> Option<&Archiver> {
        self.sites.as_ref().map(Sites::archiver)
    }
}

impl Call {
    /// Admits every user. `operation` names the request in the audit log.
    pub(crate) async fn admit_user(
        &self,
        operation: &'static str,
    ) -> Result<Authorized<'_>, Problem> {
        Ok(self.node.service.authorize(&self.context, operation, Access::Status).await?)
    }

    /// Admits the role `root`.
    pub(crate) async fn admit_root(
        &self,
        operation: &'static str,
    ) -> Result<Authorized<'_>, Problem> {
        Ok(self.node.service.authorize(&self.context, operation, Access::Administer).await?)
    }

    /// Admits the role `root`, runs `work`, and records its outcome in the audit log. `subject` says
    /// what it does.
    pub(crate) async fn audited<T>(
        &self,
        operation: &'static str,
        subject: impl Into<String>,
        work: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let entry = self.node.service.administer(&self.context, operation, subject.into()).await?;
        let result = work.await;
        match &result {
            Ok(_done) => entry.done(),
            // An entry without an outcome says just that.
            Err(problem) if problem.code() == ErrorCode::OutcomeUnknown => {}
            Err(problem) => entry.refused(&problem.detail_for_logs()),
        }
        result
    }
}
