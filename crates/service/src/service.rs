//! The operations on keys, leases and watches that a client can request. `administration` and `users`
//! have the others.
//!
//! Writes go through [`Pipeline`], which checks permissions. Linearizable reads wait for a read index,
//! after which permissions are checked and this node's store is read; stale reads skip the wait and
//! report how stale the store may be.

pub(crate) mod admin;
pub(crate) mod auth;
pub(crate) mod status;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use mainstay_consensus::Consensus;
use mainstay_kv::{
    Command, Delete, DeleteOutcome, KeepAlive, KeyRange, KeyValue, LeaseView, Origin, Outcome, Put,
    PutOutcome, RangeAnswer, RangeQuery, Refusal, Settings, Store, Txn,
};
use mainstay_world::{Buggify, World};

use crate::{
    admission::{
        AdmissionController, AdmissionRequest,
        cost::RequestCost,
        limits::{InFlight, Limits},
    },
    audit::refusals::RefusalLog,
    auth::{
        authorizer::{Authorizer, Caller, detect_cut_off},
        rules::{Access, Denied},
    },
    context::RequestContext,
    error::DoorError,
    pipeline::{Pipeline, keep_alive::KeepAliveBatcher, load_sampler::sample_load},
    read::{PageBounds, RangeRead, fallback::StaleFallback, validation::check_range},
    response::{Consistency, Freshness, Read, TxnResult, Written},
    sabotage::Sabotage,
    watch::{
        CancelReason, Watch, WatchRequest,
        hub::WatchHub,
        permit::{WatchPermit, wake_watches},
        registry::{Watcher, WatcherRegistry},
    },
    write::sampler::WriteSampler,
};

/// Access to the store for clients; cheap to clone.
#[derive(Clone)]
pub struct Door(Arc<ServiceState>);

struct ServiceState {
    pipeline: Arc<Pipeline>,
    in_flight: Arc<InFlight>,
    hub: Arc<WatchHub>,
    watchers: WatcherRegistry,
    keep_alives: KeepAliveBatcher,
}

impl Door {
    /// Starts the tasks of the service; they end with `consensus` or with the service.
    #[must_use]
    pub fn open(consensus: Consensus, world: &World, limits: Limits) -> Self {
        let in_flight = Arc::new(InFlight::new(limits));
        let hub = Arc::new(WatchHub::new(
            Box::new(consensus.clone()),
            Arc::clone(&in_flight),
            world.buggify.clone(),
        ));
        // Not restarted: watches could miss the changes that it was dispatching.
        mainstay_world::spawn_critical_job("watch-hub", Arc::clone(&hub).run());
        let authorizer = Arc::new(Authorizer::new(consensus.clone(), world.buggify.clone()));
        let (weak, changes) = (Arc::downgrade(&hub), consensus.auth_changes());
        mainstay_world::spawn_restarted("watch-permissions", move || {
            wake_watches(weak.clone(), changes.clone())
        });
        let (weak, changes) = (Arc::downgrade(&authorizer), consensus.auth_changes());
        mainstay_world::spawn_restarted("permissions", move || {
            detect_cut_off(weak.clone(), changes.clone())
        });
        let pipeline = Arc::new(Pipeline {
            authorizer,
            admission: AdmissionController::new(
                Arc::clone(&in_flight),
                Sabotage(world.buggify.clone()),
            ),
            sampler: WriteSampler::new(Arc::clone(consensus.recorder())),
            fallback: StaleFallback::default(),
            consensus,
            in_flight: Arc::clone(&in_flight),
            history: Arc::clone(&world.history),
            audit: RefusalLog::new(),
            acknowledged: AtomicU64::new(0),
        });
        let keep_alives = KeepAliveBatcher::start(Arc::clone(&pipeline));
        let weak = Arc::downgrade(&pipeline);
        mainstay_world::spawn_restarted("admission", move || sample_load(weak.clone()));
        Self(Arc::new(ServiceState {
            pipeline,
            in_flight,
            hub,
            watchers: WatcherRegistry::default(),
            keep_alives,
        }))
    }

    /// Writes one key.
    ///
    /// # Errors
    /// [`DoorError`]; the write had no effect, except with [`DoorError::OutcomeUnknown`].
    pub async fn put(
        &self,
        context: &RequestContext,
        put: Put,
    ) -> Result<Written<PutOutcome>, DoorError> {
        let written = self.0.pipeline.write("put", context, Command::Put(put)).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::Put(outcome) => outcome,
            other => wrong_kind(&other),
        }))
    }

    /// Deletes a range of keys.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn delete(
        &self,
        context: &RequestContext,
        delete: Delete,
    ) -> Result<Written<DeleteOutcome>, DoorError> {
        check_range(&delete.range, &self.settings())?;
        let written = self.0.pipeline.write("delete", context, Command::Delete(delete)).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::Deleted(outcome) => outcome,
            other => wrong_kind(&other),
        }))
    }

    /// Runs a transaction. One that only reads is served as a read with `consistency`.
    ///
    /// # Errors
    /// As [`Door::put`] and [`Door::range`].
    pub async fn txn(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        txn: Txn,
    ) -> Result<TxnResult, DoorError> {
        if txn.is_read_only() && context.origin == Origin::Unnumbered {
            let operation = ("txn", Access::Txn(&txn));
            let read = self.read(context, operation, consistency, |store| store.read(&txn)).await?;
            return Ok(TxnResult {
                outcome: read.answer?,
                revision: read.revision,
                repeated: false,
                freshness: read.freshness,
            });
        }
        let written = self.0.pipeline.write("txn", context, Command::Txn(txn)).await?;
        let (revision, repeated) = (written.revision, written.repeated);
        let outcome = match written.outcome {
            Outcome::Txn(outcome) => outcome,
            other => wrong_kind(&other),
        };
        Ok(TxnResult { outcome, revision, repeated, freshness: Freshness::Linearizable })
    }

    /// Compacts up to `revision`: removes versions that are not the newest of their key there.
    /// Returns the lowest readable revision.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn compact(
        &self,
        context: &RequestContext,
        revision: u64,
    ) -> Result<Written<u64>, DoorError> {
        let command = Command::Compact { revision };
        let written = self.0.pipeline.write("compact", context, command).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::Compacted { compact_revision } => compact_revision,
            other => wrong_kind(&other),
        }))
    }

    /// Grants a lease with the requested id, or with an id chosen by the store if it is 0. Returns
    /// the id and the time to live in milliseconds.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn lease_grant(
        &self,
        context: &RequestContext,
        id: u64,
        ttl_ms: u64,
    ) -> Result<Written<(u64, u64)>, DoorError> {
        let command = Command::LeaseGrant { id, ttl_ms };
        let written = self.0.pipeline.write("lease_grant", context, command).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::LeaseGranted { id, ttl_ms } => (id, ttl_ms),
            other => wrong_kind(&other),
        }))
    }

    /// Revokes a lease and deletes its keys; returns their number.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn lease_revoke(
        &self,
        context: &RequestContext,
        id: u64,
    ) -> Result<Written<u64>, DoorError> {
        let command = Command::LeaseRevoke { id };
        let written = self.0.pipeline.write("lease_revoke", context, command).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::LeaseRevoked { deleted } => deleted,
            other => wrong_kind(&other),
        }))
    }

    /// Renews a lease; returns its time to live in milliseconds.
    ///
    /// # Errors
    /// As [`Door::put`]; a lease that does not exist is [`Refusal::LeaseNotFound`].
    pub async fn lease_keep_alive(
        &self,
        context: RequestContext,
        id: u64,
    ) -> Result<Written<u64>, DoorError> {
        let caller = self.allow(&context, "lease_keep_alive", Access::KeepAlive(id)).await?;
        let written = if context.dry_run {
            let command = Command::LeaseKeepAlive { ids: vec![id] };
            let checked = Box::pin(self.0.pipeline.write("lease_keep_alive", &context, command));
            checked.await?.map(|outcome| match outcome {
                Outcome::KeptAlive(mut renewed) => renewed.remove(0),
                other => wrong_kind(&other),
            })
        } else {
            self.0.keep_alives.keep_alive(context, caller, id).await?
        };
        match written.outcome {
            KeepAlive { ttl_ms: Some(ttl_ms), .. } => Ok(written.with(ttl_ms)),
            KeepAlive { ttl_ms: None, .. } => Err(Refusal::LeaseNotFound { id }.into()),
        }
    }

    /// Reads a lease; `None` if it does not exist. Without `with_keys` the names of its keys are left
    /// out, which need permissions.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn lease(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        id: u64,
        with_keys: bool,
    ) -> Result<Read<Option<LeaseView>>, DoorError> {
        let operation = ("lease", Access::Lease { id, with_keys });
        let mut read = self.read(context, operation, consistency, |store| store.lease(id)).await?;
        if let Some(lease) = read.answer.as_mut().filter(|_lease| !with_keys) {
            lease.keys.clear();
        }
        Ok(read)
    }

    /// Lists the ids of all leases in ascending order.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn leases(
        &self,
        context: &RequestContext,
        consistency: Consistency,
    ) -> Result<Read<Vec<u64>>, DoorError> {
        self.read(context, ("leases", Access::Leases), consistency, Store::lease_ids).await
    }

    /// Opens a session of numbered writes; returns its id.
    ///
    /// # Errors
    /// As [`Door::put`].
    pub async fn session_open(&self, context: &RequestContext) -> Result<Written<u64>, DoorError> {
        let written = self.0.pipeline.write("session_open", context, Command::SessionOpen).await?;
        Ok(written.map(|outcome| match outcome {
            Outcome::SessionOpened { session } => session,
            other => wrong_kind(&other),
        }))
    }

    /// Reads one key at `revision`, 0 for the present one; `None` if it does not exist there.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn get(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        key: Bytes,
        revision: u64,
    ) -> Result<Read<Option<KeyValue>>, DoorError> {
        let range = KeyRange::key(key);
        let query = RangeQuery { revision, ..RangeQuery::new(range) };
        let operation = ("get", Access::Read(&query.range));
        check_range(&query.range, &self.settings())?;
        let read = self.read(context, operation, consistency, |store| store.range(&query)).await?;
        Ok(Read {
            answer: read.answer?.pairs.pop(),
            revision: read.revision,
            freshness: read.freshness,
        })
    }

    /// Reads a range of keys.
    ///
    /// # Errors
    /// [`DoorError`]: the range is refused, the revision is compacted or in the future, the response
    /// is too large, or there is no leader before the deadline.
    pub async fn range(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
    ) -> Result<Read<RangeAnswer>, DoorError> {
        self.range_or_page(context, consistency, query, None).await
    }

    /// As [`Door::range`], but returns at most a page of the keys.
    ///
    /// # Errors
    /// As [`Door::range`].
    pub async fn page(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
        bounds: PageBounds,
    ) -> Result<Read<RangeAnswer>, DoorError> {
        self.range_or_page(context, consistency, query, Some(bounds)).await
    }

    async fn range_or_page(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        query: &RangeQuery,
        page: Option<PageBounds>,
    ) -> Result<Read<RangeAnswer>, DoorError> {
        check_range(&query.range, &self.settings())?;
        let operation = ("range", Access::Read(&query.range));
        let (_pass, freshness) = self.enter_read(context, operation, consistency).await?;
        let (in_flight, deadline) = (&*self.0.in_flight, context.deadline);
        let read = RangeRead { query, in_flight, deadline, page };
        let (answer, revision) =
            self.at_this_site(context, freshness, read.run(self.consensus())).await??;
        Ok(Read { answer, revision, freshness })
    }

    /// Starts a watch on this node's store. It needs no quorum: changes are reported once this node
    /// has applied them.
    ///
    /// # Errors
    /// [`DoorError::Overloaded`] if too many are open, or the range is refused. A compacted start
    /// revision is reported by the watch itself.
    pub fn watch(
        &self,
        context: &RequestContext,
        mut request: WatchRequest,
    ) -> Result<Watch, DoorError> {
        self.0.pipeline.authorizer.check_freshness()?;
        let changes = self.consensus().auth_changes();
        let caller = self.allow_now(context, "watch", Access::Read(&request.range))?;
        let access = Access::Read(&request.range);
        self.0.pipeline.admission.admit_now(&AdmissionRequest::new(
            context,
            Some(&caller),
            access,
            RequestCost::Local,
        ))?;
        let registration = self.0.watchers.add(&caller, context.client, &request.range);
        let permit = WatchPermit::new(
            Arc::clone(&self.0.pipeline.authorizer),
            caller,
            changes,
            registration,
        );
        check_range(&request.range, &self.settings())?;
        self.0.in_flight.watch_started()?;
        let acknowledged = self.acknowledged_revision();
        if request.from_revision == 0 && acknowledged > self.store(Store::revision) {
            request.from_revision = acknowledged + 1;
        }
        Ok(Watch::start(Arc::clone(&self.0.hub), request).with_permit(permit))
    }

    /// The highest revision of a write through this node, which a follower may not have applied yet.
    /// A watch from the present starts after it. 0 at a standby, whose store may have been replaced.
    #[must_use]
    pub fn acknowledged_revision(&self) -> u64 {
        let acknowledged = self.0.pipeline.acknowledged.load(Ordering::Relaxed);
        if self.consensus().site().is_primary() { acknowledged } else { 0 }
    }

    /// The revision up to which changes were put into the queues of watches; see
    /// [`WatchPosition`](crate::WatchPosition).
    #[must_use]
    pub fn watched_revision(&self) -> u64 {
        self.0.hub.dispatched_revision()
    }

    /// Cancels all present and future watches, because the node is stopping.
    pub fn close_watches(&self) {
        self.0.hub.close(CancelReason::ShuttingDown);
    }

    /// The settings of the store, without waiting for it.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.consensus().settings()
    }

    /// Checks that the client may have `access`, for operations that read the store or consensus
    /// themselves; see [`Door::store`].
    ///
    /// # Errors
    /// [`Denied`], which is also recorded.
    pub async fn require(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<(), Denied> {
        self.allow(context, operation, access).await.map(|_caller| ())
    }

    /// Reads this node's store without any check, for status and metrics; must be short. A response
    /// to a client needs [`Door::require`] first.
    pub fn store<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        self.consensus().read(read)
    }

    /// The faults that a simulation injects; none in production.
    #[must_use]
    pub fn buggify(&self) -> &Buggify {
        &self.0.hub.sabotage().0
    }

    /// Consensus, for status and metrics.
    #[must_use]
    pub fn consensus(&self) -> &Consensus {
        &self.0.pipeline.consensus
    }

    /// The number of open watches, and of watches cancelled as too slow since the start.
    #[must_use]
    pub fn watch_counts(&self) -> (usize, u64) {
        (self.0.in_flight.watches(), self.0.hub.slow_total())
    }

    /// The first `limit` clients that watch `key` on this node, and their total number.
    #[must_use]
    pub fn watchers(&self, key: &[u8], limit: usize) -> (Vec<Watcher>, usize) {
        self.0.watchers.of(key, limit)
    }

    /// The number of open watches that are catching up.
    #[must_use]
    pub fn watches_behind(&self) -> usize {
        self.0.in_flight.watches().saturating_sub(self.0.hub.subscriber_count())
    }

    /// Reads the store under one lock, after catching up as `consistency` requires.
    pub(crate) async fn read<T>(
        &self,
        context: &RequestContext,
        operation: (&'static str, Access<'_>),
        consistency: Consistency,
        read: impl FnOnce(&Store) -> T,
    ) -> Result<Read<T>, DoorError> {
        let (_pass, freshness) = self.enter_read(context, operation, consistency).await?;
        let read = async { self.store(|store| (read(store), store.revision())) };
        let (answer, revision) = self.at_this_site(context, freshness, read).await?;
        Ok(Read { answer, revision, freshness })
    }

    /// Checks that the client may have `access`, and records a refusal.
    pub(crate) async fn allow(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        let allowed = self.0.pipeline.authorizer.authorize(context, access).await;
        allowed.inspect_err(|denied| self.note_refusal(operation, context, denied))
    }

    /// As [`Door::allow`], without waiting for changes of permissions that this node does not know.
    pub(crate) fn allow_now(
        &self,
        context: &RequestContext,
        operation: &'static str,
        access: Access<'_>,
    ) -> Result<Caller, Denied> {
        let allowed = self.0.pipeline.authorizer.authorize_now(context, access);
        allowed.inspect_err(|denied| self.note_refusal(operation, context, denied))
    }

    pub(crate) fn note_refusal(
        &self,
        operation: &'static str,
        context: &RequestContext,
        error: &dyn fmt::Display,
    ) {
        self.0.pipeline.refused(operation, context, error);
    }

    /// Writes that pass the same checks; for the operations of `users`.
    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.0.pipeline
    }
}

/// The store returned the outcome of another kind of command, which is a bug.
pub(crate) fn wrong_kind(outcome: &Outcome) -> ! {
    unreachable!("an outcome of another kind of command: {outcome:?}")
}
