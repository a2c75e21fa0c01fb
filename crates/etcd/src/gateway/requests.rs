//! Reads the JSON documents in the body of a request: one, or a stream of them.
//!
//! The documents of a stream need no separator. The end of the body ends the client's half of the
//! stream, not the server's, and so does a malformed document after the first one.

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, stream};
use http_body_util::BodyExt as _;
use mainstay_etcd_protocol::schema::Message;
use serde_json::error::Category;
use tonic::{Status, body::Body};

use super::from_json;
use crate::{arriving::Share, error, frames::frame_for, shared::MESSAGE_BYTES_MAX};

/// The largest document: a message in base64, with room for the names of fields.
const DOCUMENT_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 3 * 4 + 64 * 1024;

/// The documents of a request, as gRPC frames.
pub(crate) struct Requests {
    body: Body,
    read: BytesMut,
    ended: bool,
    input: &'static Message,
    share: Share,
}

impl Requests {
    pub(crate) fn new(body: Body, input: &'static Message, share: Share) -> Self {
        Self { body, read: BytesMut::new(), ended: false, input, share }
    }

    /// Reads the message of a call that takes one; an empty body is a message without fields.
    pub(crate) async fn only(mut self) -> Result<Bytes, Status> {
        while !self.ended {
            self.read_more().await?;
        }
        self.take()?.map_or_else(|| frame(&[]), Ok)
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
        loop {
            if let Some(message) = self.take()? {
                return Ok(Some(message));
            }
            if self.ended {
                return Ok(None);
            }
            self.read_more().await?;
        }
    }

    async fn read_more(&mut self) -> Result<(), Status> {
        let broken = |_| Status::invalid_argument("the body broke off");
        match self.body.frame().await.transpose().map_err(broken)? {
            Some(part) => {
                if let Ok(data) = part.into_data() {
                    if self.read.len() + data.len() > DOCUMENT_BYTES_MAX {
                        return Err(error::request_too_large());
                    }
                    self.read.extend_from_slice(&data);
                    self.share.set(self.read.len())?;
                }
            }
            None => self.ended = true,
        }
        Ok(())
    }

    /// Parses the next document, if it is complete.
    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        let blank = self.read.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        self.read.advance(blank);
        if self.read.is_empty() {
            return Ok(None);
        }
        // The end of the document is found first, without allocating: an incomplete document is
        // scanned again.
        let mut documents =
            serde_json::Deserializer::from_slice(&self.read).into_iter::<serde::de::IgnoredAny>();
        let found = documents.next();
        let len = documents.byte_offset();
        match found {
            Some(Err(error)) if error.classify() == Category::Eof && !self.ended => Ok(None),
            Some(Err(error)) => Err(Status::invalid_argument(error.to_string())),
            None => Ok(None),
            Some(Ok(_)) => {
                let document = self.read.split_to(len);
                let json = serde_json::from_slice(&document).map_err(|error| error.to_string());
                let message = json.and_then(|json| from_json::encode(self.input, &json));
                frame(&message.map_err(Status::invalid_argument)?).map(Some)
            }
        }
    }
}

fn frame(message: &[u8]) -> Result<Bytes, Status> {
    let mut frame = frame_for(message.len())?;
    frame.extend_from_slice(message);
    Ok(frame.into())
}
