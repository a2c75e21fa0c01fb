//! The operations on leases and sessions.

use mainstay_kv::{KeepAlive, LeaseView, Refusal, Store};

use crate::{
    auth::rules::Access,
    context::RequestContext,
    error::ServiceError,
    operations::Service,
    pipeline::{command, keep_alive::retry_if_unknown},
    response::{Consistency, ReadResult, WriteResult},
};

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
        let caller =
            self.0.pipeline.authorize(&context, "lease_keep_alive", Access::KeepAlive(id)).await?;
        let written = if context.dry_run {
            let checked = self.0.pipeline.write(&context, command::lease_keep_alive(vec![id]));
            let checked = Box::pin(checked).await?;
            checked
                .filter_map(|mut renewals| renewals.pop())
                .ok_or(Refusal::LeaseNotFound { id })?
        } else {
            self.0.keep_alives.keep_alive(context, caller, id).await?
        };
        match written.outcome {
            KeepAlive { ttl_ms: Some(ttl_ms), .. } => Ok(written.with(ttl_ms)),
            KeepAlive { ttl_ms: None, .. } => Err(Refusal::LeaseNotFound { id }.into()),
        }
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
        let lease = |store: &Store| Ok(store.lease(id));
        let mut read = self.0.pipeline.read_store(context, operation, consistency, lease).await?;
        if let Some(lease) = read.value.as_mut().filter(|_lease| !with_keys) {
            lease.keys.clear();
        }
        Ok(read)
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
        let ids = |store: &Store| Ok(store.lease_ids());
        self.0.pipeline.read_store(context, ("leases", Access::Leases), consistency, ids).await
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
