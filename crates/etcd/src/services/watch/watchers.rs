//! The inputs of one stream: the client's requests and the messages of its watches.
//!
//! Each input is polled only when it has something, so idle ones cost nothing, and they take turns,
//! so none can block the others. The queued changes of a watch are combined into one message, up to
//! a limit.

use std::{
    collections::BTreeMap,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{
    Stream, StreamExt as _,
    stream::{self, AbortHandle, BoxStream, SelectAll},
};
use mainstay_etcd_protocol::etcdserverpb::WatchRequest;
use mainstay_service::{Watch, WatchEventBatch, WatchMessage, WatchPosition};
use tonic::Status;

/// A message is sent at this size even if more changes are queued.
const CHUNK_BYTES: usize = 256 * 1024;

/// A message is sent with this many revisions even if more are queued.
const CHUNK_REVISIONS: usize = 128;

/// The options of a watcher for its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatcherOptions {
    /// Events include the previous pair.
    pub(crate) previous: bool,
    /// Large revisions may be split.
    pub(crate) fragment: bool,
}

/// The next input of a stream.
pub(crate) enum WatchStreamInput {
    /// A request of the client, or why there can be no more.
    Request(Result<WatchRequest, Status>),
    /// Revisions with their events for a watcher, in order.
    Changes(i64, Vec<WatchEventBatch>),
    /// Another message for a watcher.
    Message(i64, WatchMessage),
}

/// The watchers of one stream, and its inputs.
pub(crate) struct StreamWatchers {
    by_id: BTreeMap<i64, StreamWatcher>,
    inputs: SelectAll<InputStream>,
    next_id: i64,
}

type InputStream = Pin<Box<dyn Stream<Item = WatchStreamInput> + Send>>;

struct StreamWatcher {
    options: WatcherOptions,
    position: WatchPosition,
    end: AbortHandle,
}

impl StreamWatchers {
    /// No watchers yet. When the client closes its half of the stream, watchers continue: clients
    /// of the JSON gateway do that at once.
    pub(crate) fn new(requests: BoxStream<'static, Result<WatchRequest, Status>>) -> Self {
        let mut inputs = SelectAll::new();
        inputs.push(Box::pin(requests.map(WatchStreamInput::Request)) as InputStream);
        Self { by_id: BTreeMap::new(), inputs, next_id: 0 }
    }

    /// The number of watchers.
    pub(crate) fn count(&self) -> usize {
        self.by_id.len()
    }

    /// The id for a new watcher: the requested one, or the next free one if that is 0. `None` if
    /// the requested id is in use.
    pub(crate) fn id_for(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.by_id.contains_key(&wanted)).then_some(wanted);
        }
        while self.by_id.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }

    /// Adds a watcher with an unused id.
    pub(crate) fn insert(&mut self, id: i64, watch: Watch, options: WatcherOptions) {
        let position = watch.position();
        let inputs = stream::unfold(watch, move |mut watch| async move {
            Some((next(id, &mut watch).await?, watch))
        });
        let (inputs, end) = stream::abortable(inputs);
        self.inputs.push(Box::pin(inputs));
        self.by_id.insert(id, StreamWatcher { options, position, end });
    }

    /// Removes a watcher; returns whether it existed.
    pub(crate) fn remove(&mut self, id: i64) -> bool {
        let removed = self.by_id.remove(&id);
        removed.inspect(|watcher| watcher.end.abort()).is_some()
    }

    /// The options of a watcher.
    pub(crate) fn options(&self, id: i64) -> Option<WatcherOptions> {
        self.by_id.get(&id).map(|watcher| watcher.options)
    }

    /// Whether all watches have returned all changes up to `revision`.
    pub(crate) fn have_returned(&self, revision: u64) -> bool {
        self.by_id.values().all(|watcher| watcher.position.has_returned(revision))
    }

    /// The next input; pending if there is none.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<WatchStreamInput> {
        match self.inputs.poll_next_unpin(context) {
            Poll::Ready(Some(input)) => Poll::Ready(input),
            // The client has closed its half of the stream, and there are no watchers.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

/// The next input from a watch: all queued changes, up to a limit, or another message.
async fn next(id: i64, watch: &mut Watch) -> Option<WatchStreamInput> {
    let mut changes = match watch.next().await? {
        WatchMessage::Changes(first) => vec![first],
        other => return Some(WatchStreamInput::Message(id, other)),
    };
    let mut bytes = changes[0].bytes();
    while bytes < CHUNK_BYTES && changes.len() < CHUNK_REVISIONS {
        let Some(next) = watch.ready_changes() else { break };
        bytes += next.bytes();
        changes.push(next);
    }
    Some(WatchStreamInput::Changes(id, changes))
}
