//! Reads the JSON documents in the body of a request: one, or a stream of them.
//!
//! The documents of a stream need no separator. The end of the body ends the client's half of the
//! stream, not the server's, and so does a malformed document after the first one.

use bytes::{Buf, Bytes};
use futures_util::{Stream, stream};
use http_body_util::BodyExt as _;
use mainstay_service::request_limits::{BodyReservation, JsonLimitScanner};
use mainstay_world::{Instant, timeout};
use tonic::{Status, body::Body};

use super::json;
use crate::{
    error,
    grpc::{body_budget::MESSAGE_TIMEOUT, frames::framed, limits::MessageLimits},
};

/// The documents of a request, as gRPC frames.
pub(crate) struct JsonRequests {
    body: Body,
    /// What has arrived and is not scanned yet.
    unread: Bytes,
    limits: MessageLimits,
    reservation: BodyReservation,
}

impl JsonRequests {
    pub(crate) const fn new(
        body: Body,
        limits: MessageLimits,
        reservation: BodyReservation,
    ) -> Self {
        Self { body, unread: Bytes::new(), limits, reservation }
    }

    /// Reads the message of a call that takes one; an empty body is a message without fields. As in
    /// etcd, what follows the document is ignored.
    pub(crate) async fn only(mut self) -> Result<Bytes, Status> {
        let Some(message) = self.next().await? else { return framed(&()) };
        let mut left = self.document_bytes_max();
        while self.fill().await? {
            left = left.checked_sub(self.unread.len()).ok_or_else(error::request_too_large)?;
            self.unread.clear();
        }
        Ok(message)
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
        while self.fill().await? {
            self.unread.advance(self.unread.len() - self.unread.trim_ascii_start().len());
            match self.unread.first() {
                None => {}
                Some(b'{') => {
                    let document = self.document().await;
                    self.reservation.resize(0).map_err(error::from_budget)?;
                    return self.convert(document?).map(Some);
                }
                Some(_other) => return Err(Status::invalid_argument("expected an object")),
            }
        }
        Ok(None)
    }

    /// The largest document: a message in base64, with room for the names of fields.
    const fn document_bytes_max(&self) -> usize {
        self.limits.message_bytes / 3 * 4 + 64 * 1024
    }

    /// Reads to the end of the document that has begun, or of the body.
    async fn document(&mut self) -> Result<Vec<u8>, Status> {
        let (mut scan, mut document) = (JsonLimitScanner::new(self.limits.lists), Vec::new());
        let deadline = Instant::now() + MESSAGE_TIMEOUT;
        loop {
            let end = scan.push(&self.unread).map_err(|excess| self.limits.refusal(excess))?;
            let part = self.unread.split_to(end.unwrap_or(self.unread.len()));
            if document.len() + part.len() > self.document_bytes_max() {
                return Err(error::request_too_large());
            }
            document.extend_from_slice(&part);
            if end.is_some() {
                return Ok(document);
            }
            self.reservation.resize(document.capacity()).map_err(error::from_budget)?;
            let late = |_| Status::deadline_exceeded("the body did not arrive");
            if !timeout(deadline.since(Instant::now()), self.fill()).await.map_err(late)?? {
                return Ok(document);
            }
        }
    }

    /// Waits for unread bytes; false at the end of the body.
    async fn fill(&mut self) -> Result<bool, Status> {
        while self.unread.is_empty() {
            let Some(part) = self.body.frame().await else {
                // A body must not be polled after its end.
                self.body = Body::empty();
                return Ok(false);
            };
            let part = part.map_err(|_| Status::invalid_argument("the body broke off"))?;
            self.unread = part.into_data().unwrap_or_default();
        }
        Ok(true)
    }

    fn convert(&self, document: Vec<u8>) -> Result<Bytes, Status> {
        let message = json::read(self.limits.input, &document);
        drop(document);
        framed(&message.map_err(Status::invalid_argument)?)
    }
}
