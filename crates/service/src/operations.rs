//! The facade of all operations. Its children hold them by subject; each operation validates its
//! input and hands it to the [`Pipeline`].

pub(crate) mod admin;
pub(crate) mod authorized;
pub(crate) mod facts;
pub(crate) mod keys;
pub(crate) mod large_txn;
mod leases;
pub(crate) mod locks;
mod retries;
mod status;
pub(crate) mod usage;
mod users;
mod watches;

use std::sync::Arc;

use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_replica::shared_store::AppliedPosition;
use mainstay_world::{Buggify, World};
use tokio::sync::watch::Receiver;

use self::{
    authorized::Authorized,
    locks::{shared::SharedQueues, stats::WaitDurations},
};
use crate::{
    admission::{
        AdmissionPermit,
        limits::{InFlightCounters, InFlightLimits},
        request::RequestCost,
    },
    auth::{authorizer::detect_cut_off, rules::Access},
    context::RequestContext,
    error::ServiceError,
    leader_contact::ContactMonitor,
    pipeline::{Pipeline, keep_alive::KeepAliveBatcher, sample_load},
    request_limits::BodyBudget,
    watch::{hub::WatchHub, permit::wake_watches, slices::SliceQueue},
};

/// The operations that clients can request of a node; cheap to clone.
#[derive(Clone)]
pub struct Service(Arc<ServiceState>);

struct ServiceState {
    pipeline: Arc<Pipeline>,
    keep_alives: KeepAliveBatcher,
    hub: Arc<WatchHub>,
    contact: Arc<ContactMonitor>,
    locks: Arc<SharedQueues>,
    lock_waits: WaitDurations,
    body_budget: BodyBudget,
    applied: Receiver<AppliedPosition>,
}

impl Service {
    /// Starts the tasks of the service; they end with the node or with the service.
    #[must_use]
    pub fn start(
        log: Log,
        replica: Replica,
        cluster: Cluster,
        world: &World,
        limits: InFlightLimits,
    ) -> Self {
        let in_flight = Arc::new(InFlightCounters::new(limits));
        let source = Box::new(replica.clone());
        let (slices, run_slices) = SliceQueue::new();
        mainstay_world::spawn_critical_job("watch-slices", run_slices);
        let buggify = world.buggify.clone();
        let hub = Arc::new(WatchHub::new(source, Arc::clone(&in_flight), slices, buggify));
        // Not restarted: watches could miss the changes that it was dispatching.
        mainstay_world::spawn_critical_job("watch-hub", Arc::clone(&hub).run());
        let pipeline = Arc::new(Pipeline::new(log, replica, cluster, world, in_flight));
        let (weak, changes) = (Arc::downgrade(&hub), pipeline.replica.auth_changes());
        mainstay_world::spawn_restarted("watch-permissions", move || {
            wake_watches(weak.clone(), changes.clone())
        });
        let (weak, changes) =
            (Arc::downgrade(&pipeline.authorizer), pipeline.replica.auth_changes());
        mainstay_world::spawn_restarted("permissions", move || {
            detect_cut_off(weak.clone(), changes.clone())
        });
        let keep_alives = KeepAliveBatcher::start(Arc::clone(&pipeline));
        let weak = Arc::downgrade(&pipeline);
        mainstay_world::spawn_restarted("admission", move || sample_load(weak.clone()));
        Self(Arc::new(ServiceState {
            applied: pipeline.replica.applied(),
            contact: ContactMonitor::start(pipeline.log.clone(), pipeline.replica.clone()),
            locks: SharedQueues::new(pipeline.replica.clone(), Arc::clone(&hub)),
            body_budget: BodyBudget::new(pipeline.replica.memory_limit()),
            lock_waits: WaitDurations::default(),
            pipeline,
            keep_alives,
            hub,
        }))
    }

    /// Checks that the client may have `access`, for a handler that reads the store or consensus
    /// itself.
    ///
    /// # Errors
    /// [`ServiceError::Denied`], which is also recorded. A damaged store is open only to status and
    /// administration.
    pub async fn authorize<'a>(
        &'a self,
        context: &'a RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Authorized<'a>, ServiceError> {
        if !matches!(access, Access::Status | Access::Administer) {
            self.replica().check_local_read()?;
        }
        let caller = self.0.pipeline.authorize(context, operation, access).await?;
        Ok(Authorized { service: self, caller })
    }

    /// Authorizes and admits a request as every operation does, and executes nothing. The benchmark
    /// of this crate measures that.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`], or [`ServiceError::Denied`] for a write.
    pub async fn admit(
        &self,
        context: &RequestContext,
        access: Access<'_>,
        cost: RequestCost,
    ) -> Result<AdmissionPermit<'_>, ServiceError> {
        self.0.pipeline.admit(context, access, cost).await
    }

    /// The memory for request bodies that are still arriving, which all APIs share.
    #[must_use]
    pub fn body_budget(&self) -> &BodyBudget {
        &self.0.body_budget
    }

    /// The faults that a simulation injects; none in production.
    #[must_use]
    pub fn buggify(&self) -> &Buggify {
        self.0.hub.buggify()
    }

    /// Must stay private: other crates reach it through [`Authorized`].
    fn log(&self) -> &Log {
        &self.0.pipeline.log
    }

    fn replica(&self) -> &Replica {
        &self.0.pipeline.replica
    }

    fn cluster(&self) -> &Cluster {
        &self.0.pipeline.cluster
    }
}
