//! A watch stream of the etcd API. Each message is recorded twice: as received, and in the form of
//! the native watches, which the general checkers evaluate.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use futures_util::stream;
use mainstay_etcd_protocol::{
    etcdserverpb::{
        WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
        watch_client::WatchClient, watch_request::RequestUnion,
    },
    mvccpb::{Event, KeyValue, event::EventType},
};
use tokio::sync::mpsc;
use tonic::{Request, Status, Streaming, metadata::MetadataValue};

use crate::{
    history::{
        EtcdWatchEvent, EtcdWatchMessage, History, ReceivedStreamMessage, ReceivedWatchMessage,
        WatchEvent, WatchMessage, WatchedKeyValue,
    },
    record::SharedRunRecord,
    workload::{
        etcd::{
            calls::{signed, unsigned},
            channel::Channel,
        },
        now_us,
    },
};

/// The options of a watcher.
#[derive(Debug, Clone, Copy)]
pub(in crate::workload) struct WatchOptions {
    /// Whether events contain the previous value (`prev_kv`).
    pub(in crate::workload) previous: bool,
    /// Whether large messages may be fragmented.
    pub(in crate::workload) fragment: bool,
}

/// A watcher of the stream.
struct StreamWatcher {
    /// Its number in the history; `None` until the creation is confirmed, if it starts at the next
    /// revision.
    watcher: Option<u32>,
    from_revision: u64,
    /// The requested start revision, to be recorded with the next message.
    resumed_from: Option<u64>,
    /// The events received so far of a fragmented message.
    partial: Vec<EtcdWatchEvent>,
    is_main: bool,
}

/// The effect of a message on the main watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::workload) enum MainWatchUpdate {
    /// No effect.
    Nothing,
    /// The main watcher has received all events below this revision.
    Below(u64),
    /// The main watcher was cancelled, because revisions below this one are compacted.
    Compacted(u64),
    /// The main watcher was cancelled.
    Gone,
}

/// An open watch stream.
pub(in crate::workload) struct WatchStream {
    number: u32,
    node: u32,
    record: SharedRunRecord,
    requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    awaiting: VecDeque<StreamWatcher>,
    by_id: BTreeMap<i64, StreamWatcher>,
}

impl WatchStream {
    /// Opens a watch stream to a node.
    pub(in crate::workload) async fn open(
        channel: Channel,
        number: u32,
        node: u32,
        record: SharedRunRecord,
        needs_leader: bool,
    ) -> Result<Self, Status> {
        let (requests, mut waiting) = mpsc::unbounded_channel();
        let waiting = stream::poll_fn(move |context| waiting.poll_recv(context));
        let mut client = WatchClient::with_origin(channel.clone(), channel.origin())
            .max_decoding_message_size(64 * 1024 * 1024);
        let mut request = Request::new(waiting);
        if needs_leader {
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }
        let responses = client.watch(request).await?.into_inner();
        let (awaiting, by_id) = (VecDeque::new(), BTreeMap::new());
        Ok(Self { number, node, record, requests, responses, awaiting, by_id })
    }

    /// Resumes the watch `watcher` from a revision.
    pub(in crate::workload) fn resume(
        &mut self,
        watcher: u32,
        prefix: &[u8],
        from: u64,
        watch_options: WatchOptions,
    ) {
        self.create(prefix, from, watch_options, Some(watcher), true);
    }

    /// Creates an additional watcher that starts at revision `from`, or at the next one if it is 0.
    pub(in crate::workload) fn add_watcher(
        &mut self,
        prefix: &'static [u8],
        from: u64,
        watch_options: WatchOptions,
    ) {
        let watcher = (from > 0)
            .then(|| self.record.lock().history.watch_opened(Bytes::from_static(prefix), from));
        self.create(prefix, from, watch_options, watcher, false);
    }

    fn create(
        &mut self,
        prefix: &[u8],
        from: u64,
        watch_options: WatchOptions,
        watcher: Option<u32>,
        is_main: bool,
    ) {
        let mut end = prefix.to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        self.send(RequestUnion::CreateRequest(WatchCreateRequest {
            key: Bytes::copy_from_slice(prefix),
            range_end: end.into(),
            start_revision: signed(from),
            prev_kv: watch_options.previous,
            fragment: watch_options.fragment,
            ..WatchCreateRequest::default()
        }));
        self.awaiting.push_back(StreamWatcher {
            watcher,
            from_revision: from,
            resumed_from: is_main.then_some(from),
            partial: Vec::new(),
            is_main,
        });
    }

    /// Requests a progress notification for all watchers.
    pub(in crate::workload) fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }

    /// Cancels a watcher other than the main one, if there is any.
    pub(in crate::workload) fn cancel_one(&self) {
        let other = self.by_id.iter().find(|(_id, followed)| !followed.is_main);
        if let Some((watch_id, _followed)) = other {
            self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: *watch_id }));
        }
    }

    /// The number of watchers, including requested ones.
    pub(in crate::workload) fn count(&self) -> usize {
        self.awaiting.len() + self.by_id.len()
    }

    fn send(&self, request: RequestUnion) {
        // A broken stream returns an error when it is read.
        let _asked = self.requests.send(WatchRequest { request_union: Some(request) });
    }

    /// Receives and records the next message.
    pub(in crate::workload) async fn next(&mut self) -> Result<MainWatchUpdate, Status> {
        let response =
            self.responses.message().await?.ok_or_else(|| Status::unavailable("ended"))?;
        Ok(self.take(response))
    }

    fn take(&mut self, response: WatchResponse) -> MainWatchUpdate {
        let header = response.header.unwrap_or_default();
        let header_revision = unsigned(header.revision);
        let at_us = now_us();
        let record = self.record.clone();
        let mut record = record.lock();
        let (stream, node) = (self.number, self.node);
        let history = &mut record.history;
        let mut note = |watch_id, message| {
            let streamed =
                ReceivedStreamMessage { stream, watch_id, node, at_us, header_revision, message };
            history.streamed.push(streamed);
        };
        let id = response.watch_id;
        if response.created {
            let Some(mut followed) = self.awaiting.pop_front() else {
                note(Some(id), EtcdWatchMessage::Cancelled);
                return MainWatchUpdate::Nothing;
            };
            let from_revision = followed.from_revision;
            note(Some(id), EtcdWatchMessage::Created { from_revision });
            if response.canceled {
                note(Some(id), EtcdWatchMessage::Cancelled);
                return if followed.is_main {
                    MainWatchUpdate::Gone
                } else {
                    MainWatchUpdate::Nothing
                };
            }
            if followed.watcher.is_none() {
                let from = header_revision + 1;
                followed.watcher = Some(history.watch_opened(Bytes::from_static(b"k/"), from));
            }
            self.by_id.insert(id, followed);
            return MainWatchUpdate::Nothing;
        }
        if response.canceled {
            let compact_revision = unsigned(response.compact_revision);
            let followed = self.by_id.remove(&id);
            let is_main = followed.as_ref().is_some_and(|followed| followed.is_main);
            if compact_revision == 0 {
                note(Some(id), EtcdWatchMessage::Cancelled);
                return if is_main { MainWatchUpdate::Gone } else { MainWatchUpdate::Nothing };
            }
            note(Some(id), EtcdWatchMessage::Compacted { compact_revision });
            if let Some(mut followed) = followed {
                let message = WatchMessage::Compacted { compact_revision };
                followed.note(history, node, at_us, message);
            }
            return if is_main {
                MainWatchUpdate::Compacted(compact_revision)
            } else {
                MainWatchUpdate::Nothing
            };
        }
        if response.events.is_empty() {
            note((id >= 0).then_some(id), EtcdWatchMessage::Progress);
            let mut update = MainWatchUpdate::Nothing;
            for (of, followed) in &mut self.by_id {
                if id < 0 || id == *of {
                    let message = WatchMessage::Progress { revision: header_revision };
                    followed.note(history, node, at_us, message);
                    if followed.is_main {
                        update = MainWatchUpdate::Below(header_revision + 1);
                    }
                }
            }
            return update;
        }
        let events: Vec<EtcdWatchEvent> = response.events.into_iter().map(event).collect();
        note(Some(id), EtcdWatchMessage::Events(events.clone()));
        let Some(followed) = self.by_id.get_mut(&id) else { return MainWatchUpdate::Nothing };
        followed.partial.extend(events);
        if response.fragment {
            return MainWatchUpdate::Nothing;
        }
        let events = std::mem::take(&mut followed.partial);
        let last = events.last().map_or(0, |event| event.pair.mod_revision);
        for of_revision in
            events.chunk_by(|one, next| one.pair.mod_revision == next.pair.mod_revision)
        {
            let revision = of_revision[0].pair.mod_revision;
            let events = of_revision.iter().map(|event| WatchEvent {
                key: event.pair.key.clone(),
                value: (!event.deleted).then(|| event.pair.value.clone()),
            });
            let message = WatchMessage::Changed { revision, events: events.collect() };
            followed.note(history, node, at_us, message);
        }
        if followed.is_main { MainWatchUpdate::Below(last + 1) } else { MainWatchUpdate::Nothing }
    }
}

impl StreamWatcher {
    fn note(&mut self, history: &mut History, node: u32, at_us: u64, message: WatchMessage) {
        let Some(watcher) = self.watcher else { return };
        let resumed_from = self.resumed_from.take();
        history.watched(ReceivedWatchMessage { watcher, node, at_us, resumed_from, message });
    }
}

fn event(event: Event) -> EtcdWatchEvent {
    EtcdWatchEvent {
        deleted: event.r#type() == EventType::Delete,
        pair: pair(event.kv.unwrap_or_default()),
        previous: event.prev_kv.map(pair),
    }
}

fn pair(pair: KeyValue) -> WatchedKeyValue {
    WatchedKeyValue {
        key: pair.key,
        value: pair.value,
        create_revision: unsigned(pair.create_revision),
        mod_revision: unsigned(pair.mod_revision),
        version: unsigned(pair.version),
    }
}
