//! Sends the requests of a round to their nodes, and records what the verdict needs.

use std::{cell::RefCell, time::Duration};

use bytes::Bytes;
use mainstay_checkers::history::{
    Call, History, LockHold, LockRemoval, Outcome, ReceivedWatchMessage, WatchMessage,
};
use mainstay_client::{
    CallError, Client, GetRequest, LockRequest, PutRequest, QueueError, ResponseMetadata, Watch,
    WatchError, WatchRequest,
};
use mainstay_world::{Instant, timeout, wall_clock_ms, whole_ms, with_causes};

use crate::canary::{
    calls::{self, Executed},
    discovery::{StoreIdentity, Target},
    prefix::{GUARDED_KEY, NAME_START},
};

/// After this many errors, a node gets no more calls in the round. That bounds the length of the
/// round, and the writes of unknown outcome that the search has to place.
const ERRORS_MAX: u64 = 2;

/// The most bytes that one watch adds to the history; the canary's own events need a few thousand.
const WATCH_BYTES_MAX: usize = 1 << 20;

/// Long enough for a second holder to show, and for the others to be waiting.
const HOLD: Duration = Duration::from_millis(30);

/// The time to live of a place, and the wait: longer than a place can block that was not given back.
const TTL: Duration = Duration::from_secs(4);
const PATIENCE: Duration = Duration::from_secs(8);

/// Everything that was seen in a round. Nodes are numbered from 0.
#[derive(Debug, Default)]
pub(crate) struct RoundRecord {
    pub(crate) history: History,
    pub(crate) nodes: Vec<NodeRecord>,
    /// Whether the store was restored, failed over or replaced during the round.
    pub(crate) is_store_replaced: bool,
    /// How far the wall clock ran ahead of the history's clock, which stands still while this
    /// machine is suspended.
    pub(crate) suspended_ms: u64,
    /// Why the round could not begin.
    pub(crate) prevented: Option<String>,
    /// The first refusal for lack of a login or a permission.
    pub(crate) denied: Option<String>,
}

/// What happened at a node, beside its calls.
#[derive(Debug, Default)]
pub(crate) struct NodeRecord {
    pub(crate) name: String,
    pub(crate) errors: u64,
    pub(crate) first_error: Option<String>,
    /// Whether it still served the same store at the end. Watches and the response that a lease
    /// does not exist do not say which store they come from.
    pub(crate) is_confirmed: bool,
    /// Whether another member responded in its place.
    pub(crate) is_misrouted: bool,
}

/// The recorder of one round, shared by its concurrent clients.
pub(crate) struct Recorder {
    prefix: String,
    identity: StoreIdentity,
    targets: Vec<Target>,
    started: Instant,
    started_wall_ms: u64,
    record: RefCell<RoundRecord>,
}

/// A watch of the round's keys at one node.
pub(crate) struct NodeWatch {
    pub(crate) node: u32,
    number: u32,
    watch: Watch,
    bytes: usize,
    has_ended: bool,
}

impl Recorder {
    /// `prefix` is put before the key of every call.
    pub(crate) fn new(prefix: String, identity: StoreIdentity, targets: Vec<Target>) -> Self {
        let nodes = targets.iter().map(|target| NodeRecord {
            name: target.name.clone(),
            errors: target.client.is_err().into(),
            first_error: target.client.as_ref().err().cloned(),
            ..NodeRecord::default()
        });
        let record = RefCell::new(RoundRecord { nodes: nodes.collect(), ..RoundRecord::default() });
        let (started, started_wall_ms) = (Instant::now(), wall_clock_ms());
        Self { prefix, identity, targets, started, started_wall_ms, record }
    }

    pub(crate) fn finish(self) -> RoundRecord {
        let wall_ms = wall_clock_ms().saturating_sub(self.started_wall_ms);
        let suspended_ms = wall_ms.saturating_sub(whole_ms(self.started.elapsed()));
        RoundRecord { suspended_ms, ..self.record.into_inner() }
    }

    /// The nodes that responded before the round.
    pub(crate) fn reached(&self) -> Vec<u32> {
        let numbered = (0..).zip(&self.targets);
        numbered.filter(|(_node, target)| target.client.is_ok()).map(|(node, _)| node).collect()
    }

    /// The client of a node, unless the node has failed too often.
    pub(crate) fn client(&self, node: u32) -> Option<&Client> {
        let is_usable = self.record.borrow().nodes[node as usize].errors < ERRORS_MAX;
        self.targets[node as usize].client.as_ref().ok().filter(|_client| is_usable)
    }

    /// The time limit of a request.
    pub(crate) fn timeout(&self) -> Duration {
        let client = self.targets.iter().find_map(|target| target.client.as_ref().ok());
        client.map_or(Duration::ZERO, |client| client.options().timeout)
    }

    /// Executes and records a call; `None` if the node gets no more calls.
    pub(crate) async fn call(&self, node: u32, call: Call) -> Option<Outcome> {
        let client = self.client(node)?;
        let id = self.record.borrow_mut().history.invoked(self.now_us(), node, node, call.clone());
        let Executed { outcome, header, error } =
            Box::pin(calls::execute(client, self.prefix.as_bytes(), &call)).await;
        self.record.borrow_mut().history.returned(self.now_us(), id, outcome.clone());
        if let Some(header) = header {
            self.check_sender(node, &header);
        }
        if let Some(error) = error {
            self.call_failed(node, &error);
        }
        Some(outcome)
    }

    /// Asks a node which store it serves now.
    pub(crate) async fn confirm(&self, node: u32) {
        let Ok(client) = &self.targets[node as usize].client else { return };
        match client.cluster().await {
            Ok(response) => {
                self.check_sender(node, &response.header);
                self.record.borrow_mut().nodes[node as usize].is_confirmed = true;
            }
            Err(error) => self.call_failed(node, &error),
        }
    }

    pub(crate) async fn open_watch(&self, node: u32, from_revision: u64) -> Option<NodeWatch> {
        let keys = WatchRequest::prefix(format!("{}{NAME_START}", self.prefix));
        let request = WatchRequest { from_revision: Some(from_revision), ..keys };
        let watch = self.client(node)?.watch(request).await.ok()?;
        let number =
            self.record.borrow_mut().history.watch_opened(NAME_START.into(), from_revision);
        Some(NodeWatch { node, number, watch, bytes: 0, has_ended: false })
    }

    /// Records the messages of a watch until it has reported `revision` or has ended. The future
    /// can be dropped without losing a message.
    pub(crate) async fn follow(&self, watch: &mut NodeWatch, revision: u64) {
        while !watch.has_ended && watch.watch.next_revision() <= revision {
            match calls::watch_message(watch.watch.next().await) {
                Ok(message) => self.watched(watch, message),
                Err(WatchError::StoreReplaced) => {
                    watch.has_ended = true;
                    self.record.borrow_mut().is_store_replaced = true;
                }
                Err(error) => {
                    watch.has_ended = true;
                    self.failed(watch.node, with_causes(&error));
                }
            }
        }
    }

    /// Waits for the lock, writes under it, and releases it.
    pub(crate) async fn hold_lock(&self, node: u32, name: &'static str, limit: u32) {
        let Some(client) = self.client(node) else { return };
        let (name_in_store, asked_us) = (format!("{}{name}", self.prefix), self.now_us());
        let request =
            LockRequest { name: name_in_store.into(), ttl: TTL, patience: Some(PATIENCE) };
        let lock = match Box::pin(client.semaphore(request, limit)).await {
            Ok(lock) => lock,
            Err(error) => return self.lock_failed(node, &error),
        };
        let from_us = self.now_us();
        let _is_held_to_the_end = timeout(HOLD, lock.lost()).await;
        let (key, until_us) = (lock.key().clone(), self.now_us());
        let put = PutRequest::new(format!("{}{GUARDED_KEY}", self.prefix), "");
        let written = lock.put(PutRequest { lease: lock.lease(), ..put }).await;
        // Only a key that is still there proves that nobody has deleted it, and that its lease lived.
        let read = client.get(GetRequest::new(key.clone())).await;
        if !read.is_ok_and(|read| read.value.is_some()) {
            let removal = LockRemoval { key: key.clone(), began_us: asked_us, done: None };
            self.record.borrow_mut().history.lock_removals.push(removal);
        }
        let written = written.inspect_err(|error| self.lock_failed(node, error));
        let hold = LockHold {
            name: name.into(),
            limit,
            client: node,
            key,
            token: Some(lock.fencing_token()),
            asked_us,
            from_us,
            until_us,
            guarded_writes: written.into_iter().collect(),
            denied_us: None,
        };
        self.record.borrow_mut().history.lock_holds.push(hold);
        let _ends_with_its_lease = lock.release().await;
    }

    fn lock_failed(&self, node: u32, error: &QueueError) {
        match error {
            QueueError::Call(error) => self.call_failed(node, error),
            other => self.failed(node, format!("a lock failed: {}", with_causes(other))),
        }
    }

    /// Counts an error of a node.
    pub(crate) fn failed(&self, node: u32, why: String) {
        let node = &mut self.record.borrow_mut().nodes[node as usize];
        node.errors += 1;
        node.first_error.get_or_insert(why);
    }

    fn watched(&self, watch: &mut NodeWatch, mut message: WatchMessage) {
        watch.bytes += size_of::<ReceivedWatchMessage>();
        if let WatchMessage::Changed { events, .. } = &mut message {
            for event in events {
                watch.bytes += event.key.len() + event.value.as_ref().map_or(0, Bytes::len);
                event.key = match event.key.strip_prefix(self.prefix.as_bytes()) {
                    Some(name) => Bytes::copy_from_slice(name),
                    // It must not look like a name, so that the checker finds it.
                    None => [b"key ", &event.key[..]].concat().into(),
                };
            }
        }
        watch.has_ended =
            watch.bytes > WATCH_BYTES_MAX || matches!(message, WatchMessage::Compacted { .. });
        self.record.borrow_mut().history.watched(ReceivedWatchMessage {
            watcher: watch.number,
            node: watch.node,
            at_us: self.now_us(),
            resumed_from: None,
            message,
        });
    }

    fn call_failed(&self, node: u32, error: &CallError) {
        let why = with_causes(&error.failure);
        if is_denied(error) {
            self.record.borrow_mut().denied.get_or_insert_with(|| why.clone());
        }
        self.failed(node, why);
    }

    fn check_sender(&self, node: u32, header: &ResponseMetadata) {
        if StoreIdentity::of(header) != self.identity {
            self.record.borrow_mut().is_store_replaced = true;
        } else if header.member_id != self.targets[node as usize].id {
            self.record.borrow_mut().nodes[node as usize].is_misrouted = true;
            self.failed(node, "another member responded: its URL is a load balancer's".to_owned());
        }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// Whether a login or a permission is missing.
pub(crate) fn is_denied(error: &CallError) -> bool {
    error.problem().is_some_and(|problem| matches!(problem.status, 401 | 403))
}
