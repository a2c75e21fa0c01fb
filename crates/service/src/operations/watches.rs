//! The operations on watches.

use std::sync::{Arc, atomic::Ordering};

use mainstay_kv::{Store, limits::RoleLimit};

use crate::{
    accounts::{Account, Resource, teams::BLOCKED_RETRY},
    auth::{authorizer::Caller, rules::Access},
    context::RequestContext,
    error::{ServiceError, limit::Limit},
    leader_contact::LeaderContact,
    operations::{Service, keys::check_range},
    pipeline::Pipeline,
    watch::{CancelReason, Watch, WatchRequest, permit::WatchPermits, set::WatchSet},
};

impl Service {
    /// Starts a watch on this node's store. It needs no quorum: changes are reported once this node
    /// has applied them.
    ///
    /// # Errors
    /// [`ServiceError::Overloaded`] if watches have used up their memory, or the range is refused. A
    /// compacted start revision is reported by the watch itself.
    pub fn watch(
        &self,
        context: &RequestContext,
        request: WatchRequest,
    ) -> Result<Watch, ServiceError> {
        let mut set = self.empty_set();
        let from_revision = self.add_watch(context, &mut set, 0, request)?;
        Ok(Watch::new(set, from_revision))
    }

    /// An empty set, for an owner of many watches that copies each message into its connection.
    #[must_use]
    pub fn watch_set(&self) -> WatchSet {
        self.empty_set().reserving_copies()
    }

    fn empty_set(&self) -> WatchSet {
        let authorizer = Arc::clone(&self.0.pipeline.authorizer);
        let permits = WatchPermits::new(authorizer, self.replica().auth_changes());
        WatchSet::new(Arc::clone(&self.0.hub), Some(permits))
    }

    /// Starts a watch in `set`, in place of any with that `id`; returns its first revision.
    ///
    /// # Errors
    /// As for [`Self::watch`].
    pub fn add_watch(
        &self,
        context: &RequestContext,
        set: &mut WatchSet,
        id: i64,
        mut request: WatchRequest,
    ) -> Result<u64, ServiceError> {
        let (pipeline, access) = (&self.0.pipeline, Access::Read(&request.range));
        pipeline.replica.check_local_read()?;
        pipeline.authorizer.check_freshness()?;
        let caller = pipeline.authorize_now(context, "watch", access)?;
        let account = self
            .admit_watch(context, &caller, access)
            .map_err(|error| pipeline.record_error("watch", context, error))?;
        check_range(&request.range, &self.settings())?;
        let acknowledged = self.acknowledged_revision();
        if request.from_revision == 0 && acknowledged > pipeline.replica.read(Store::revision) {
            request.from_revision = acknowledged + 1;
        }
        set.insert(id, &request, (caller, account), context.client)
            .map_err(|error| pipeline.record_error("watch", context, error))
    }

    /// Checks the rates of a client, the limits of its roles, and its share of the memory for
    /// watches.
    fn admit_watch(
        &self,
        context: &RequestContext,
        caller: &Caller,
        access: Access<'_>,
    ) -> Result<Arc<Account>, ServiceError> {
        let Pipeline { accounts, authorizer, in_flight, .. } = &*self.0.pipeline;
        let account = self.0.pipeline.admit_now(context, caller, access)?;
        in_flight.check_watch_share(&account)?;
        let Caller::User(rights) = caller else { return Ok(account) };
        for (role, limits) in &rights.limits {
            let is_near = |max: &&u64| accounts.held(Resource::Watches) >= **max;
            let Some(&max) = limits.get(&RoleLimit::Watches).filter(is_near) else { continue };
            let open = accounts.held_by(authorizer.auth().holders(role), Resource::Watches);
            if open >= max {
                let usage = format!(
                    "the role {role:?} has the limit watches={max}, and has {open} on this node"
                );
                return Err(in_flight.stats.refuse_for(
                    Limit::RoleWatches,
                    Some(usage.into()),
                    BLOCKED_RETRY,
                ));
            }
        }
        Ok(account)
    }

    /// The highest revision of a write through this node, which a follower may not have applied
    /// yet. A watch from the present starts after it. 0 at a standby, whose store may have been
    /// replaced.
    #[must_use]
    pub fn acknowledged_revision(&self) -> u64 {
        let acknowledged = self.0.pipeline.acknowledged.load(Ordering::Relaxed);
        if self.replica().site().is_primary() { acknowledged } else { 0 }
    }

    /// The revision up to which changes were put into the queues of watches; see
    /// [`WatchSet::has_returned`].
    #[must_use]
    pub fn watched_revision(&self) -> u64 {
        self.0.hub.dispatched_revision()
    }

    /// Whether this node still learns of changes.
    #[must_use]
    pub fn leader_contact(&self) -> LeaderContact {
        self.0.contact.now()
    }

    /// Returns the [`Self::leader_contact`] once it differs from `known`.
    pub fn leader_contact_after(
        &self,
        known: LeaderContact,
    ) -> impl Future<Output = LeaderContact> + Send + use<> {
        self.0.contact.until(move |contact| contact != known)
    }

    /// Ends all present and future watches and waits for locks, because the node is stopping.
    pub fn close_watches(&self) {
        self.0.contact.publish(LeaderContact::Stopping);
        self.0.hub.close(CancelReason::ShuttingDown);
    }

    /// The number of open watches, and of watches cancelled as too slow since the start.
    #[must_use]
    pub fn watch_counts(&self) -> (usize, u64) {
        (self.0.hub.registry().count(), self.0.hub.slow_total())
    }

    /// The memory that open watches take, and the most that they may take.
    #[must_use]
    pub fn watch_bytes(&self) -> (usize, usize) {
        self.0.pipeline.in_flight.watch_bytes()
    }

    /// The number of open watches that are catching up.
    #[must_use]
    pub fn watches_behind(&self) -> usize {
        self.0.hub.registry().count().saturating_sub(self.0.hub.subscriber_count())
    }
}
