//! The changes of one revision, shared by all watchers that want some of them.
//!
//! The bytes that watchers still hold are counted once, so that the hub can bound them. Each event
//! is also encoded once in each form, however many watchers there are.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use mainstay_kv::{Event, KeyValue, RevisionChanges};

use crate::watch::memory::Reservation;

/// Bytes that an event takes besides its keys and values.
const EVENT_OVERHEAD_BYTES: usize = 128;

/// Bytes that a [`WatchEventBatch`] takes in a queue, besides the indexes of its events.
const BATCH_OVERHEAD_BYTES: usize = 64;

/// The protocol for which an event is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventEncoding {
    /// etcd's API.
    Protobuf,
    /// The native API.
    Json,
}

/// Bytes of all changes that any watcher still holds, each counted once; cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct QueuedWatchBytes(Arc<AtomicUsize>);

impl QueuedWatchBytes {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// The changes of one revision, counted for as long as anybody holds them.
#[derive(Debug)]
pub(crate) struct SharedRevisionChanges {
    changes: Arc<RevisionChanges>,
    bytes: usize,
    /// The events in each [`EventEncoding`], without and with the previous pair.
    encoded: [[OnceLock<EncodedEvents>; 2]; 2],
    /// The bytes of encoded events and of batches.
    added_bytes: AtomicUsize,
    held: QueuedWatchBytes,
    reservation: OnceLock<Reservation>,
}

/// A cell for each event of a revision, filled when the first watcher needs it.
type EncodedEvents = Box<[OnceLock<Bytes>]>;

impl SharedRevisionChanges {
    pub(crate) fn new(changes: Arc<RevisionChanges>, held: &QueuedWatchBytes) -> Arc<Self> {
        let bytes = changes.events.iter().map(event_bytes).sum();
        held.0.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(Self {
            changes,
            bytes,
            encoded: Default::default(),
            added_bytes: AtomicUsize::new(0),
            held: held.clone(),
            reservation: OnceLock::new(),
        })
    }

    /// Keeps the memory of a large revision reserved for as long as it is held.
    pub(crate) fn keep(&self, reservation: Reservation) {
        self.reservation.get_or_init(|| reservation);
    }

    pub(crate) fn changes(&self) -> &RevisionChanges {
        &self.changes
    }

    fn add_bytes(&self, bytes: usize) {
        self.added_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.held.0.fetch_add(bytes, Ordering::Relaxed);
    }

    fn encoded(
        &self,
        at: usize,
        encoding: EventEncoding,
        previous: bool,
        encode: impl FnOnce(&Event) -> Vec<u8>,
    ) -> Bytes {
        let events = &self.changes.events;
        let encoded = self.encoded[encoding as usize][usize::from(previous)]
            .get_or_init(|| events.iter().map(|_event| OnceLock::new()).collect());
        let encoded = encoded[at].get_or_init(|| {
            let bytes = Bytes::from(encode(&events[at]));
            self.add_bytes(bytes.len());
            bytes
        });
        encoded.clone()
    }
}

impl Drop for SharedRevisionChanges {
    fn drop(&mut self) {
        self.held.0.fetch_sub(self.bytes + *self.added_bytes.get_mut(), Ordering::Relaxed);
    }
}

/// The events of one revision that one watcher wants; shared with all that want the same.
#[derive(Debug, Clone)]
pub struct WatchEventBatch {
    held: Arc<SharedRevisionChanges>,
    /// The indexes of these events, ascending; `None` is all.
    wanted: Option<Arc<[usize]>>,
}

impl WatchEventBatch {
    /// The events of `held` that `wanted` lists, in ascending order; one at least.
    pub(crate) fn new(
        held: &Arc<SharedRevisionChanges>,
        wanted: impl ExactSizeIterator<Item = usize>,
    ) -> Self {
        assert_ne!(wanted.len(), 0, "a watcher gets no revision without events");
        let all = wanted.len() == held.changes.events.len();
        let indexes = if all { 0 } else { wanted.len() };
        held.add_bytes(BATCH_OVERHEAD_BYTES + indexes * size_of::<usize>());
        let wanted = (!all).then(|| wanted.collect());
        Self { held: Arc::clone(held), wanted }
    }

    /// The revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.held.changes.revision
    }

    /// Its events for this watcher, in the order of the writes.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.indexes().map(|at| &self.held.changes.events[at])
    }

    /// The encoded events for this watcher. `encode` is called only for events that no watcher has
    /// asked for with the same `encoding` and `previous`,
    /// so it must always encode in the same way.
    pub fn encoded_events(
        &self,
        encoding: EventEncoding,
        previous: bool,
        encode: impl Fn(&Event) -> Vec<u8>,
    ) -> impl Iterator<Item = Bytes> {
        self.indexes().map(move |at| self.held.encoded(at, encoding, previous, &encode))
    }

    /// Bytes that this takes, as if it were not shared.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match &self.wanted {
            None => self.held.bytes,
            Some(_) => self.events().map(event_bytes).sum(),
        }
    }

    fn indexes(&self) -> impl Iterator<Item = usize> {
        let wanted = self.wanted.as_deref();
        let count = wanted.map_or(self.held.changes.events.len(), <[usize]>::len);
        (0..count).map(move |at| wanted.map_or(at, |wanted| wanted[at]))
    }
}

fn event_bytes(event: &Event) -> usize {
    let pair_bytes = |pair: &KeyValue| pair.key.len() + pair.value.len();
    EVENT_OVERHEAD_BYTES + pair_bytes(&event.pair) + event.previous.as_ref().map_or(0, pair_bytes)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;

    use mainstay_kv::EventKind;

    use super::{
        EventEncoding::{Json, Protobuf},
        *,
    };

    fn put(number: u64, value_bytes: usize) -> Event {
        let pair = KeyValue {
            key: Bytes::from_static(b"k"),
            value: Bytes::from(vec![0; value_bytes]),
            create_revision: number,
            mod_revision: number,
            version: 1,
            lease: 0,
        };
        Event { kind: EventKind::Put, pair, previous: None }
    }

    fn held(
        revision: u64,
        events: Vec<Event>,
        held: &QueuedWatchBytes,
    ) -> Arc<SharedRevisionChanges> {
        SharedRevisionChanges::new(Arc::new(RevisionChanges { revision, events }), held)
    }

    /// A revision with one event.
    pub(crate) fn revision(number: u64, value_bytes: usize) -> WatchEventBatch {
        let held = held(number, vec![put(number, value_bytes)], &QueuedWatchBytes::default());
        WatchEventBatch::new(&held, [0].into_iter())
    }

    #[test]
    fn shared_changes_are_counted_once_until_the_last_holder_drops_them() {
        let bytes = QueuedWatchBytes::default();
        let revision = held(2, vec![put(2, 5)], &bytes);
        let watched = vec![WatchEventBatch::new(&revision, [0].into_iter()); 100];
        drop(revision);
        assert_eq!(bytes.get(), EVENT_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES + 6);
        for watched in &watched {
            assert_eq!(watched.encoded_events(Protobuf, false, |_event| vec![0; 10]).count(), 1);
        }
        assert_eq!(bytes.get(), EVENT_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES + 6 + 10);
        drop(watched);
        assert_eq!(bytes.get(), 0);
    }

    #[test]
    fn an_event_is_encoded_once_in_each_form_and_only_on_demand() {
        let events = (0..3).map(|size| put(2, size)).collect();
        let revision = held(2, events, &QueuedWatchBytes::default());
        let encoded = Cell::new(0);
        let encode = |event: &Event| {
            encoded.set(encoded.get() + 1);
            vec![u8::try_from(event.pair.value.len()).expect("it is small")]
        };
        for _ in 0..10 {
            let watched = WatchEventBatch::new(&revision, [0, 2].into_iter());
            let all: Vec<Bytes> = watched.encoded_events(Protobuf, false, encode).collect();
            assert_eq!(all, [&[0][..], &[2]]);
        }
        assert_eq!(encoded.get(), 2);
        let all = WatchEventBatch::new(&revision, 0..3);
        let each: Vec<Bytes> = all.encoded_events(Protobuf, false, encode).collect();
        assert_eq!(each, [&[0][..], &[1], &[2]]);
        assert_eq!(encoded.get(), 3);
        assert_eq!(all.encoded_events(Protobuf, true, encode).count(), 3);
        assert_eq!(encoded.get(), 6);
        assert_eq!(all.encoded_events(Json, true, encode).count(), 3);
        assert_eq!(encoded.get(), 9);
    }
}
