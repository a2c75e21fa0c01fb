//! The messages that handlers pass to tonic.
//!
//! Events are already encoded when they reach a watch stream, once for all watchers, and are copied
//! only into the buffer of the stream.

use bytes::{BufMut, Bytes};
use mainstay_etcd_protocol::etcdserverpb::WatchResponse;
use mainstay_kv::Event;
use prost::Message;
use tonic::Status;

use crate::{
    convert,
    grpc::frames::{HEAD_BYTES, framed},
};

/// Room for the head of a message with events.
const WATCH_HEAD_BYTES: usize = 64;

/// A message to the client.
pub(crate) enum OutgoingMessage {
    /// From [`framed`].
    Frame(Bytes),
    Watch(EncodedWatchResponse),
}

/// A message of a watch stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct EncodedWatchResponse {
    /// The message without events.
    pub(crate) head: WatchResponse,
    /// Its events, from [`encoded_event`].
    pub(crate) events: Vec<Bytes>,
}

impl OutgoingMessage {
    pub(crate) fn of(response: Result<impl Message, Status>) -> Result<Self, Status> {
        framed(&response?).map(Self::Frame)
    }

    /// Writes the message without the header of a frame, which tonic adds after compressing.
    pub(crate) fn encode(&self, buffer: &mut impl BufMut) {
        match self {
            Self::Frame(frame) => buffer.put_slice(&frame[HEAD_BYTES..]),
            Self::Watch(EncodedWatchResponse { head, events }) => {
                // The numbers of the head are written byte by byte, which is slow in tonic's buffer.
                let mut encoded = Vec::with_capacity(WATCH_HEAD_BYTES);
                head.encode_raw(&mut encoded);
                buffer.put_slice(&encoded);
                events.iter().for_each(|event| buffer.put_slice(event));
            }
        }
    }
}

/// Encodes an event as a part of a `WatchResponse`: a message whose other fields are empty, and
/// concatenated messages are merged.
pub(crate) fn encoded_event(event: &Event, previous: bool) -> Vec<u8> {
    let events = vec![convert::event(event, previous)];
    WatchResponse { events, ..WatchResponse::default() }.encode_to_vec()
}
