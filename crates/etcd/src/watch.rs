//! The Watch service; `watch_stream` implements its streams.
//!
//! Events are already encoded when they reach a stream, once for all watchers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt as _;
use mainstay_etcd_protocol::etcdserverpb::WatchResponse;
use mainstay_kv::Event;
use mainstay_service::RequestContext;
use prost::Message as _;
use tonic::Status;

use crate::{
    api::Shared,
    frames::frame_for,
    grpc::Requests,
    pair,
    stop::{Answers, until_stopped},
    watch_stream::WatchStream,
};

/// A message to the client.
#[derive(Debug, Clone, Default)]
pub(crate) struct Answer {
    /// The message without events.
    pub(crate) head: WatchResponse,
    /// Its events, from [`encoded_event`].
    pub(crate) events: Vec<Bytes>,
}

impl Answer {
    fn framed(&self) -> Result<Bytes, Status> {
        let events_len: usize = self.events.iter().map(Bytes::len).sum();
        let mut frame = frame_for(self.head.encoded_len() + events_len)?;
        self.head.encode_raw(&mut frame);
        self.events.iter().for_each(|event| frame.extend_from_slice(event));
        Ok(frame.into())
    }
}

/// Encodes an event as a part of a `WatchResponse`: a message whose other fields are empty, and
/// concatenated messages are merged.
pub(crate) fn encoded_event(event: &Event, previous: bool) -> Vec<u8> {
    let events = vec![pair::event(event, previous)];
    WatchResponse { events, ..WatchResponse::default() }.encode_to_vec()
}

pub(crate) fn watch(
    api: &Arc<Shared>,
    context: RequestContext,
    requests: Requests,
) -> Answers<Bytes> {
    let requires_leader = requests.requires_leader;
    let stream = WatchStream::new(Arc::clone(api), context, requests.decoded(), requires_leader);
    until_stopped(stream.map(|answer| answer?.framed()), api.stopping())
}
