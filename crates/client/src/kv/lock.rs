//! Reading locks, elections and semaphores, and guarding writes with them. [`Client::lock`]
//! acquires one.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use mainstay_api::{BatchOperation, LockList, LockStatus};
use mainstay_world::whole_ms;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

const IF_LOCK: HeaderName = HeaderName::from_static("mainstay-if-lock");

/// The path below which single locks are.
const LOCKS: &str = "/v1/locks/";

impl Client {
    /// A clone whose puts, deletes and transactions take effect only while `token` holds the lock
    /// `name`; otherwise their code is `lock_not_held`. It is for a program that was given the token
    /// by the holder.
    #[must_use]
    pub fn guarded_by(&self, name: &[u8], token: u64) -> Self {
        let guard = format!("{}; token={token}", percent_encode(name, NON_ALPHANUMERIC));
        let guard = HeaderValue::try_from(guard).expect("it has only visible characters of ASCII");
        Self { if_lock: Some(guard), ..self.clone() }
    }

    /// Adds the guard of this client to a write, and whether it is a dry run.
    pub(crate) fn guard(&self, call: Call) -> Call {
        let call = call.flag("dry_run", self.is_dry_run);
        self.if_lock.iter().fold(call, |call, guard| call.header(IF_LOCK, guard.clone()))
    }

    /// An empty operation of a batch with the guard of this client. A dry run is never sent in a batch.
    pub(crate) fn guarded_operation(&self) -> BatchOperation {
        assert!(!self.is_dry_run, "a dry run needs a request of its own");
        let text = |guard: &HeaderValue| String::from_utf8_lossy(guard.as_bytes()).into_owned();
        BatchOperation { if_lock: self.if_lock.as_ref().map(text), ..BatchOperation::default() }
    }

    /// Who holds the lock `name`, and how many wait for it.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn lock_status(&self, name: &[u8]) -> Result<Response<LockStatus>, CallError> {
        self.call_json(&Call::read(LOCKS).subject("name_base64", name)).await
    }

    /// The locks that have a holder or a waiter, and whose names begin with `prefix`.
    ///
    /// # Errors
    /// As [`Client::lock_status`].
    pub async fn locks(&self, prefix: impl Into<Bytes>) -> Result<Response<LockList>, CallError> {
        self.call_json(&Call::read("/v1/locks").base64("prefix_base64", &prefix.into())).await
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
        let call = Call::read(LOCKS).subject("name_base64", name).number("token", token);
        let call = call.number("wait_ms", whole_ms(wait)).number("limit", limit.map(u64::from));
        Ok(self.call_json_until(&call.long_polling(wait), self.deadline() + wait).await?.value)
    }
}
