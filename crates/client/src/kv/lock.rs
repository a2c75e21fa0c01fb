//! Reading locks, elections and semaphores. [`Client::lock`] acquires one.

use std::time::Duration;

use bytes::Bytes;
use mainstay_api::{LockList, LockStatus};
use mainstay_world::whole_ms;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use crate::{
    client::Client,
    error::CallError,
    kv::keys::QueryBuilder,
    response::Response,
    retry::{Call, unsendable},
};

impl Client {
    /// Who holds the lock `name`, and how many wait for it.
    ///
    /// # Errors
    /// [`CallError`]; the code is `unknown_route` at a node of a release without this route.
    pub async fn lock_status(&self, name: &[u8]) -> Result<Response<LockStatus>, CallError> {
        self.call_json(&Call::read(path(name)?)).await
    }

    /// The locks that have a holder or a waiter, and whose names begin with `prefix`.
    ///
    /// # Errors
    /// As [`Client::lock_status`].
    pub async fn locks(&self, prefix: impl Into<Bytes>) -> Result<Response<LockList>, CallError> {
        let mut path = String::from("/v1/locks");
        QueryBuilder::new(&mut path).base64("prefix_base64", &prefix.into());
        self.call_json(&Call::read(path)).await
    }

    /// As [`Client::lock_status`], once `token` holds or after `wait`. A `limit` has to be that of
    /// the holders.
    pub(crate) async fn lock_status_for(
        &self,
        name: &[u8],
        token: u64,
        limit: Option<u32>,
        wait: Duration,
    ) -> Result<LockStatus, CallError> {
        let mut path = path(name)?;
        let mut query = QueryBuilder::new(&mut path);
        query.number("token", token);
        query.number("wait_ms", whole_ms(wait));
        if let Some(limit) = limit {
            query.number("limit", limit.into());
        }
        let call = Call::read(path).long_polling(wait);
        Ok(self.call_json_until(&call, self.deadline() + wait).await?.value)
    }
}

/// Slashes and dots are encoded, because proxies and the node would remove some.
fn path(name: &[u8]) -> Result<String, CallError> {
    if name.is_empty() {
        return Err(unsendable("the name of a lock is empty"));
    }
    Ok(format!("/v1/locks/{}", percent_encode(name, NON_ALPHANUMERIC)))
}
