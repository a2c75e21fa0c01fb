//! The limit on client connections, and the timeouts of unused ones.
//!
//! A client gets only its share of the connections, which the service checks at its first request.
//! But nothing is known of a connection before that. So a full node makes room by closing
//! connections that have had no authorized request, or that are beyond their client's share.
//!
//! hyper's own timeout for the head of a request needs a timer per request, which is too expensive
//! for frequent requests. Instead, every connection records its activity in a few atomics, with a
//! clock that ticks once a second. At each tick one task closes the connections that are not used:
//!
//! - the client has connected and does not send a complete request;
//! - a persistent connection has had no request for a long time;
//! - the client does not receive what is sent, like a watcher that hangs.
//!
//! A connection is in use from the start of a request to the end of its response, so an idle watch
//! counts as in use. An HTTP/2 connection is always in use, because gRPC clients connect long
//! before they call. Dead peers are detected by HTTP/2 pings and TCP keep-alive. `BodyReader`
//! has the timeout for the body of a request.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http::StatusCode;
use http_body::{Body, Frame, SizeHint};
use mainstay_admin::{ConnectionCounts, Problem};
use mainstay_api::ErrorCode;
use mainstay_service::{COUNTED_RESPONSE_BYTES_MIN, Holding, Remote};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;

/// The most connections, even if the process may open more files: ten thousand watchers and as many
/// others.
const CONNECTIONS_MAX: usize = 20_000;

/// The seconds after which a client that receives nothing is disconnected.
const BLOCKED_SECONDS_MAX: u64 = 60;

/// The seconds between log messages about refused connections.
const LOG_INTERVAL_SECONDS: u64 = 60;

/// A full node closes 1/100 of its connections at a time, because finding them reads all.
const CLOSED_PART: usize = 100;

/// The interval of the clock.
const TICK: Duration = Duration::from_secs(1);

/// The timeouts of unused connections.
#[derive(Debug, Clone, Copy)]
struct IdleTimeouts {
    /// The seconds for the head of a request, from the start of the connection or of the head.
    head_seconds: u64,
    /// The seconds between two requests.
    idle_seconds: u64,
}

impl IdleTimeouts {
    /// While connections are available.
    const DEFAULT: Self = Self { head_seconds: 30, idle_seconds: 900 };

    /// While other clients are refused.
    const WHEN_FULL: Self = Self { head_seconds: 2, idle_seconds: 60 };
}

/// The connections of a server.
#[derive(Debug)]
pub struct Connections {
    max: usize,
    /// Never more than `max`.
    open: Mutex<BTreeMap<u64, Arc<ConnectionState>>>,
    clock: Arc<AtomicU64>,
    next_id: AtomicU64,
    refused: AtomicU64,
    /// The time before which a full node does not look again for connections to close.
    next_search: AtomicU64,
    all_closed: Notify,
}

/// The activity of a connection.
#[derive(Debug)]
pub(crate) struct ConnectionState {
    pub(crate) remote: Remote,
    /// The time at which it was accepted.
    opened: u64,
    clock: Arc<AtomicU64>,
    /// Requests of HTTP/1.1 whose responses are not complete.
    in_flight: AtomicU32,
    /// The client speaks HTTP/2.
    multiplexed: AtomicBool,
    /// The time of the last read or write.
    active: AtomicU64,
    /// The time since which the head of a request is incomplete; 0 if none is.
    head_since: AtomicU64,
    /// The time since which the client receives nothing; 0 if it does.
    blocked_since: AtomicU64,
    ended: Notify,
}

impl Connections {
    /// Accepts at most `max` connections, which is what the file descriptors of the process allow.
    pub fn new(max: usize) -> Self {
        Self {
            max: max.min(CONNECTIONS_MAX),
            open: Mutex::default(),
            clock: Arc::default(),
            next_id: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            next_search: AtomicU64::new(0),
            all_closed: Notify::new(),
        }
    }

    /// As [`Self::open`]; a full node first closes spare connections.
    pub(crate) async fn open_or_make_room(
        self: &Arc<Self>,
        remote: impl FnOnce(usize) -> Remote,
    ) -> Option<OpenConnection> {
        if self.open.lock().len() >= self.max && self.close_spare() {
            // Their tasks end.
            tokio::task::yield_now().await;
        }
        self.open(remote)
    }

    /// Closes the oldest spare connections of the client that has the most; returns whether there
    /// were any. A few young ones are left alone, because their clients may be logging in.
    fn close_spare(&self) -> bool {
        let (open, now) = (self.open.lock(), self.clock.load(Ordering::Relaxed));
        if now < self.next_search.load(Ordering::Relaxed) {
            return false;
        }
        let mut by_client = BTreeMap::<u64, Vec<&ConnectionState>>::new();
        for (client, state) in
            open.values().filter_map(|state| Some((state.remote.spare_of()?, state)))
        {
            by_client.entry(client).or_default().push(state);
        }
        let (spare, count) = (
            by_client.into_values().max_by_key(Vec::len).unwrap_or_default(),
            self.max.div_ceil(CLOSED_PART),
        );
        let closed = spare
            .iter()
            .take(count)
            .filter(|state| spare.len() > 2 * count || now > state.opened + 1);
        let closed = closed.inspect(|state| state.ended.notify_one()).count();
        if closed == 0 {
            self.next_search.store(now + 1, Ordering::Relaxed);
        }
        closed > 0
    }

    /// Registers a connection; `None` if the limit is reached. `remote` gets that limit.
    pub(crate) fn open(
        self: &Arc<Self>,
        remote: impl FnOnce(usize) -> Remote,
    ) -> Option<OpenConnection> {
        let mut open = self.open.lock();
        if open.len() >= self.max {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let state = Arc::new(ConnectionState::new(Arc::clone(&self.clock), remote(self.max)));
        open.insert(id, Arc::clone(&state));
        Some(OpenConnection { connections: Arc::clone(self), id, state })
    }

    /// The open and the refused connections, and the limit.
    pub fn counts(&self) -> ConnectionCounts {
        let refused = self.refused.load(Ordering::Relaxed);
        ConnectionCounts { open: self.open.lock().len(), max: self.max, refused }
    }

    /// The error for a refused client.
    pub(crate) fn limit_problem(&self) -> Problem {
        let max = self.max;
        let advice = if max < CONNECTIONS_MAX {
            "ask another node, or raise the number of files that this process may have open \
             (ulimit -n, LimitNOFILE)"
        } else {
            "ask another node"
        };
        let detail = format!(
            "this node has {max} connections to clients and takes no more; nothing was done, \
             {advice}"
        );
        let title = "Too many connections";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Overloaded, title, detail)
            .retry_after(Duration::from_secs(1))
    }

    /// Waits until all connections are closed.
    pub(crate) async fn closed(&self) {
        loop {
            let closed = self.all_closed.notified();
            if self.open.lock().is_empty() {
                return;
            }
            closed.await;
        }
    }

    /// Closes unused connections; never returns.
    pub(crate) async fn close_idle(&self) {
        let (mut logged, mut log_at) = (0, 0);
        loop {
            mainstay_world::sleep(TICK).await;
            let now = self.tick();
            let refused = self.counts().refused;
            // At most one message per interval, because many clients are refused at once.
            if refused > logged && now >= log_at {
                let (more, max) = (refused - logged, self.max);
                warn!(refused = more, max, "clients were refused: there are too many connections");
                (logged, log_at) = (refused, now + LOG_INTERVAL_SECONDS);
            }
        }
    }

    fn tick(&self) -> u64 {
        let now = self.clock.fetch_add(1, Ordering::Relaxed) + 1;
        let open = self.open.lock();
        let timeouts =
            if open.len() >= self.max { IdleTimeouts::WHEN_FULL } else { IdleTimeouts::DEFAULT };
        for state in open.values().filter(|state| state.is_timed_out(now, timeouts)) {
            state.ended.notify_one();
        }
        now
    }
}

/// A registered connection, released when dropped.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    connections: Arc<Connections>,
    id: u64,
    pub(crate) state: Arc<ConnectionState>,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut open = self.connections.open.lock();
        assert!(open.remove(&self.id).is_some(), "an open connection is registered");
        if open.is_empty() {
            self.connections.all_closed.notify_waiters();
        }
    }
}

impl ConnectionState {
    fn new(clock: Arc<AtomicU64>, remote: Remote) -> Self {
        let now = clock.load(Ordering::Relaxed);
        Self {
            remote,
            opened: now,
            clock,
            in_flight: AtomicU32::new(0),
            multiplexed: AtomicBool::new(false),
            active: AtomicU64::new(now),
            head_since: AtomicU64::new(now.max(1)),
            blocked_since: AtomicU64::new(0),
            ended: Notify::new(),
        }
    }

    /// Records a request, until the returned value is dropped.
    pub(crate) fn begin_request(self: Arc<Self>) -> RequestGuard {
        self.head_since.store(0, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        RequestGuard(self)
    }

    /// Records that the client speaks HTTP/2.
    pub(crate) fn multiplex(&self) {
        self.multiplexed.store(true, Ordering::Relaxed);
    }

    /// The time since the last read or write, in whole ticks.
    pub(crate) fn idle_for(&self) -> Duration {
        Duration::from_secs(self.now().saturating_sub(self.active.load(Ordering::Relaxed)))
    }

    /// Waits until the connection has to be closed.
    pub(crate) async fn ended(&self) {
        self.ended.notified().await;
    }

    fn now(&self) -> u64 {
        self.clock.load(Ordering::Relaxed)
    }

    /// Records a read.
    pub(crate) fn read(&self) {
        let now = self.now();
        self.active.store(now, Ordering::Relaxed);
        if self.in_flight.load(Ordering::Relaxed) == 0 {
            // At least 1, because 0 means that no head is expected; one second does not matter.
            let began = now.max(1);
            let _kept =
                self.head_since.compare_exchange(0, began, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Records a write.
    pub(crate) fn wrote(&self) {
        self.active.store(self.now(), Ordering::Relaxed);
        self.blocked_since.store(0, Ordering::Relaxed);
    }

    /// Records that a write is blocked by the client.
    pub(crate) fn write_blocked(&self) {
        let since = self.now().max(1);
        let _kept =
            self.blocked_since.compare_exchange(0, since, Ordering::Relaxed, Ordering::Relaxed);
    }

    fn is_timed_out(&self, now: u64, timeouts: IdleTimeouts) -> bool {
        let older = |since: &AtomicU64, max: u64| {
            let since = since.load(Ordering::Relaxed);
            since != 0 && now.saturating_sub(since) > max
        };
        if older(&self.blocked_since, BLOCKED_SECONDS_MAX) {
            return true;
        }
        let is_used =
            self.multiplexed.load(Ordering::Relaxed) || self.in_flight.load(Ordering::Relaxed) > 0;
        let idle = self.idle_for().as_secs();
        !is_used && (older(&self.head_since, timeouts.head_seconds) || idle > timeouts.idle_seconds)
    }
}

/// A request that is being served.
#[derive(Debug)]
pub(crate) struct RequestGuard(Arc<ConnectionState>);

impl RequestGuard {
    /// Wraps the body of the response, so that the request stays recorded until that is sent or
    /// dropped.
    pub(crate) fn until_end_of<B: Body<Data = Bytes> + Unpin>(
        self,
        body: B,
    ) -> impl Body<Data = Bytes, Error = B::Error> {
        CountedBody { body, request: self }
    }
}

/// The body of a response of HTTP/1.1.
struct CountedBody<B> {
    body: B,
    request: RequestGuard,
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        frame
            .map_ok(|frame| frame.map_data(|data| counted_until_sent(data, &self.request.0.remote)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Counts a part of a response for its client, until the connection has written and dropped it.
pub(crate) fn counted_until_sent(data: Bytes, remote: &Remote) -> Bytes {
    struct Counted {
        data: Bytes,
        _held: Option<Holding>,
    }
    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    if data.len() < COUNTED_RESPONSE_BYTES_MIN {
        return data;
    }
    Bytes::from_owner(Counted { _held: remote.hold_unsent(data.len()), data })
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let before = self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
        assert!(before > 0, "every guard has counted its request");
    }
}

#[cfg(test)]
mod tests {
    use std::task::Context;

    use super::*;

    fn anybody(_max: usize) -> Remote {
        std::net::SocketAddr::from(([127, 0, 0, 1], 1)).into()
    }

    /// Whether a connection is closed within `seconds` after `what`, with a limit of `max`.
    fn ended_among(max: usize, seconds: u64, what: impl FnOnce(&Arc<ConnectionState>)) -> bool {
        let connections = Arc::new(Connections::new(max));
        connections.tick();
        let open = connections.open(anybody).expect("there is room");
        what(&open.state);
        for _ in 0..seconds {
            connections.tick();
        }
        let mut ended = std::pin::pin!(open.state.ended());
        let mut context = Context::from_waker(std::task::Waker::noop());
        ended.as_mut().poll(&mut context).is_ready()
    }

    fn ended_after(seconds: u64, what: impl FnOnce(&Arc<ConnectionState>)) -> bool {
        ended_among(2, seconds, what)
    }

    /// Runs a request.
    fn ask(state: &Arc<ConnectionState>) {
        state.read();
        drop(Arc::clone(state).begin_request());
        state.wrote();
    }

    const HEAD: u64 = IdleTimeouts::DEFAULT.head_seconds;
    const IDLE: u64 = IdleTimeouts::DEFAULT.idle_seconds;

    #[test]
    fn a_connection_without_a_complete_request_is_closed_after_30_seconds() {
        assert!(!ended_after(HEAD, |_silent| {}));
        assert!(ended_after(HEAD + 1, |_silent| {}));
        assert!(ended_after(HEAD + 1, |state| state.read()));
        assert!(ended_after(HEAD + 1, |state| {
            ask(state);
            state.read();
        }));
    }

    #[test]
    fn a_request_stays_in_use_until_its_response_is_sent() {
        assert!(!ended_after(IDLE * 2, |state| {
            state.read();
            let guard = Arc::clone(state).begin_request();
            // Like a watch without changes.
            std::mem::forget(guard.until_end_of(http_body_util::Empty::<Bytes>::new()));
        }));
    }

    #[test]
    fn a_connection_that_speaks_http2_is_in_use_before_its_first_call() {
        assert!(!ended_after(IDLE * 2, |state| {
            state.read();
            state.multiplex();
        }));
    }

    #[test]
    fn an_idle_persistent_connection_is_closed_after_15_minutes() {
        assert!(!ended_after(IDLE, ask));
        assert!(ended_after(IDLE + 1, ask));
    }

    #[test]
    fn a_client_that_does_not_read_is_disconnected_with_any_protocol() {
        for speak in [ask, |state: &Arc<ConnectionState>| state.multiplex()] {
            assert!(ended_after(BLOCKED_SECONDS_MAX + 1, |state| {
                speak(state);
                state.write_blocked();
            }));
            assert!(!ended_after(BLOCKED_SECONDS_MAX + 1, |state| {
                speak(state);
                state.write_blocked();
                state.wrote();
            }));
        }
    }

    #[test]
    fn at_the_limit_silent_and_idle_connections_are_closed_early() {
        let IdleTimeouts { head_seconds, idle_seconds } = IdleTimeouts::WHEN_FULL;
        assert!(!ended_among(1, head_seconds, |_silent| {}));
        assert!(ended_among(1, head_seconds + 1, |_silent| {}));
        assert!(!ended_among(1, idle_seconds, ask));
        assert!(ended_among(1, idle_seconds + 1, ask));
        assert!(!ended_among(1, IDLE * 2, |state| state.multiplex()));
    }

    #[test]
    fn connections_are_limited_and_released_on_drop() {
        let connections = Arc::new(Connections::new(1));
        let open = connections.open(anybody).expect("there is room");
        assert!(connections.open(anybody).is_none());
        assert_eq!((connections.counts().open, connections.counts().refused), (1, 1));
        drop(open);
        assert!(connections.open(anybody).is_some());
        assert_eq!(Connections::new(usize::MAX).max, CONNECTIONS_MAX);
    }

    #[test]
    fn a_refused_client_learns_the_limit_and_how_to_raise_it() {
        let detail = |max| Connections::new(max).limit_problem().detail().to_owned();
        assert!(detail(150).contains("150 connections") && detail(150).contains("ulimit -n"));
        assert!(!detail(CONNECTIONS_MAX).contains("ulimit"), "more files would not help");
    }
}
