//! Granting, renewing, reading and revoking leases.
//!
//! Grants and revocations have their own idempotency keys, so that they can be retried when an
//! response is lost. For automatic renewal see [`Client::keep_lease`].

use http::Method;
use mainstay_api::{
    BatchKeepAlive, BatchOperation, Deleted, GrantRequest, Lease, LeaseGranted, Leases,
    LeasesRevoked,
};

use mainstay_kv_types::Origin;

use crate::{
    client::Client,
    error::CallError,
    response::Response,
    retry::{Batchable, Call, CallKind},
    transport::Lane,
    write_origin::fresh_key,
};

impl Client {
    /// Grants a lease. For `id` 0 the cluster generates an id; a time to live below the minimum is
    /// raised to it.
    ///
    /// # Errors
    /// [`CallError`]; the code is `lease_exists` if the id is in use.
    pub async fn lease_grant(
        &self,
        ttl_ms: u64,
        id: u64,
    ) -> Result<Response<LeaseGranted>, CallError> {
        let call = Call::write(Method::POST, "/v1/leases").json(&GrantRequest { ttl_ms, id });
        self.call_json(&call.origin(&fresh_key())?).await
    }

    /// Renews a lease to its full time to live.
    ///
    /// # Errors
    /// [`CallError`]; the code is `lease_not_found` if the lease has ended.
    pub async fn lease_keep_alive(&self, id: u64) -> Result<Response<LeaseGranted>, CallError> {
        let (renewal, origin) = (BatchKeepAlive { id }, Origin::Unnumbered);
        self.call_json_in_batch(&renewal, &origin, self.deadline(), |_revision, it| {
            it.keep_alive.take()
        })
        .await
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// [`CallError`]; the code is `lease_not_found` if the lease has ended.
    pub async fn lease_revoke(&self, id: u64) -> Result<Response<Deleted>, CallError> {
        let call = Call::write(Method::DELETE, format!("/v1/leases/{id}")).in_lane(Lane::Urgent);
        self.call_json(&call.origin(&fresh_key())?).await
    }

    /// Reads the state of a lease.
    ///
    /// # Errors
    /// [`CallError`]; the code is `lease_not_found` if the lease has ended.
    pub async fn lease(&self, id: u64) -> Result<Response<Lease>, CallError> {
        self.call_json(&Call::read(format!("/v1/leases/{id}"))).await
    }

    /// The ids of all leases.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn leases(&self) -> Result<Response<Vec<u64>>, CallError> {
        let response = self.call_json::<Leases>(&Call::read("/v1/leases")).await?;
        Ok(response.map(|response| response.leases))
    }

    /// The ids of the leases that `user` has granted.
    ///
    /// # Errors
    /// [`CallError`]; only root may list those of other users.
    pub async fn leases_of(&self, user: &str) -> Result<Response<Vec<u64>>, CallError> {
        let response = self
            .call_json::<Leases>(&Call::read("/v1/leases").parameter("user", Some(user)))
            .await?;
        Ok(response.map(|page| page.leases))
    }

    /// Revokes the leases that `user` has granted, as many as fit into the time of one call.
    ///
    /// # Errors
    /// [`CallError`]; it needs the role `root`.
    pub async fn revoke_leases_of(&self, user: &str) -> Result<Response<LeasesRevoked>, CallError> {
        self.call_json(
            &Call::write(Method::DELETE, "/v1/leases").parameter("user", Some(user)).repeatable(),
        )
        .await
    }
}

impl Batchable for BatchKeepAlive {
    fn kind(&self) -> CallKind {
        CallKind::Renewal
    }

    fn bytes(&self) -> usize {
        0
    }

    fn to_call(&self, _client: &Client) -> Call {
        Call::write(Method::POST, format!("/v1/leases/{}/keep-alive", self.id))
    }

    fn to_operation(&self, _client: &Client) -> Option<BatchOperation> {
        Some(BatchOperation { keep_alive: Some(*self), ..BatchOperation::default() })
    }
}
