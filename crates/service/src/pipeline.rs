//! The way of every request: authorize, admit, execute.
//!
//! ```text
//! write:  authorize ──> admit ──> validate ──> propose
//! read:   authorize ──> admit ──> read index ──> authorize if permissions changed ──> read
//! ```
//!
//! Both begin with [`Pipeline::admit`], and continue in `write` and `read`. Keep-alives are
//! authorized one by one and then take the way of a write in batches (`keep_alive`).
//! `command` lists the writes, `sampler` chooses those that are timed or traced, and `fallback`
//! serves a read without a leader.

pub(crate) mod fallback;
pub(crate) mod keep_alive;
mod read;
mod write;

use std::{
    fmt,
    sync::{Arc, Weak, atomic::AtomicU64},
    time::Duration,
};

use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_kv::Command;
use mainstay_world::{self as world, History, World};

use self::{fallback::StaleFallback, sampler::WriteSampler};
use crate::{
    admission::{
        AdmissionController, AdmissionPermit, AdmissionRequest, MemorySample,
        limits::InFlightCounters, request::RequestCost,
    },
    audit::{self, refusals::RefusalLog},
    auth::{
        authorizer::{Authorizer, Caller},
        rules::Access,
    },
    context::RequestContext,
    error::{Denied, ServiceError},
};

/// The stages that reads and writes pass.
pub(crate) struct Pipeline {
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) admission: AdmissionController,
    pub(crate) in_flight: Arc<InFlightCounters>,
    pub(crate) log: Log,
    pub(crate) replica: Replica,
    pub(crate) cluster: Cluster,
    pub(crate) sampler: WriteSampler,
    pub(crate) fallback: StaleFallback,
    pub(crate) history: Arc<dyn History>,
    refusals: RefusalLog,
    /// The highest revision in the response to a write. It only grows.
    pub(crate) acknowledged: AtomicU64,
}

impl Pipeline {
    pub(crate) fn new(
        log: Log,
        replica: Replica,
        cluster: Cluster,
        world: &World,
        in_flight: Arc<InFlightCounters>,
    ) -> Self {
        Self {
            authorizer: Arc::new(Authorizer::new(
                log.clone(),
                replica.clone(),
                world.buggify.clone(),
            )),
            admission: AdmissionController::new(Arc::clone(&in_flight), world.buggify.clone()),
            in_flight,
            sampler: WriteSampler::new(Arc::clone(log.recorder())),
            log,
            replica,
            cluster,
            fallback: StaleFallback::default(),
            history: Arc::clone(&world.history),
            refusals: RefusalLog::new(),
            acknowledged: AtomicU64::new(0),
        }
    }

    /// Authorizes a request, and waits until admission control lets it run.
    ///
    /// A read is not denied here, because its permission is only known after its read index. Until
    /// then, a read that seems to lack the permission is charged to its address and not to a user.
    pub(crate) async fn admit(
        &self,
        context: &RequestContext,
        access: Access<'_>,
        cost: RequestCost,
    ) -> Result<AdmissionPermit<'_>, ServiceError> {
        let caller = match cost {
            RequestCost::Write { .. } => Some(self.authorizer.authorize(context, access).await?),
            RequestCost::Local | RequestCost::Read => {
                self.authorizer.authorize_now(context, access).ok()
            }
        };
        let request = AdmissionRequest::new(context, caller.as_ref(), access, cost);
        let mut permit = self.admission.permit(&request);
        self.admission.admit(&request, &mut permit).await?;
        permit.caller = caller;
        Ok(permit)
    }

    /// Checks that the client may have `access`, and records a refusal.
    pub(crate) async fn authorize(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        let caller = self.authorizer.authorize(context, access).await;
        caller.inspect_err(|denied| self.record_refusal(operation, context, denied))
    }

    /// As [`Self::authorize`], without waiting for changes of permissions that this node lacks.
    pub(crate) fn authorize_now(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        let caller = self.authorizer.authorize_now(context, access);
        caller.inspect_err(|denied| self.record_refusal(operation, context, denied))
    }

    /// Writes a line to the audit log about a request that was carried out.
    pub(crate) fn record_allowed(
        &self,
        operation: &'static str,
        context: &RequestContext,
        command: Option<&Command>,
    ) {
        let user = || self.authorizer.user_name(&context.identity);
        audit::allowed(operation, user, context, command);
    }

    /// Records a failed request as refused, unless it may have taken effect.
    pub(crate) fn record_error(
        &self,
        operation: &'static str,
        context: &RequestContext,
        error: &ServiceError,
    ) {
        if !matches!(error, ServiceError::OutcomeUnknown { .. }) {
            self.record_refusal(operation, context, error);
        }
    }

    /// Records a refused request.
    pub(crate) fn record_refusal(
        &self,
        operation: &'static str,
        context: &RequestContext,
        error: &dyn fmt::Display,
    ) {
        let RequestContext { identity, client, trace_id, .. } = context;
        let principal = || self.authorizer.user_name(identity);
        let history = self.history.as_ref();
        self.refusals.refused(history, operation, principal, *client, *trace_id, error);
    }
}

pub(crate) mod command;
pub(crate) mod sampler;

/// The time between two measurements, and the same while no request arrives and the store keeps its
/// size.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// Only one of this many samples of an idle node asks the OS for the memory.
const IDLE_SAMPLES: u32 = 4;

/// Measures the node periodically, so that no request has to. Ends with the service.
pub(crate) async fn sample_load(pipeline: Weak<Pipeline>) {
    let (mut resident, mut last_activity, mut idle_samples) = (0, None, 0);
    while let Some(pipeline) = pipeline.upgrade() {
        let (fixed, cached) =
            pipeline.replica.read(|store| (store.fixed_memory_bytes(), store.cached_value_bytes()));
        let stored = fixed + cached;
        pipeline.admission.record_fixed_memory(fixed);
        let load = pipeline.admission.load();
        let activity = Some((stored, load.admitted, load.urgent));
        let is_idle = std::mem::replace(&mut last_activity, activity) == activity;
        idle_samples = if is_idle { (idle_samples + 1) % IDLE_SAMPLES } else { 0 };
        if idle_samples == 0 {
            resident = world::memory_bytes_used().unwrap_or(stored);
        }
        pipeline
            .admission
            .record_load(MemorySample { resident, stored }, pipeline.log.take_queue_delay());
        pipeline.fallback.record_staleness(pipeline.log.staleness_across_sites());
        drop(pipeline);
        world::sleep_aligned(if is_idle { IDLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
    }
}
