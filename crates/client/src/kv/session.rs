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
    retry::Call,
    write_origin::{SessionSequencer, fresh_key},
};

/// How far the client's own session may be ahead of the lowest awaited number; the cluster keeps
/// 1,024 outcomes for each session.
const WINDOW: u64 = 1_000;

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
        call: Call,
        origin: &Origin,
    ) -> Result<Response<T>, CallError> {
        // Opening a session, if necessary, and the write share one deadline.
        let deadline = self.deadline();
        if *origin != Origin::Unnumbered || !self.options().sessions {
            return self.call_json_until(&call.origin(origin)?, deadline).await;
        }
        for is_last in [false, true] {
            let sequencer = self.sequencer(deadline).await?;
            let Some(number) = sequencer.take_within(WINDOW) else {
                // Too many writes are in flight for a further number, so use an idempotency key.
                return self.call_json_until(&call.origin(&fresh_key())?, deadline).await;
            };
            let numbered = call.clone().origin(&number.origin())?;
            match self.call_json_until(&numbered, deadline).await {
                // The session ended after its time to live without a write. The write had no
                // effect: use a new session.
                Err(error) if has_ended(&error) && !is_last => self.forget(&sequencer).await,
                outcome => return outcome,
            }
        }
        unreachable!("the last attempt returns")
    }

    /// The client's own session. The first write that needs it opens it; others wait, each until
    /// its own deadline.
    async fn sequencer(&self, deadline: Instant) -> Result<SessionSequencer, CallError> {
        let started = Instant::now();
        let locked = timeout(deadline.since(started), self.shared.sequencer.lock()).await;
        let Some(mut own) = locked.ok().filter(|_own| Instant::now() < deadline) else {
            let endpoint = self.shared.endpoints.preferred(started).endpoint().clone();
            let failure = Failure::TimedOut { endpoint, waited: started.elapsed() };
            return Err(CallError { took_effect: TookEffect::No, attempts: 0, failure });
        };
        match &*own {
            Some(sequencer) => Ok(sequencer.clone()),
            None => {
                let opened = self.open_session_until(deadline).await;
                // The write itself was not sent, whatever happened to the session.
                let opened =
                    opened.map_err(|error| CallError { took_effect: TookEffect::No, ..error })?;
                Ok(own.insert(opened.sequencer).clone())
            }
        }
    }

    /// Discards an ended session, so that the next write opens a new one.
    async fn forget(&self, ended: &SessionSequencer) {
        let mut own = self.shared.sequencer.lock().await;
        if own.as_ref().is_some_and(|own| own.session == ended.session) {
            *own = None;
        }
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
