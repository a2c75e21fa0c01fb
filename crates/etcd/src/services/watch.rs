//! One stream of the Watch service, which multiplexes watchers.
//!
//! The rules are etcd's (`v3rpc/watch.go`): requests are served in order; the events of a watcher
//! follow the message that it was created; a progress request is served once for all watchers,
//! when all of them have sent everything up to the revision in the response.
//!
//! A client that does not read blocks nobody: its stream is not polled, and each of its watches
//! that falls too far behind reads the changes from the store again later.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream::BoxStream};
use mainstay_etcd_protocol::{
    convert::{key_range, signed},
    etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_create_request::FilterType,
        watch_request::RequestUnion,
    },
};
use mainstay_kv::{Event, KeyRange, RangeEnd};
use mainstay_service::{
    CancelReason, EventEncoding, Limit, RequestContext, ServiceError, WatchEventBatch,
    WatchMessage, WatchSet, WatchSetMessage,
};
use mainstay_world::{PollWhenWoken, planted};
use prost::Message as _;
use tokio::time::Sleep;
use tonic::Status;

use crate::{
    error,
    grpc::{
        RequestStream,
        limits::MESSAGE_BYTES_MAX,
        message::{EncodedWatchResponse, OutgoingMessage, encoded_event},
        stream_end::{ResponseStream, stopped, until_damaged, until_leaderless},
    },
    state::ApiState,
};

/// The interval at which a pending progress request checks whether all watchers have caught up.
const PROGRESS_CHECK: Duration = Duration::from_millis(5);

/// The longest that a stream goes on after the node has begun to stop.
const STOPPING_MAX: Duration = Duration::from_secs(1);

/// The watcher id in responses that concern all watchers or none.
const NO_WATCHER: i64 = -1;

type Requests = BoxStream<'static, Result<WatchRequest, Status>>;

/// The next request and the rest. Requests are rare beside events, and polling for one is costly.
type NextRequest = PollWhenWoken<'static, (Option<Result<WatchRequest, Status>>, Requests)>;

/// Whether a stream is ending because the node stops.
enum Phase {
    /// The node serves, until this future is ready.
    Serving(PollWhenWoken<'static, ()>),
    /// The node stops. Each watcher sends what it still has, unless this timer expires first.
    Stopping(Pin<Box<Sleep>>),
    Ended,
}

/// One stream of watchers.
struct WatchStream {
    api: Arc<ApiState>,
    phase: Phase,
    context: RequestContext,
    /// `None` once the client has closed its half of the stream. Watchers continue then: clients of
    /// the JSON gateway do that at once.
    requests: Option<NextRequest>,
    watches: WatchSet,
    watchers: BTreeMap<i64, WatcherOptions>,
    /// The id that is tried first for a watcher that asks for none.
    next_id: i64,
    responses: VecDeque<EncodedWatchResponse>,
    /// While a progress request is pending: until the next check whether all have caught up.
    progress_check: Option<Pin<Box<Sleep>>>,
    /// The highest revision in the header of a response.
    sent_revision: i64,
}

/// The method `Watch`.
pub(crate) fn watch(
    api: &Arc<ApiState>,
    context: RequestContext,
    requests: RequestStream,
) -> ResponseStream<OutgoingMessage> {
    let requires_leader = requests.requires_leader;
    let stream = WatchStream::new(Arc::clone(api), context, requests.decoded());
    let stream = stream.map(crate::services::auth::until_enabled(api));
    let responses = Box::pin(stream.map(|response| response.map(OutgoingMessage::Watch)));
    until_leaderless(until_damaged(responses, api), api, requires_leader)
}

impl Stream for WatchStream {
    type Item = Result<EncodedWatchResponse, Status>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<EncodedWatchResponse, Status>>> {
        while self.responses.is_empty() {
            if matches!(self.phase, Phase::Ended) {
                return Poll::Ready(None);
            }
            if self.poll_stopped(context).is_ready() {
                self.phase = Phase::Ended;
                return Poll::Ready(Some(Err(error::server_stopped())));
            }
            ready!(self.poll_inputs(context))?;
        }
        Poll::Ready(self.responses.pop_front().map(Ok))
    }
}

impl WatchStream {
    fn new(api: Arc<ApiState>, context: RequestContext, requests: Requests) -> Self {
        Self {
            watches: api.service.watch_set(),
            phase: Phase::Serving(PollWhenWoken::new(stopped(api.stopping()))),
            api,
            context,
            requests: Some(PollWhenWoken::new(requests.into_future())),
            watchers: BTreeMap::new(),
            next_id: 0,
            responses: VecDeque::new(),
            progress_check: None,
            sent_revision: 0,
        }
    }

    /// Ready once the node stops and the watchers have ended, or their time is up.
    fn poll_stopped(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Phase::Serving(stopped) = &mut self.phase {
            ready!(Pin::new(stopped).poll(context));
            (self.requests, self.progress_check) = (None, None);
            self.phase = Phase::Stopping(Box::pin(mainstay_world::sleep(STOPPING_MAX)));
        }
        match &mut self.phase {
            Phase::Stopping(timer) if !self.watches.is_empty() => timer.as_mut().poll(context),
            _ => Poll::Ready(()),
        }
    }

    /// Processes the next request and the next message of a watch, so that neither kind blocks the
    /// other; or does a check that is due.
    fn poll_inputs(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        ready!(self.watches.poll_turn(context));
        let request = self.requests.as_mut().map(|next| Pin::new(next).poll(context));
        let mut has_input = false;
        match request {
            Some(Poll::Ready((Some(request), rest))) => {
                self.requests = Some(PollWhenWoken::new(rest.into_future()));
                self.watches.count_request();
                self.handle_request(request?);
                has_input = true;
            }
            Some(Poll::Ready((None, _ended))) => self.requests = None,
            Some(Poll::Pending) | None => {}
        }
        if let Poll::Ready((id, message)) = self.watches.poll_next(context) {
            match message {
                WatchSetMessage::Changes(changes) => self.send_changes(id, &changes),
                WatchSetMessage::Other(message) => self.forward(id, message),
            }
            has_input = true;
        }
        if has_input {
            return Poll::Ready(Ok(()));
        }
        if let Some(check) = &mut self.progress_check
            && check.as_mut().poll(context).is_ready()
        {
            self.send_progress();
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    fn handle_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                let response = match self.create(request) {
                    Ok(id) => WatchResponse { watch_id: id, created: true, ..self.response() },
                    Err(reason) => WatchResponse {
                        watch_id: NO_WATCHER,
                        created: true,
                        canceled: true,
                        cancel_reason: reason,
                        ..self.response()
                    },
                };
                self.push(response);
            }
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.send_progress(),
            None => {}
        }
    }

    /// Cancels a watcher. As in etcd, there is no response for an unknown one.
    fn cancel(&mut self, watch_id: i64) {
        if self.watches.remove(watch_id) {
            self.watchers.remove(&watch_id);
            self.push(WatchResponse { watch_id, canceled: true, ..self.response() });
        }
    }

    /// Creates a watcher; returns its id, or the reason for a refusal.
    fn create(&mut self, request: WatchCreateRequest) -> Result<i64, String> {
        let text = |status: Status| status.message().to_owned();
        // As in etcd, an empty key stands for the smallest one.
        let key = if request.key.is_empty() { Bytes::from_static(b"\0") } else { request.key };
        let range =
            key_range(Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&request.range_end));
        if is_empty(&range) {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        let Ok(from_revision) = u64::try_from(request.start_revision) else {
            return Err(text(error::compacted()));
        };
        let filters = |filter: FilterType| request.filters.contains(&filter.into());
        let wanted = mainstay_service::WatchRequest {
            range,
            from_revision,
            previous: request.prev_kv,
            no_put: filters(FilterType::Noput),
            no_delete: filters(FilterType::Nodelete),
            progress_interval: request.progress_notify.then_some(self.api.progress_interval),
            catch_up_when_slow: true,
        };
        let Some(id) = self.id_for(request.watch_id) else {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        };
        let added = self.api.service.add_watch(&self.context, &mut self.watches, id, wanted);
        added.map_err(|error| match error {
            // A reason has no metadata, so its text names the limit.
            ServiceError::Overloaded {
                limit:
                    Limit::Watches
                    | Limit::RoleWatches
                    | Limit::RoleRequests
                    | Limit::RoleBytes
                    | Limit::Connections,
                ..
            } => {
                format!("{}: {error}", text(error::too_many_requests()))
            }
            ServiceError::Denied(denied) => error::as_cancel_reason(&error::from_denied(&denied)),
            other => text(error::from_service(other)),
        })?;
        let options = WatcherOptions {
            previous: request.prev_kv,
            fragment: request.fragment,
            progress: request.progress_notify,
        };
        self.watchers.insert(id, options);
        Ok(id)
    }

    /// The id for a new watcher: the requested one, or the next free one if that is 0. `None` if
    /// the requested id is in use.
    fn id_for(&mut self, wanted: i64) -> Option<i64> {
        if wanted != 0 {
            return (!self.watchers.contains_key(&wanted)).then_some(wanted);
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }

    /// Converts a message of a watch to responses.
    fn forward(&mut self, id: i64, message: WatchMessage) {
        match message {
            WatchMessage::Changes(changes) => self.send_changes(id, &[changes]),
            WatchMessage::Progress { revision } => {
                self.push(WatchResponse { watch_id: id, ..self.response_at(revision) });
            }
            WatchMessage::Compacted { compact_revision } => {
                self.watchers.remove(&id);
                // As in etcd, the header has no revision here.
                self.push(WatchResponse {
                    watch_id: id,
                    canceled: true,
                    compact_revision: signed(compact_revision),
                    ..self.response_at(0)
                });
            }
            // Clients give up a cancelled watcher, but resume those of a stream that has ended.
            WatchMessage::Cancelled { reason: CancelReason::ShuttingDown, resume_revision }
                if self.api.is_stopping() =>
            {
                self.send_last_progress(id, resume_revision);
                self.watchers.remove(&id);
            }
            WatchMessage::Cancelled { reason, .. } => {
                self.watchers.remove(&id);
                self.push(WatchResponse {
                    watch_id: id,
                    canceled: true,
                    cancel_reason: reason_text(reason),
                    ..self.response()
                });
            }
        }
    }

    fn send_changes(&mut self, id: i64, changes: &[WatchEventBatch]) {
        let Some(last) = changes.last() else { return };
        let Some(WatcherOptions { previous, fragment, .. }) = self.watchers.get(&id).copied()
        else {
            return;
        };
        let encode = |event: &Event| encoded_event(event, previous);
        let mut events = Vec::with_capacity(changes.len());
        for revision in changes {
            events.extend(revision.encoded_events(EventEncoding::Protobuf, previous, encode));
        }
        // As in etcd, the revision in headers never decreases, even for old changes: some clients
        // would assume that the store was restored to an older state.
        let revision = last.revision().max(self.sent_revision.cast_unsigned());
        self.sent_revision = signed(revision);
        let head = WatchResponse { watch_id: id, ..self.response_at(revision) };
        let response = EncodedWatchResponse { head, events };
        if fragment {
            self.responses.extend(fragments(response, MESSAGE_BYTES_MAX));
        } else {
            self.responses.push_back(response);
        }
    }

    /// Handles a progress request if all watchers have sent everything up to some revision;
    /// otherwise this is tried again later.
    fn send_progress(&mut self) {
        self.progress_check = None;
        if self.watches.is_empty() {
            self.push(WatchResponse { watch_id: NO_WATCHER, ..self.response() });
            return;
        }
        // The order matters, see `has_returned`. The revision must not be lower than one that was
        // already sent.
        let revision = self.api.service.watched_revision();
        let is_sent = self.watches.has_returned(revision) && signed(revision) >= self.sent_revision;
        let mut sent = is_sent.then_some(revision);
        planted!(
            self.api.service.buggify(),
            ProgressAhead,
            sent = Some(self.api.service.revision())
        );
        match sent {
            Some(revision) => {
                self.push(WatchResponse { watch_id: NO_WATCHER, ..self.response_at(revision) });
            }
            None => {
                self.progress_check = Some(Box::pin(mainstay_world::sleep(PROGRESS_CHECK)));
            }
        }
    }

    /// Tells a watcher that has caught up how far it is, if it takes progress events. Otherwise a watcher
    /// of quiet keys would resume at another node from a revision that may be compacted by now.
    fn send_last_progress(&mut self, id: i64, resume_revision: u64) {
        let revision = self.api.service.watched_revision();
        let has_caught_up =
            resume_revision == revision + 1 && signed(revision) >= self.sent_revision;
        if has_caught_up && self.watchers.get(&id).is_some_and(|options| options.progress) {
            self.push(WatchResponse { watch_id: id, ..self.response_at(revision) });
        }
    }

    fn push(&mut self, head: WatchResponse) {
        let revision = head.header.as_ref().map_or(0, |header| header.revision);
        self.sent_revision = self.sent_revision.max(revision);
        self.responses.push_back(EncodedWatchResponse { head, events: Vec::new() });
    }

    fn response(&self) -> WatchResponse {
        self.response_at(self.api.service.revision().max(self.api.service.acknowledged_revision()))
    }

    fn response_at(&self, revision: u64) -> WatchResponse {
        WatchResponse { header: Some(self.api.header_at(revision)), ..WatchResponse::default() }
    }
}

/// What the client is told about a watcher that was cancelled.
fn reason_text(reason: CancelReason) -> String {
    let why = match reason {
        CancelReason::Slow => "the client is too slow",
        CancelReason::StoreReplaced => "the store was replaced by an older one",
        CancelReason::ValueUnreadable => "this member cannot read a value",
        CancelReason::TooLarge => {
            "the previous values of one revision exceed the memory for watches; watch without prev_kv"
        }
        CancelReason::NoMemory => "other watches hold the memory",
        CancelReason::ShuttingDown => return error::server_stopped().message().to_owned(),
        CancelReason::NotPermitted => return error::as_cancel_reason(&error::permission_denied()),
    };
    format!("etcdserver: watch canceled: {why}")
}

/// Whether a range contains no keys.
fn is_empty(range: &KeyRange) -> bool {
    match &range.end {
        RangeEnd::Before(end) => *end <= range.start,
        RangeEnd::Single | RangeEnd::Unbounded => false,
    }
}

/// Splits a response into responses of less than `bytes_max` bytes with at least one event each.
fn fragments(response: EncodedWatchResponse, bytes_max: usize) -> Vec<EncodedWatchResponse> {
    let EncodedWatchResponse { head, events } = response;
    // The flag that more follows takes two bytes.
    let head_bytes = head.encoded_len() + 2;
    let mut fragments = Vec::new();
    let (mut part, mut bytes) = (Vec::new(), head_bytes);
    for event in events {
        if !part.is_empty() && bytes + event.len() >= bytes_max {
            let head = WatchResponse { fragment: true, ..head.clone() };
            fragments.push(EncodedWatchResponse { head, events: std::mem::take(&mut part) });
            bytes = head_bytes;
        }
        bytes += event.len();
        part.push(event);
    }
    fragments.push(EncodedWatchResponse { head, events: part });
    fragments
}

/// The options of a watcher for its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct WatcherOptions {
    /// Events include the previous pair.
    previous: bool,
    /// Large revisions may be split.
    fragment: bool,
    /// It takes progress events.
    progress: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(event_sizes: &[usize]) -> EncodedWatchResponse {
        let event = |(at, size): (u8, &usize)| Bytes::from(vec![at; *size]);
        let head = WatchResponse { watch_id: 3, ..WatchResponse::default() };
        EncodedWatchResponse { head, events: (0..).zip(event_sizes).map(event).collect() }
    }

    #[test]
    fn fragments_hold_all_events_in_order_and_stay_small() {
        let whole = response(&[10, 400, 20, 300, 900, 5, 5, 2_000, 1]);
        let parts = fragments(whole.clone(), 1_000);
        let together: Vec<Bytes> = parts.iter().flat_map(|part| part.events.clone()).collect();
        assert_eq!(together, whole.events);
        let (last, others) = parts.split_last().expect("there is one");
        assert!(!last.head.fragment && others.iter().all(|part| part.head.fragment));
        for EncodedWatchResponse { head, events } in &parts {
            assert_eq!(head.watch_id, 3);
            let bytes = head.encoded_len() + events.iter().map(Bytes::len).sum::<usize>();
            assert!(bytes < 1_000 || events.len() == 1, "{bytes} bytes");
        }
    }

    #[test]
    fn a_response_within_the_limit_is_not_split() {
        let parts = fragments(response(&[10, 10]), 1_000);
        assert_eq!(parts.len(), 1);
        assert!(!parts[0].head.fragment);
    }

    #[test]
    fn a_range_that_ends_where_it_starts_is_empty() {
        let range =
            |end: &'static [u8]| key_range(Bytes::from_static(b"b"), Bytes::from_static(end));
        assert!(is_empty(&range(b"b")) && is_empty(&range(b"a")));
        assert!(!is_empty(&range(b"c")) && !is_empty(&range(b"")) && !is_empty(&range(b"\0")));
    }
}
