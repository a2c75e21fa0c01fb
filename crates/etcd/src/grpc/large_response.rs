//! The response of a unary call, which is encoded as it is sent if it has many pairs.
//!
//! A gRPC message starts with its length, so the pairs are measured first. Everything around them
//! is encoded at once. Fields stay in the order of their numbers, so the bytes are those of the
//! whole message.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::StreamBody;
use mainstay_etcd_protocol::{
    convert::signed,
    etcdserverpb::{
        DeleteRangeResponse, RangeResponse, ResponseHeader, TxnResponse, response_op::Response,
    },
};
use mainstay_kv::KeyValue;
use mainstay_service::ChunkedRange;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, message},
};
use tonic::{Status, body::Body};

use crate::{
    convert::{encoded_len, pair},
    error,
    grpc::frames::HEAD_BYTES,
};

/// The size from which a chunk is sent. Other tasks run between two chunks.
const CHUNK_BYTES: usize = 128 * 1024;

/// The largest message of etcd's gRPC library.
const RESPONSE_BYTES_MAX: u32 = i32::MAX.cast_unsigned();

/// Field numbers of `RangeResponse`, `DeleteRangeResponse`, `TxnResponse` and `ResponseOp`.
const KVS: u32 = 2;
const PREV_KVS: u32 = 3;
const RESPONSES: u32 = 3;
const RESPONSE_RANGE: u32 = 1;
const RESPONSE_DELETE_RANGE: u32 = 3;
const RESPONSE_TXN: u32 = 4;

/// The frame with the message of a unary call.
pub(crate) enum UnaryResponse {
    Whole(Bytes),
    Large(Box<LazilyEncodedResponse>),
}

/// Marks a response whose message arrives in several chunks.
#[derive(Clone, Copy)]
pub(crate) struct ChunkedResponse;

/// A message whose pairs are not encoded yet.
#[derive(Default)]
pub(crate) struct LazilyEncodedResponse {
    segments: VecDeque<ResponsePart>,
    /// The length of the segments, once they are encoded.
    bytes: u64,
}

enum ResponsePart {
    Encoded(Vec<u8>),
    Pairs { field: u32, parts: Box<ChunkedRange>, part: std::vec::IntoIter<KeyValue> },
}

/// The bytes of a pair as an element of a list whose field number is below 16.
pub(crate) fn pair_size(pair: &KeyValue, value_len: usize) -> usize {
    let bytes = encoded_len(pair, value_len);
    1 + encoded_len_varint(bytes as u64) + bytes
}

impl LazilyEncodedResponse {
    /// A `RangeResponse`.
    pub(crate) fn range(header: Option<ResponseHeader>, parts: ChunkedRange) -> Self {
        let (more, count) = (parts.more, signed(parts.count));
        let mut range = Self::of(&RangeResponse { header, ..RangeResponse::default() });
        range.push_pairs(KVS, parts);
        range.append(Self::of(&RangeResponse { more, count, ..RangeResponse::default() }));
        range
    }

    /// `response` with its previous pairs, if it lacks them.
    pub(crate) fn delete(response: &DeleteRangeResponse, previous: Option<ChunkedRange>) -> Self {
        let mut delete = Self::of(response);
        if let Some(previous) = previous {
            delete.push_pairs(PREV_KVS, previous);
        }
        delete
    }

    /// `response` with the pairs that it lacks; `parts` are those of `TxnParts`.
    pub(crate) fn txn(
        mut response: TxnResponse,
        parts: &mut impl Iterator<Item = Option<ChunkedRange>>,
    ) -> Self {
        let operations = std::mem::take(&mut response.responses);
        let mut txn = Self::of(&response);
        for mut operation in operations {
            let is_nested = matches!(operation.response, Some(Response::ResponseTxn(_)));
            let missing = if is_nested { None } else { parts.next().flatten() };
            let operation = match (&mut operation.response, missing) {
                (Some(Response::ResponseTxn(nested)), _) => {
                    Self::txn(std::mem::take(nested), parts).into_field(RESPONSE_TXN)
                }
                (Some(Response::ResponseRange(range)), Some(missing)) => {
                    Self::range(range.header.take(), missing).into_field(RESPONSE_RANGE)
                }
                (Some(Response::ResponseDeleteRange(delete)), missing) => {
                    Self::delete(delete, missing).into_field(RESPONSE_DELETE_RANGE)
                }
                _ => Self::of(&operation),
            };
            txn.append(operation.into_field(RESPONSES));
        }
        txn
    }

    fn of(message: &impl Message) -> Self {
        let mut lazy = Self::default();
        lazy.prepend(message.encode_to_vec());
        lazy
    }

    fn prepend(&mut self, encoded: Vec<u8>) {
        self.bytes += encoded.len() as u64;
        self.segments.push_front(ResponsePart::Encoded(encoded));
    }

    fn append(&mut self, mut other: Self) {
        self.bytes += other.bytes;
        self.segments.append(&mut other.segments);
    }

    fn push_pairs(&mut self, field: u32, parts: ChunkedRange) {
        self.bytes += parts.bytes;
        let (parts, part) = (Box::new(parts), Vec::new().into_iter());
        self.segments.push_back(ResponsePart::Pairs { field, parts, part });
    }

    /// A message that has this one as its only field.
    fn into_field(mut self, field: u32) -> Self {
        let mut head = Vec::new();
        encode_key(field, WireType::LengthDelimited, &mut head);
        encode_varint(self.bytes, &mut head);
        self.prepend(head);
        self
    }

    /// Frames the message; a small one is encoded at once.
    ///
    /// # Errors
    /// It is larger than a gRPC message may be.
    pub(crate) async fn framed(mut self) -> Result<UnaryResponse, Status> {
        let length = u32::try_from(self.bytes).ok().filter(|bytes| *bytes <= RESPONSE_BYTES_MAX);
        let Some(length) = length else {
            return Err(Status::resource_exhausted(format!(
                "grpc: trying to send message larger than max ({} vs. {RESPONSE_BYTES_MAX})",
                self.bytes
            )));
        };
        let mut head = Vec::with_capacity(HEAD_BYTES);
        head.put_u8(0);
        head.put_u32(length);
        self.prepend(head);
        if self.bytes <= CHUNK_BYTES as u64 {
            return self.next_chunk().await.map(UnaryResponse::Whole);
        }
        Ok(UnaryResponse::Large(Box::new(self)))
    }

    /// Lets other tasks run before the next chunk.
    async fn take_turn(&mut self) {
        for segment in &mut self.segments {
            if let ResponsePart::Pairs { parts, .. } = segment {
                return parts.take_turn().await;
            }
        }
    }

    /// Encodes the next bytes; none at the end.
    async fn next_chunk(&mut self) -> Result<Bytes, Status> {
        let left = usize::try_from(self.bytes).unwrap_or(usize::MAX);
        // With room for the pair that crosses the limit, unless that one is large.
        let mut chunk = Vec::with_capacity(left.min(CHUNK_BYTES + CHUNK_BYTES / 8));
        while chunk.len() < CHUNK_BYTES
            && let Some(segment) = self.segments.front_mut()
        {
            match segment {
                ResponsePart::Encoded(encoded) => chunk.append(encoded),
                ResponsePart::Pairs { field, parts, part } => {
                    if let Some(next) = part.next() {
                        message::encode(*field, &pair(next), &mut chunk);
                        continue;
                    }
                    if let Some(next) = parts.next_part().await.map_err(error::from_service)? {
                        *part = next.into_iter();
                        continue;
                    }
                }
            }
            self.segments.pop_front();
        }
        match self.bytes.checked_sub(chunk.len() as u64) {
            Some(left) if left == 0 || !self.segments.is_empty() => self.bytes = left,
            _ => return Err(Status::unavailable("etcdserver: the store was replaced; read again")),
        }
        Ok(chunk.into())
    }

    /// The chunks of the frame, then the status. An error leaves the message incomplete.
    pub(crate) fn into_body(self: Box<Self>) -> Body {
        let frames = stream::unfold(Some(self), |message| async move {
            let mut message = message?;
            message.take_turn().await;
            let status = match message.next_chunk().await {
                Ok(chunk) if !chunk.is_empty() => return Some((Frame::data(chunk), Some(message))),
                Ok(_end) => {
                    let mut ok = HeaderMap::new();
                    ok.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                    ok
                }
                Err(status) => error::response(&status).into_parts().0.headers,
            };
            Some((Frame::trailers(status), None))
        });
        Body::new(StreamBody::new(frames.fuse().map(Ok::<_, Status>)))
    }
}
