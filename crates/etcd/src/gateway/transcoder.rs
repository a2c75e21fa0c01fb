//! Converts a large message to JSON while its bytes arrive.
//!
//! The text is that of [`json::write`], which gets one field at a time, or a message that has
//! arrived whole. Only a field that is not a message, such as a value, is buffered whole.

use std::ops::ControlFlow;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::{Code, Status, body::Body};

use super::{
    json,
    turns::{TURN_BYTES, Turns},
    unreadable,
};
use crate::grpc::frames::{HEAD_BYTES, streamed};

/// The most bytes of a field's key and length.
const FIELD_HEAD_BYTES_MAX: usize = 15;

/// Converts the body of a unary call. After an error the JSON is incomplete and the body fails.
pub(super) fn converted(body: Body, output: &MessageDescriptor, turns: Turns) -> Body {
    let start = (body, JsonTranscoder::new(output), turns);
    let parts = stream::try_unfold(start, |(mut body, mut transcoder, mut turns)| async move {
        let frame = body.frame().await.ok_or_else(unreadable)??;
        match frame.into_data() {
            Ok(chunk) => {
                let mut json = Vec::with_capacity(chunk.len() * 2);
                for part in chunk.chunks(TURN_BYTES) {
                    let before = json.len();
                    transcoder.push(part, &mut json).ok_or_else(unreadable)?;
                    // A part of a large value is only buffered.
                    turns.spend(json.len() - before).await;
                }
                Ok(Some((Bytes::from(json), (body, transcoder, turns))))
            }
            Err(last) => match last.trailers_ref().and_then(Status::from_header_map) {
                Some(status) if status.code() != Code::Ok => Err(status),
                _ if transcoder.is_complete() => Ok(None),
                _ => Err(unreadable()),
            },
        }
    });
    streamed(parts.boxed())
}

/// Converts one gRPC frame.
struct JsonTranscoder {
    /// The kind of the outermost message, until the head of the frame has arrived.
    output: Option<MessageDescriptor>,
    /// The messages that have begun, the outermost first.
    open: Vec<PartlyTranscodedMessage>,
    unread: BytesMut,
}

struct PartlyTranscodedMessage {
    kind: MessageDescriptor,
    /// Its bytes after the field that is being converted.
    left: usize,
    last: Option<FieldDescriptor>,
}

impl JsonTranscoder {
    fn new(output: &MessageDescriptor) -> Self {
        Self { output: Some(output.clone()), open: Vec::new(), unread: BytesMut::new() }
    }

    fn is_complete(&self) -> bool {
        self.output.is_none() && self.open.is_empty() && self.unread.is_empty()
    }

    /// Appends the JSON that `chunk` completes; `None` if the message does not match its schema.
    fn push(&mut self, chunk: &[u8], json: &mut Vec<u8>) -> Option<()> {
        self.unread.extend_from_slice(chunk);
        if self.unread.len() >= HEAD_BYTES
            && let Some(kind) = self.output.take()
        {
            self.unread.advance(1);
            let left = usize::try_from(self.unread.get_u32()).ok()?;
            self.open.push(PartlyTranscodedMessage { kind, left, last: None });
            json.push(b'{');
        }
        while self.step(json)?.is_continue() {}
        Some(())
    }

    /// Converts a field, or begins or ends a message; breaks if that needs more bytes.
    fn step(&mut self, json: &mut Vec<u8>) -> Option<ControlFlow<()>> {
        let end = |field: FieldDescriptor| field.is_list().then_some(b']');
        let Some(message) = self.open.last_mut() else { return Some(ControlFlow::Break(())) };
        if message.left == 0 {
            json.extend(message.last.take().and_then(end));
            json.push(b'}');
            self.open.pop();
            return Some(ControlFlow::Continue(()));
        }
        if self.unread.len() < message.left.min(FIELD_HEAD_BYTES_MAX) {
            return Some(ControlFlow::Break(()));
        }
        let mut content = &self.unread[..];
        let (number, wire_type) = decode_key(&mut content).ok()?;
        let field = message.kind.get_field(number)?;
        let announced = decode_varint(&mut content).ok()?;
        let length = if wire_type == WireType::LengthDelimited { announced } else { 0 };
        let (head, length) = (self.unread.len() - content.len(), usize::try_from(length).ok()?);
        if !matches!(field.kind(), Kind::Message(_)) && content.len() < length {
            return Some(ControlFlow::Break(()));
        }
        message.left = message.left.checked_sub(head)?.checked_sub(length)?;
        let name = format!("\"{}\":{}", field.name(), if field.is_list() { "[" } else { "" });
        match message.last.replace(field.clone()) {
            Some(last) if last == field => json.push(b','),
            Some(last) => json.extend(end(last).into_iter().chain(*b",").chain(name.bytes())),
            None => json.extend(name.bytes()),
        }
        let has_arrived = self.unread.len() - head >= length;
        if let (Kind::Message(kind), true) = (field.kind(), has_arrived) {
            self.unread.advance(head);
            json::write(&kind, self.unread.split_to(length).freeze(), json)?;
        } else if let Kind::Message(kind) = field.kind() {
            json.push(b'{');
            self.open.push(PartlyTranscodedMessage { kind, left: length, last: None });
            self.unread.advance(head);
        } else {
            // Written as a message with only this field, of which the value is kept.
            let mut alone = Vec::with_capacity(length * 3 / 2 + 64);
            json::write(&message.kind, self.unread.split_to(head + length).freeze(), &mut alone)?;
            let closing = 1 + usize::from(field.is_list());
            json.extend(alone.get(1 + name.len()..alone.len() - closing)?);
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
    use crate::{gateway::paths, grpc::frames::framed};

    fn txn_response() -> &'static MessageDescriptor {
        &paths::method("/v3/kv/txn").expect("exists").output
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
            let (frame, mut whole) = (framed(&response).expect("is small"), Vec::new());
            json::write(txn_response(), &frame[HEAD_BYTES..], &mut whole).expect("matches");
            let mut transcoder = JsonTranscoder::new(txn_response());
            let mut json = Vec::new();
            for chunk in frame.chunks(chunk_bytes) {
                prop_assert!(transcoder.push(chunk, &mut json).is_some());
            }
            prop_assert_eq!(json, whole);
            prop_assert!(transcoder.is_complete());
        }

        #[test]
        fn other_bytes_cause_no_panic(length in 0..40_u8, bytes in vec(0..40_u8, 0..40)) {
            let frame = [&[0, 0, 0, 0, length], &bytes[..]].concat();
            JsonTranscoder::new(txn_response()).push(&frame, &mut Vec::new());
        }
    }
}
