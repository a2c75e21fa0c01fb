//! Converts a large message to JSON while its bytes arrive.
//!
//! The text is that of `to_json`. Only a field that is not a message, such as a value, is buffered
//! whole.

use std::ops::ControlFlow;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use mainstay_etcd_protocol::schema::{Field, Kind, Message};
use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::{Code, Status, body::Body};

use super::to_json::append_value;
use crate::frames::{HEAD_BYTES, streamed};

/// The most bytes of a field's key and length.
const FIELD_HEAD_BYTES_MAX: usize = 15;

/// Converts the body of a unary call. After an error the JSON is incomplete and the body fails.
pub(super) fn converted(body: Body, output: &'static Message) -> Body {
    let start = (body, Converter::new(output));
    let parts = stream::try_unfold(start, |(mut body, mut converter)| async move {
        let frame = body.frame().await.ok_or_else(unreadable)??;
        match frame.into_data() {
            Ok(chunk) => {
                let json = converter.push(&chunk).ok_or_else(unreadable)?;
                Ok(Some((Bytes::from(json), (body, converter))))
            }
            Err(last) => match last.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() != Code::Ok => Err(status),
                _ if converter.is_complete() => Ok(None),
                _ => Err(unreadable()),
            },
        }
    });
    streamed(parts.boxed())
}

fn unreadable() -> Status {
    Status::internal("the response could not be read")
}

/// Converts one gRPC frame.
struct Converter {
    /// The kind of the outermost message, until the head of the frame has arrived.
    output: Option<&'static Message>,
    /// The messages that have begun, the outermost first.
    open: Vec<OpenMessage>,
    unread: BytesMut,
}

struct OpenMessage {
    kind: &'static Message,
    /// Its bytes after the field that is being converted.
    left: usize,
    last: Option<&'static Field>,
}

impl Converter {
    fn new(output: &'static Message) -> Self {
        Self { output: Some(output), open: Vec::new(), unread: BytesMut::new() }
    }

    fn is_complete(&self) -> bool {
        self.output.is_none() && self.open.is_empty() && self.unread.is_empty()
    }

    /// The JSON that `chunk` completes; `None` if the message does not match its schema.
    fn push(&mut self, chunk: &[u8]) -> Option<String> {
        self.unread.extend_from_slice(chunk);
        let mut json = String::with_capacity(self.unread.len() * 3 / 2);
        if self.unread.len() >= HEAD_BYTES
            && let Some(kind) = self.output.take()
        {
            self.unread.advance(1);
            let left = usize::try_from(self.unread.get_u32()).ok()?;
            self.open.push(OpenMessage { kind, left, last: None });
            json.push('{');
        }
        while self.step(&mut json)?.is_continue() {}
        Some(json)
    }

    /// Converts a field, or begins or ends a message; breaks if that needs more bytes.
    fn step(&mut self, json: &mut String) -> Option<ControlFlow<()>> {
        let end = |field: &Field| if field.repeated { "]" } else { "" };
        let Some(message) = self.open.last_mut() else { return Some(ControlFlow::Break(())) };
        if message.left == 0 {
            json.extend([message.last.map_or("", end), "}"]);
            self.open.pop();
            return Some(ControlFlow::Continue(()));
        }
        if self.unread.len() < message.left.min(FIELD_HEAD_BYTES_MAX) {
            return Some(ControlFlow::Break(()));
        }
        let mut value = &self.unread[..];
        let (number, wire_type) = decode_key(&mut value).ok()?;
        let field = message.kind.0.iter().find(|field| field.number == number)?;
        let mut content = value;
        let announced = decode_varint(&mut content).ok()?;
        let length = if wire_type == WireType::LengthDelimited { announced } else { 0 };
        let (head, length) = (self.unread.len() - content.len(), usize::try_from(length).ok()?);
        if !matches!(field.kind, Kind::Message(_)) && content.len() < length {
            return Some(ControlFlow::Break(()));
        }
        message.left = message.left.checked_sub(head)?.checked_sub(length)?;
        match message.last.replace(field) {
            Some(last) if last.number == number => json.push(','),
            other => {
                json.extend(other.into_iter().flat_map(|last| [end(last), ","]));
                json.extend(["\"", field.name, if field.repeated { "\":[" } else { "\":" }]);
            }
        }
        if let Kind::Message(kind) = field.kind {
            json.push('{');
            self.open.push(OpenMessage { kind, left: length, last: None });
            self.unread.advance(head);
        } else {
            append_value(field.kind, &mut value, json)?;
            self.unread.advance(head + length);
        }
        Some(ControlFlow::Continue(()))
    }
}

#[cfg(test)]
mod tests {
    use mainstay_etcd_protocol::{
        etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp, TxnResponse, response_op},
        mvccpb::KeyValue,
    };
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::{
        frames::framed,
        gateway::{calls, to_json},
    };

    fn txn_response() -> &'static Message {
        calls::method("/v3/kv/txn").expect("exists").output
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_json_is_the_same_wherever_the_message_is_cut(
            ranges in vec(vec((vec(any::<u8>(), 0..200), any::<i64>()), 0..4), 0..4),
            chunk_bytes in 1..300_usize,
        ) {
            let header = Some(ResponseHeader::default());
            let responses = ranges.into_iter().map(|pairs| {
                let pair = |(value, lease): (Vec<u8>, _)| {
                    KeyValue { value: value.into(), lease, ..KeyValue::default() }
                };
                let kvs = pairs.into_iter().map(pair).collect();
                let range = RangeResponse { header, kvs, more: true, count: 7 };
                ResponseOp { response: Some(response_op::Response::ResponseRange(range)) }
            });
            let response = TxnResponse { header, succeeded: true, responses: responses.collect() };
            let (frame, mut whole) = (framed(&response).expect("is small"), String::new());
            to_json::append(txn_response(), &frame[HEAD_BYTES..], &mut whole).expect("matches");
            let mut converter = Converter::new(txn_response());
            let json: Option<String> =
                frame.chunks(chunk_bytes).map(|chunk| converter.push(chunk)).collect();
            prop_assert_eq!(json, Some(whole));
            prop_assert!(converter.is_complete());
        }

        #[test]
        fn other_bytes_cause_no_panic(length in 0..40_u8, bytes in vec(0..40_u8, 0..40)) {
            Converter::new(txn_response()).push(&[&[0, 0, 0, 0, length], &bytes[..]].concat());
        }
    }
}
