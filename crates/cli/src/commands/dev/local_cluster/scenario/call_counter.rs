//! Counts the calls of the command, and remembers when each was under way.
//!
//! A call is a request that a node has answered. A request without a response, such as one to a node that
//! is down, is no call, but it has still met the fault that stopped it.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use mainstay_world::{Instant, whole_ms};
use parking_lot::Mutex;

use super::http_messages::{HANDSHAKE, HttpConnection};

/// Times are kept in ticks of this length, so that memory does not grow with the rate of calls.
const TICK_MS: u64 = 10;

/// An HTTP/2 handshake that takes so many ticks was held up by a fault, and has met it.
const SLOW_HANDSHAKE_TICKS: u64 = 50;

/// So many requests of one connection can still get a response; the one that was quiet longest is dropped.
const OPEN_REQUESTS_MAX: usize = 1_000;

/// Clones share their counts.
#[derive(Clone)]
pub(super) struct CallCounter {
    start: Instant,
    counts: Arc<Mutex<BTreeMap<Request, u64>>>,
    failed_handshakes: Arc<AtomicU64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Request {
    node: u32,
    first_tick: u64,
    last_tick: u64,
    is_answered: bool,
}

/// The requests on one connection.
pub(super) struct ConnectionCalls {
    counter: CallCounter,
    node: u32,
    http: HttpConnection,
    open: BTreeMap<u32, Request>,
}

impl CallCounter {
    pub(super) fn new() -> Self {
        Self { start: Instant::now(), counts: Arc::default(), failed_handshakes: Arc::default() }
    }

    /// Starts to count on a new connection to `node`.
    pub(super) fn connection(&self, node: u32, http: HttpConnection) -> ConnectionCalls {
        ConnectionCalls { counter: self.clone(), node, http, open: BTreeMap::new() }
    }

    /// Notes a connection whose TLS handshake failed, or that did not speak HTTP.
    pub(super) fn note_failed_handshake(&self) {
        self.failed_handshakes.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn failed_handshakes(&self) -> u64 {
        self.failed_handshakes.load(Ordering::Relaxed)
    }

    /// The number of all calls so far.
    pub(super) fn total(&self) -> u64 {
        self.count(|request| request.is_answered)
    }

    /// The number of requests that were under way in `period`, at the nodes that `counts` accepts.
    pub(super) fn during(&self, period: Range<Instant>, counts: impl Fn(u32) -> bool) -> u64 {
        let (from, until) = (self.tick(period.start), self.tick(period.end));
        self.count(|request| {
            request.last_tick > from && request.first_tick < until && counts(request.node)
        })
    }

    fn count(&self, is_counted: impl Fn(&Request) -> bool) -> u64 {
        let counts = self.counts.lock();
        counts
            .iter()
            .filter(|(request, _count)| is_counted(request))
            .map(|(_request, count)| count)
            .sum()
    }

    fn tick(&self, time: Instant) -> u64 {
        whole_ms(time.since(self.start)) / TICK_MS
    }

    fn add(&self, request: Request) {
        *self.counts.lock().entry(request).or_default() += 1;
    }

    fn remove(&self, request: Request) {
        let mut counts = self.counts.lock();
        if let Some(count @ 2..) = counts.remove(&request) {
            counts.insert(request, count - 1);
        }
    }
}

impl ConnectionCalls {
    pub(super) fn note_sent(&mut self, bytes: &[u8]) {
        let now = self.counter.tick(Instant::now());
        for number in self.http.requests_in(bytes) {
            if self.open.len() >= OPEN_REQUESTS_MAX {
                let quietest = self.open.iter().min_by_key(|(_number, request)| request.last_tick);
                quietest
                    .map(|(number, _request)| *number)
                    .and_then(|number| self.open.remove(&number));
            }
            let request =
                Request { node: self.node, first_tick: now, last_tick: now, is_answered: false };
            self.open.insert(number, request);
            self.counter.add(request);
        }
    }

    pub(super) fn note_received(&mut self, bytes: &[u8]) {
        let now = self.counter.tick(Instant::now());
        for number in self.http.responses_in(bytes) {
            let Some(earlier) = self.open.remove(&number) else { continue };
            self.counter.remove(earlier);
            if number != HANDSHAKE || now >= earlier.first_tick + SLOW_HANDSHAKE_TICKS {
                let request =
                    Request { last_tick: now, is_answered: number != HANDSHAKE, ..earlier };
                self.open.insert(number, request);
                self.counter.add(request);
            }
        }
    }
}
