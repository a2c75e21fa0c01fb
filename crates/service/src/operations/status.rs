//! The state of the node that needs no authorization, and the controls of its protection.
//!
//! Response headers and health probes show this state to every client, so it has no keys and no
//! list of members.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use mainstay_consensus::{RequestRejection, StageTimes, Status, TraceSpan};
use mainstay_kv::Settings;
use mainstay_replica::damage::Damage;

use crate::{
    accounts::connection::Remote,
    admission::{
        protection::{Protection, ProtectionError},
        stats::AdmissionLoad,
    },
    context::RequestContext,
    error::ServiceError,
    operations::{Service, facts::ReadOnlyConditions},
};

impl Service {
    /// The settings of the store, without waiting for it.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.replica().settings()
    }

    /// The status of this node, without the members.
    #[must_use]
    pub fn public_status(&self) -> Status {
        Status { members: Default::default(), ..self.cluster().status() }
    }

    /// The ids that the cluster never admits; `None` until this node has applied anything.
    #[must_use]
    pub fn removed_ids(&self) -> Option<BTreeSet<u64>> {
        self.replica().removed_ids()
    }

    /// The Raft term.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.cluster().term()
    }

    /// The revision that this node has applied.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.applied.borrow().revision
    }

    /// Whether authentication is enabled, as far as this node has applied.
    #[must_use]
    pub fn is_auth_enabled(&self) -> bool {
        self.replica().auth_revision_if_enabled() != 0
    }

    /// Why this node's storage has failed, if it has.
    #[must_use]
    pub fn storage_failure(&self) -> Option<String> {
        self.log().storage_failure().borrow().clone()
    }

    /// The unrepaired damage of this node.
    #[must_use]
    pub fn damage(&self) -> Vec<Damage> {
        self.replica().damage().all()
    }

    /// Returns when this node's store is damaged, with the error that ends a stream of its data.
    pub fn store_damaged(&self) -> impl Future<Output = ServiceError> + Send + use<> {
        let damaged = self.replica().damage().store_damaged();
        async move { RequestRejection::Damaged(damaged.await).into() }
    }

    /// Waits until this node has applied everything that was committed before the call.
    ///
    /// # Errors
    /// There is no leader before the deadline.
    pub async fn catch_up(&self, context: &RequestContext) -> Result<(), ServiceError> {
        self.0.pipeline.authorizer.catch_up(context).await
    }

    /// The conditions that decide whether this node accepts writes.
    #[must_use]
    pub fn write_conditions(&self) -> ReadOnlyConditions {
        let (is_read_only, is_importing, is_full) = self.replica().read(|store| {
            (store.settings().read_only, store.import_source().is_some(), store.space().full)
        });
        let consensus = self.log().read_only_reason();
        let is_site_open = self.cluster().site_takes_writes();
        ReadOnlyConditions { consensus, is_site_open, is_read_only, is_importing, is_full }
    }

    /// Sets the protection settings of this node's configuration, which apply where the cluster
    /// stores none.
    ///
    /// # Errors
    /// As [`Protection::check`]; the settings in force stay.
    pub fn set_protection(&self, protection: Protection) -> Result<(), ProtectionError> {
        protection.check()?;
        let mut layers = self.0.pipeline.protection.lock();
        layers.configured = protection;
        self.0.pipeline.admission.set_protection(layers.combined());
        Ok(())
    }

    /// Changes protection settings until the node restarts, unless this is a `dry_run`. If they
    /// `are_stored` in the cluster, the node gives up its own values instead. Returns the settings
    /// after the change, and the keys of those that are stored.
    ///
    /// # Errors
    /// As [`Protection::set`] and [`Protection::check`]; the settings in force stay.
    pub fn change_protection(
        &self,
        changes: &BTreeMap<String, String>,
        are_stored: bool,
        dry_run: bool,
    ) -> Result<(Protection, Vec<String>), ProtectionError> {
        self.0.pipeline.follow_stored_protection();
        let mut layers = self.0.pipeline.protection.lock();
        let next = layers.changed(changes, are_stored)?;
        let result = (next.combined(), next.stored_keys());
        if !dry_run {
            *layers = next;
            self.0.pipeline.admission.set_protection(result.0.clone());
        }
        Ok(result)
    }

    /// The protection settings in force, and the keys of those that are stored in the cluster.
    #[must_use]
    pub fn protection(&self) -> (Protection, Vec<String>) {
        self.0.pipeline.follow_stored_protection();
        let layers = self.0.pipeline.protection.lock();
        (layers.combined(), layers.stored_keys())
    }

    /// Lets other tasks run before more of a long response for `client` is encoded. Clients take
    /// turns.
    pub async fn take_turn(&self, client: &Remote) {
        let pipeline = &self.0.pipeline;
        let account = pipeline.accounts.last_of(client.connection.as_deref(), client.address);
        pipeline.in_flight.take_turn(&account, 0).await;
    }

    /// Counts a new connection of a node that takes at most `max`.
    #[must_use]
    pub fn open_connection(&self, address: SocketAddr, max: usize) -> Remote {
        self.0.pipeline.accounts.open(address, max)
    }

    /// The present load.
    #[must_use]
    pub fn load(&self) -> AdmissionLoad {
        AdmissionLoad {
            refused_by_user_limits: self.0.pipeline.refused_by_user_limits.load(Ordering::Relaxed),
            degraded: self.0.pipeline.fallback.used(),
            spans_dropped: self.log().recorder().spans_dropped(),
            ..self.0.pipeline.admission.load()
        }
    }

    /// Switches the timing of writes on or off. At most one write in 10 ms is timed.
    pub fn time_writes(&self, on: bool) {
        self.0.pipeline.sampler.set_timing(on);
    }

    /// Removes and returns the times of the stages of timed writes that succeeded; at most 4,096.
    #[must_use]
    pub fn take_timings(&self) -> Vec<StageTimes> {
        self.0.pipeline.sampler.take_timings()
    }

    /// Traces the writes whose client samples them, and this share of those that belong to no
    /// trace. `None` switches tracing off.
    pub fn trace_writes(&self, per_million: Option<u32>) {
        self.0.pipeline.sampler.set_tracing(per_million);
    }

    /// Removes and returns the finished spans; at most 16,384.
    #[must_use]
    pub fn take_spans(&self) -> Vec<TraceSpan> {
        self.log().recorder().take_spans()
    }
}
