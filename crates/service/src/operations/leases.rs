//! The operations on leases and sessions.

use mainstay_kv::{ENDED_LEASES_MAX, KeepAlive, LeaseView, Origin, Refusal, Store};
use mainstay_world::Instant;

use crate::{
    auth::rules::Access,
    context::RequestContext,
    error::ServiceError,
    operations::Service,
    pipeline::{command, keep_alive::retry_if_unknown},
    response::{Consistency, ReadResult, WriteResult},
    store_reader::SLICE_KEYS,
};

/// The ids that are read under one lock.
const LEASES_PER_SLICE: usize = 65_536;

impl Service {
    /// Grants a lease with the requested id, or with an id chosen by the store if it is 0. Returns
    /// the id and the time to live in milliseconds.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn lease_grant(
        &self,
        context: &RequestContext,
        id: u64,
        ttl_ms: u64,
    ) -> Result<WriteResult<(u64, u64)>, ServiceError> {
        self.0.pipeline.write(context, command::lease_grant(id, ttl_ms)).await
    }

    /// Revokes a lease and deletes its keys; returns their number.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn lease_revoke(
        &self,
        context: &RequestContext,
        id: u64,
    ) -> Result<WriteResult<u64>, ServiceError> {
        self.0.pipeline.write(context, command::lease_revoke(id)).await
    }

    /// Renews a lease; returns its time to live in milliseconds.
    ///
    /// # Errors
    /// As [`Service::put`]; a lease that does not exist is [`Refusal::LeaseNotFound`].
    pub async fn lease_keep_alive(
        &self,
        context: RequestContext,
        id: u64,
    ) -> Result<WriteResult<u64>, ServiceError> {
        let written = self.lease_keep_all_alive(context, vec![id]).await?;
        let ttl_ms = written.outcome.first().and_then(|renewal| renewal.ttl_ms);
        Ok(written.with(ttl_ms.ok_or(Refusal::LeaseNotFound { id })?))
    }

    /// Renews between one and a few hundred leases; returns a result for each.
    ///
    /// # Errors
    /// As [`Service::put`]. If the client may not renew one of them, none is renewed.
    pub async fn lease_keep_all_alive(
        &self,
        context: RequestContext,
        ids: Vec<u64>,
    ) -> Result<WriteResult<Vec<KeepAlive>>, ServiceError> {
        let caller = self.0.pipeline.authorize_renewals(&context, &ids).await?;
        if context.dry_run {
            return Box::pin(self.0.pipeline.write(&context, command::lease_keep_alive(ids))).await;
        }
        self.0.keep_alives.keep_alive(context, caller, ids).await
    }

    /// Renews a lease with another time to live, and returns that.
    pub(crate) async fn lease_extend(
        &self,
        context: &RequestContext,
        id: u64,
        ttl_ms: u64,
    ) -> Result<WriteResult<u64>, ServiceError> {
        let extend = || self.0.pipeline.write(context, command::lease_extend(id, ttl_ms));
        retry_if_unknown(context.deadline, extend).await
    }

    /// Reads a lease; `None` if it does not exist. Without `with_keys` the names of its keys are
    /// left out, which need permissions.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn lease(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        id: u64,
        with_keys: bool,
    ) -> Result<ReadResult<Option<LeaseView>>, ServiceError> {
        let operation = ("lease", Access::Lease { id, with_keys });
        let lease = |store: &Store| {
            Ok(if with_keys { store.lease(id) } else { store.lease_without_keys(id) })
        };
        self.0.pipeline.read_store(context, operation, consistency, lease).await
    }

    /// Lists the ids of all leases in ascending order.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn leases(
        &self,
        context: &RequestContext,
        consistency: Consistency,
    ) -> Result<ReadResult<Vec<u64>>, ServiceError> {
        self.lease_page(context, consistency, None, (0, usize::MAX)).await
    }

    /// Lists at most `limit` ids from `first` on, in ascending order: of all leases, or of those
    /// that `user` has granted. A long list is read in slices, so it may lack leases that are
    /// granted meanwhile.
    ///
    /// # Errors
    /// As [`Service::range`].
    pub async fn lease_page(
        &self,
        context: &RequestContext,
        consistency: Consistency,
        user: Option<&str>,
        (first, limit): (u64, usize),
    ) -> Result<ReadResult<Vec<u64>>, ServiceError> {
        let (pipeline, access) = (&*self.0.pipeline, user.map_or(Access::Leases, Access::User));
        let read =
            pipeline.read(context, ("leases", access), consistency, async |replica, account| {
                let (mut ids, mut next, revision) =
                    (Vec::new(), Some(first), replica.read(Store::revision));
                while let Some(first) = next {
                    let wanted = LEASES_PER_SLICE.min(limit - ids.len());
                    let before = ids.len();
                    replica
                        .read(|store| ids.extend(store.lease_ids_from(first, user).take(wanted)));
                    next = ids
                        .last()
                        .filter(|_last| ids.len() - before == LEASES_PER_SLICE)
                        .and_then(|last| last.checked_add(1));
                    if next.is_some() {
                        pipeline.in_flight.take_turn(&account, SLICE_KEYS).await;
                    }
                }
                Ok((ids, revision))
            });
        read.await
    }

    /// Revokes the leases that `user` has granted, and deletes their keys. It goes on for half of
    /// the time to the deadline. Returns how many it has revoked, and whether more may be left.
    ///
    /// # Errors
    /// As [`Service::put`]; some leases may have been revoked nevertheless.
    pub async fn revoke_leases_of(
        &self,
        context: &RequestContext,
        user: &str,
    ) -> Result<WriteResult<(u64, bool)>, ServiceError> {
        let context = &RequestContext { origin: Origin::Unnumbered, ..context.clone() };
        let (until, mut revoked) = (Instant::now() + context.wait_max(Instant::now()), 0);
        let mut was_full = true;
        loop {
            let written =
                self.write_audited(context, command::revoke_leases_of(user.to_owned())).await?;
            revoked += written.outcome;
            // The entry after each step ends the leases that the step has let expire.
            let is_done = written.outcome == 0 || !was_full || context.dry_run;
            if is_done || Instant::now() >= until {
                return Ok(written.with((revoked, !is_done)));
            }
            was_full = written.outcome == ENDED_LEASES_MAX as u64;
        }
    }

    /// Opens a session of numbered writes; returns its id.
    ///
    /// # Errors
    /// As [`Service::put`].
    pub async fn session_open(
        &self,
        context: &RequestContext,
    ) -> Result<WriteResult<u64>, ServiceError> {
        self.0.pipeline.write(context, command::session_open()).await
    }
}
