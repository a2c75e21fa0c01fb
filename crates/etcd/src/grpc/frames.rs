//! gRPC's frames: a compression flag, the length, and the message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{StreamExt as _, stream::BoxStream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message;
use tonic::{Code, Status, body::Body};

/// The length of the header of a frame: the compression flag and the length.
pub(crate) const HEAD_BYTES: usize = 5;

/// The message in `data`, if that is exactly one uncompressed frame.
pub(crate) fn only_message(data: &Bytes) -> Option<Bytes> {
    let [0, length @ ..] = data.first_chunk::<HEAD_BYTES>()? else { return None };
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    (data.len() - HEAD_BYTES == length).then(|| data.slice(HEAD_BYTES..))
}

/// Begins the frame for a message of `length` bytes, in a buffer of the exact size.
pub(crate) fn frame_for(length: usize) -> Result<Vec<u8>, Status> {
    let announced = u32::try_from(length).map_err(|_too_large| {
        Status::resource_exhausted("etcdserver: the response is too large")
    })?;
    let mut frame = Vec::with_capacity(HEAD_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(announced);
    Ok(frame)
}

/// Encodes a message as a frame.
pub(crate) fn framed(message: &impl Message) -> Result<Bytes, Status> {
    let mut frame = frame_for(message.encoded_len())?;
    message.encode_raw(&mut frame);
    Ok(frame.into())
}

/// A body that is sent in these parts.
pub(crate) fn streamed(parts: BoxStream<'static, Result<Bytes, Status>>) -> Body {
    Body::new(StreamBody::new(parts.fuse().map(|part| part.map(Frame::data))))
}

/// Reads the messages of a response and the status at its end.
pub(crate) struct FrameReader {
    body: Body,
    read: BytesMut,
}

impl FrameReader {
    pub(crate) fn new(body: Body) -> Self {
        Self { body, read: BytesMut::new() }
    }

    /// The next message; `None` after the last one of a successful response.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take() {
                return Ok(Some(message));
            }
            let Some(part) = self.body.frame().await else { return Ok(None) };
            match part?.into_data() {
                // Takes over the buffer, which saves the copy of a large message.
                Ok(data) if self.read.is_empty() => self.read = data.into(),
                Ok(data) => self.read.extend_from_slice(&data),
                Err(trailers) => {
                    let trailers = trailers.into_trailers().unwrap_or_default();
                    return match Status::from_header_map(&trailers) {
                        Some(status) if status.code() != Code::Ok => Err(status),
                        Some(_) | None => Ok(None),
                    };
                }
            }
        }
    }

    /// Takes the next complete message from the buffer.
    fn take(&mut self) -> Option<Bytes> {
        let head = self.read.get(1..HEAD_BYTES)?;
        let len = u32::from_be_bytes(head.try_into().ok()?);
        let len = usize::try_from(len).ok()?;
        if self.read.len() < HEAD_BYTES + len {
            return None;
        }
        self.read.advance(HEAD_BYTES);
        Some(self.read.split_to(len).freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exactly_one_uncompressed_message_is_accepted() {
        let message = |bytes: &'static [u8]| only_message(&Bytes::from_static(bytes));
        assert_eq!(message(b"\0\0\0\0\x02ab").as_deref(), Some(&b"ab"[..]));
        assert_eq!(message(b"\0\0\0\0\0").as_deref(), Some(&b""[..]));
        for other in [
            &b""[..],
            b"\0\0\0\0",
            b"\x01\0\0\0\x02ab",
            b"\0\0\0\0\x03ab",
            b"\0\0\0\0\x01ab",
            b"\0\xff\xff\xff\xffab",
        ] {
            assert_eq!(message(other), None, "{other:?}");
        }
    }
}
