//! Sessions: numbered writes, which take effect exactly once even if they are sent repeatedly.
//!
//! A client opens a session automatically for writes without an origin. Programs can also open a
//! [`Session`] of their own.
//!
//! The cluster keeps the outcomes of a session's writes from the lowest number that the client
//! still awaits, so the session tracks which numbers are in flight. A write that ended with an
//! unknown outcome is not awaited any more: once a later write reports that, the cluster refuses
//! any delayed copy of it.

use std::time::Duration;

use http::Method;
use mainstay_api::{Deleted, ErrorCode, SessionOpened, TookEffect, TxnResponse, Written};
use mainstay_kv_types::Origin;
use mainstay_world::{Instant, timeout};
use serde::de::DeserializeOwned;

use crate::{
    client::Client,
    error::{CallError, Failure},
    kv::{
        keys::{DeleteRequest, PutRequest},
        txn::TxnRequest,
    },
    response::Response,
    retry::{Batchable, Call, OfResult},
    write_origin::{InFlightSequenceGuard, SessionSequencer, fresh_key},
};

/// The most sessions that a client opens by itself.
const OWN_SESSIONS_MAX: usize = 16;

/// A session for numbered writes. Clones are cheap and share the numbering.
#[derive(Debug, Clone)]
pub struct Session {
    client: Client,
    ttl: Duration,
    sequencer: SessionSequencer,
}

impl Client {
    /// Opens a session. It ends after its time to live without a write.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn open_session(&self) -> Result<Session, CallError> {
        self.open_session_until(self.deadline()).await
    }

    async fn open_session_until(&self, deadline: Instant) -> Result<Session, CallError> {
        // If the request is executed twice, the unused session ends by itself.
        let call = Call::write(Method::POST, "/v1/sessions").repeatable();
        let opened = self.call_json_until::<SessionOpened>(&call, deadline).await?.value;
        Ok(Session {
            client: self.clone(),
            ttl: Duration::from_millis(opened.ttl_ms),
            sequencer: SessionSequencer::new(opened.session),
        })
    }

    /// Executes a write with `origin`, or with the next number of the client's own session.
    pub(crate) async fn write_json<T: DeserializeOwned>(
        &self,
        request: &dyn Batchable,
        origin: &Origin,
        of_result: OfResult<T>,
    ) -> Result<Response<T>, CallError> {
        // Opening a session, if necessary, and the write share one deadline.
        let deadline = self.deadline();
        if *origin != Origin::Unnumbered || !self.options().sessions {
            return self.call_json_in_batch(request, origin, deadline, of_result).await;
        }
        let mut is_last = false;
        loop {
            let number = match self.shared.sessions.take() {
                Some(number) => Some(number),
                None => Box::pin(self.number_in_new_session(deadline)).await?,
            };
            let origin = number.as_ref().map_or_else(fresh_key, InFlightSequenceGuard::origin);
            match (self.call_json_in_batch(request, &origin, deadline, of_result).await, number) {
                // The session ended after its time to live without a write. The write had no
                // effect: use a new session.
                (Err(error), Some(number)) if has_ended(&error) && !is_last => {
                    self.shared.sessions.forget(&number);
                    is_last = true;
                }
                (outcome, _number) => return outcome,
            }
        }
    }

    /// A number in a further session; `None` if there can be no further one. The first write that
    /// needs it opens it; others wait, each until its own deadline.
    async fn number_in_new_session(
        &self,
        deadline: Instant,
    ) -> Result<Option<InFlightSequenceGuard>, CallError> {
        let (sessions, started) = (&self.shared.sessions, Instant::now());
        let locked = timeout(deadline.since(started), sessions.opening.lock()).await;
        let Some(_opening) = locked.ok().filter(|_opening| Instant::now() < deadline) else {
            let endpoint = self.shared.endpoints.preferred(started).endpoint().clone();
            let failure = Failure::TimedOut { endpoint, waited: started.elapsed() };
            return Err(CallError { took_effect: TookEffect::No, attempts: 0, failure });
        };
        let number = sessions.take();
        if number.is_some() || sessions.len() >= OWN_SESSIONS_MAX {
            return Ok(number);
        }
        // The write itself was not sent, whatever happened to the session.
        let opened = self.open_session_until(deadline).await;
        let opened = opened.map_err(|error| CallError { took_effect: TookEffect::No, ..error })?;
        Ok(Some(sessions.add(opened.sequencer)))
    }
}

/// Whether the session has ended and the write certainly had no effect.
fn has_ended(error: &CallError) -> bool {
    error.has_code(ErrorCode::SessionEnded) && error.took_effect == TookEffect::No
}

impl Session {
    /// The session's id.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.sequencer.session
    }

    /// The time after the last write at which the session ends.
    #[must_use]
    pub const fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Writes a key; `request.origin` is replaced by the next number.
    ///
    /// # Errors
    /// As [`Client::put`], and code `session_ended`.
    pub async fn put(&self, request: PutRequest) -> Result<Response<Written>, CallError> {
        let number = self.sequencer.take();
        self.client.put(PutRequest { origin: number.origin(), ..request }).await
    }

    /// Deletes a key; `request.origin` is replaced by the next number.
    ///
    /// # Errors
    /// As [`Client::delete`], and code `session_ended`.
    pub async fn delete(
        &self,
        request: impl Into<DeleteRequest>,
    ) -> Result<Response<Deleted>, CallError> {
        let number = self.sequencer.take();
        self.client.delete(DeleteRequest { origin: number.origin(), ..request.into() }).await
    }

    /// Runs a transaction; `request.origin` is replaced by the next number.
    ///
    /// # Errors
    /// As [`Client::txn`], and code `session_ended`.
    pub async fn txn(&self, request: TxnRequest) -> Result<Response<TxnResponse>, CallError> {
        let number = self.sequencer.take();
        self.client.txn(TxnRequest { origin: number.origin(), ..request }).await
    }
}
