//! Reads the JSON documents in the body of a request: one, or a stream of them.
//!
//! The documents of a stream need no separator. The end of the body ends the client's half of the
//! stream, not the server's, and so does a malformed document after the first one.

use bytes::Bytes;
use futures_util::{Stream, stream};
use mainstay_service::request_limits::{ArrivingBody, BODY_TIMEOUT, BodyBudget, BodyError};
use mainstay_world::timeout;
use tonic::{Status, body::Body};

use super::json;
use crate::{
    error,
    grpc::{frames::framed, limits::MessageLimits},
};

/// The documents of a request, as gRPC frames.
pub(crate) struct JsonRequests {
    body: ArrivingBody<Body>,
    limits: MessageLimits,
    budget: BodyBudget,
}

impl JsonRequests {
    pub(crate) const fn new(body: Body, limits: MessageLimits, budget: BodyBudget) -> Self {
        Self { body: ArrivingBody::new(body), limits, budget }
    }

    /// Reads the message of a call that takes one; an empty body is a message without fields. As in
    /// etcd, what follows the document is ignored.
    pub(crate) async fn only(mut self) -> Result<Bytes, Status> {
        let read = async {
            let Some(message) = self.next().await? else { return framed(&()) };
            let rest = self.body.discard(self.document_bytes_max()).await;
            rest.map(|()| message).map_err(|error| self.status(error))
        };
        let read = timeout(BODY_TIMEOUT, read).await;
        read.unwrap_or_else(|_elapsed| Err(self.status(BodyError::Late)))
    }

    /// The remaining messages.
    pub(crate) fn frames(self) -> impl Stream<Item = Result<Bytes, Status>> + Send {
        stream::unfold(self, |mut requests| async move {
            let message = requests.next().await.ok()??;
            Some((Ok(message), requests))
        })
    }

    /// The next message; `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        match self.body.peek().await.map_err(|error| self.status(error))? {
            None => Ok(None),
            Some(b'{') => {
                let (limit, lists) = (self.document_bytes_max(), self.limits.lists);
                let document = self.body.document(&self.budget, limit, lists).await;
                self.convert(document.map_err(|error| self.status(error))?).map(Some)
            }
            Some(_other) => Err(Status::invalid_argument("expected an object")),
        }
    }

    /// The largest document: a message in base64, with room for the names of fields.
    const fn document_bytes_max(&self) -> usize {
        self.limits.message_bytes / 3 * 4 + 64 * 1024
    }

    fn convert(&self, document: Vec<u8>) -> Result<Bytes, Status> {
        let message = json::read(self.limits.input, &document);
        drop(document);
        framed(&message.map_err(Status::invalid_argument)?)
    }

    fn status(&self, error: BodyError) -> Status {
        match error {
            BodyError::TooLarge => error::request_too_large(),
            BodyError::Lists(excess) => self.limits.refusal(excess),
            BodyError::Budget(exceeded) => error::from_budget(exceeded),
            BodyError::BrokenOff => Status::invalid_argument("the body broke off"),
            BodyError::Late => Status::deadline_exceeded("the body did not arrive"),
        }
    }
}
