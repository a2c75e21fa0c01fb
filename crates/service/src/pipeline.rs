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

mod account_lookup;
mod costly;
pub(crate) mod fallback;
pub(crate) mod keep_alive;
pub(crate) mod read;
mod write;

use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_consensus::{Cluster, Log, Replica};
use mainstay_kv::{Command, Outcome, Refusal};
use mainstay_world::{self as world, History, Instant, World};

use parking_lot::Mutex;

use self::{fallback::StaleFallback, sampler::WriteSampler};
use crate::{
    accounts::{Account, Accounts, activity::Counter},
    admission::{
        AdmissionController, AdmissionPermit, AdmissionRequest, MemorySample,
        layers::ProtectionLayers, limits::InFlightCounters, request::RequestCost,
    },
    audit::{self, refusals::RefusalLog},
    auth::{
        authorizer::{Authorizer, Caller},
        rules::Access,
    },
    context::RequestContext,
    error::{Denied, ServiceError},
    response::WriteResult,
};

/// The stages that reads and writes pass.
pub(crate) struct Pipeline {
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) accounts: Accounts,
    pub(crate) admission: AdmissionController,
    /// Locked before the state of `admission`.
    pub(crate) protection: Mutex<ProtectionLayers>,
    /// The generation of users and roles from which `protection` has the stored settings.
    protection_generation: AtomicU64,
    pub(crate) in_flight: Arc<InFlightCounters>,
    pub(crate) log: Log,
    pub(crate) replica: Replica,
    pub(crate) cluster: Cluster,
    pub(crate) sampler: WriteSampler,
    pub(crate) fallback: StaleFallback,
    pub(crate) history: Arc<dyn History>,
    refusals: RefusalLog,
    /// The writes that the store refused for a limit of their user or of its role.
    pub(crate) refused_by_user_limits: AtomicU64,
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
            accounts: Accounts::new(),
            protection: Mutex::default(),
            protection_generation: AtomicU64::new(0),
            in_flight,
            sampler: WriteSampler::new(Arc::clone(log.recorder())),
            log,
            replica,
            cluster,
            fallback: StaleFallback::default(),
            history: Arc::clone(&world.history),
            refusals: RefusalLog::new(),
            refused_by_user_limits: AtomicU64::new(0),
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
        self.follow_stored_protection();
        let account = match &caller {
            Some(caller) => self.accounts.of(context, caller),
            None => self.accounts.of_address(context.client.ip()),
        };
        if caller.is_some() && !context.is_continuation {
            let counter = if matches!(cost, RequestCost::Write { .. }) {
                Counter::Writes
            } else {
                Counter::Reads
            };
            account.count_request(counter, access.first_key());
        }
        let mut permit = self.admission.permit(cost, Arc::clone(&account));
        let request = AdmissionRequest::new(context, (caller.as_ref(), &account), access, cost);
        self.admission.admit(&request, &mut permit).await?;
        permit.caller = caller;
        Ok(permit)
    }

    /// Admits a request of `caller` that cannot wait: a new watch, or a read whose user was not
    /// known when it was admitted.
    pub(crate) fn admit_now(
        &self,
        context: &RequestContext,
        caller: &Caller,
        access: Access<'_>,
    ) -> Result<Arc<Account>, ServiceError> {
        self.follow_stored_protection();
        let account = self.accounts.of(context, caller);
        account.count_request(Counter::Reads, access.first_key());
        self.admission.admit_now(&AdmissionRequest::new(
            context,
            (Some(caller), &account),
            access,
            RequestCost::Local,
        ))?;
        Ok(account)
    }

    /// Puts the limits and protection settings that the cluster stores in force, if they may have
    /// changed.
    #[inline]
    pub(crate) fn follow_stored_protection(&self) {
        let generation = self.replica.auth_generation();
        if self.protection_generation.load(Ordering::Relaxed) != generation {
            let mut layers = self.protection.lock();
            let auth = self.authorizer.auth();
            self.accounts.follow(&auth);
            if layers.follow(
                auth.protection().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            ) {
                self.admission.set_protection(layers.combined());
            }
            self.protection_generation.store(generation, Ordering::Relaxed);
        }
    }

    /// Checks that the client may have `access`, and records a refusal.
    pub(crate) async fn authorize(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        self.checked(context, operation, self.authorizer.authorize(context, access).await)
    }

    /// As [`Self::authorize`], without waiting for changes of permissions that this node lacks.
    pub(crate) fn authorize_now(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        self.checked(context, operation, self.authorizer.authorize_now(context, access))
    }

    /// Counts the connection of a request for its caller, or records that it was denied.
    fn checked(
        &self,
        context: &RequestContext,
        operation: &'static str,
        caller: Result<Caller, Denied>,
    ) -> Result<Caller, Denied> {
        match &caller {
            Ok(caller) => drop(self.accounts.of(context, caller)),
            Err(denied) => {
                self.accounts.of_connection(context).count(Counter::Refusals, 1);
                self.record_refusal(operation, context, denied);
            }
        }
        caller
    }

    /// Writes a line to the audit log about a request that was carried out.
    pub(crate) fn record_allowed(
        &self,
        operation: &'static str,
        context: &RequestContext,
        write: Option<(&Command, &WriteResult<Outcome>)>,
    ) {
        let user = || self.authorizer.user_name(&context.identity);
        audit::allowed(operation, user, context, write);
    }

    /// Records a failed request as refused, unless it may have taken effect. If a limit of this
    /// node has refused it, the returned error names its client.
    pub(crate) fn record_error(
        &self,
        operation: &'static str,
        context: &RequestContext,
        mut error: ServiceError,
    ) -> ServiceError {
        if error.is_stopped() {
            self.accounts.of_connection(context).count(Counter::Refusals, 1);
        }
        if let ServiceError::Refused(Refusal::LimitReached(reached)) = &error
            && !reached.user.is_empty()
        {
            self.refused_by_user_limits.fetch_add(1, Ordering::Relaxed);
        }
        if !matches!(error, ServiceError::OutcomeUnknown { .. }) {
            self.record_refusal(operation, context, &error);
        }
        if let ServiceError::Overloaded { client, .. } = &mut error {
            let (user, address) =
                (self.authorizer.principal(&context.identity), context.client.ip().to_canonical());
            let name = if user.is_empty() {
                format!("the client at {address}")
            } else {
                format!("the user {user:?} at {address}")
            };
            *client = Some(name.into());
        }
        error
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

/// How often the memory limit of the container is read.
const MEMORY_LIMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Measures the node periodically, so that no request has to. Ends with the service.
pub(crate) async fn sample_load(pipeline: Weak<Pipeline>) {
    let (mut resident, mut last_activity, mut idle_samples) = (0, None, 0);
    let mut limit_read_at = Instant::now();
    while let Some(pipeline) = pipeline.upgrade() {
        let (fixed, cached, revision) = pipeline.replica.read(|store| {
            (store.fixed_memory_bytes(), store.cached_value_bytes(), store.revision())
        });
        pipeline.accounts.tick(revision);
        pipeline.follow_stored_protection();
        let budget = pipeline.replica.memory_budget();
        // A simulated node has no container.
        if limit_read_at.elapsed() >= MEMORY_LIMIT_INTERVAL && world::memory_bytes_used().is_some()
        {
            budget.set_limit(pipeline.admission.follow_memory_limit());
            limit_read_at = Instant::now();
        }
        let stored = fixed + cached;
        pipeline.admission.record_fixed_memory(fixed);
        let load = pipeline.admission.load();
        let activity = Some((stored, load.admitted, load.urgent));
        let is_idle = std::mem::replace(&mut last_activity, activity) == activity;
        idle_samples = if is_idle { (idle_samples + 1) % IDLE_SAMPLES } else { 0 };
        if idle_samples == 0 {
            resident = world::memory_bytes_used().unwrap_or(stored) + budget.child_bytes();
        }
        pipeline
            .admission
            .record_load(MemorySample { resident, stored }, pipeline.log.take_queue_delay());
        pipeline.fallback.record_staleness(pipeline.log.staleness_across_sites());
        drop(pipeline);
        world::sleep_aligned(if is_idle { IDLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
    }
}
