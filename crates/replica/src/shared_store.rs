//! The store, shared between the applying task and readers.
//!
//! Applying takes the write lock for one batch, a reader takes the read lock for one query, and
//! neither goes through Raft. Beside the store are values derived from applying: its position,
//! the term of the newest entry, the format in force, the removed nodes.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_kv::{Settings, Site, SnapshotIterator, Store, StoredValue, ValueBatch};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::watch;

use crate::{
    agreement::{Agreement, UntrustedState},
    auth_revision::AuthRevision,
    damage::DamageReports,
    feed::{AppliedBatch, ApplyFeed},
    hash_history::HashHistory,
    histogram::{DurationCounts, DurationHistogram},
    memory_limit::{MemoryBudget, MemoryLimit},
    revision_authors::RevisionAuthors,
    versions::ActiveFormatVersion,
    write_gate::WriteGate,
};

/// A batch that holds the lock for longer than this counts as slow.
const SLOW_APPLY: Duration = Duration::from_millis(100);

/// The position of this node's store, for those that wait for changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    /// The store's sequence.
    pub sequence: u64,
    /// The store's revision.
    pub revision: u64,
    /// Incremented whenever a snapshot replaced the whole store.
    pub generation: u64,
}

/// The store, shared between the applying task and readers; cheap to clone.
#[derive(Clone)]
pub struct SharedStore {
    inner: Arc<SharedStoreState>,
}

#[derive(Default)]
struct SharedStoreState {
    store: RwLock<Store>,
    position: watch::Sender<AppliedPosition>,
    /// Invariant: it never decreases, not even when a snapshot replaces the store.
    applied_index: watch::Sender<u64>,
    /// Term of the newest applied entry; a leader stamps only after an entry of its own term.
    applied_term: AtomicU64,
    /// The applied index from which on the store has the data of its cluster.
    has_data_from: OnceLock<u64>,
    memory: MemoryBudget,
    slow_applies: AtomicU64,
    apply_times: DurationHistogram,
    saved_log_bytes: AtomicU64,
    format: ActiveFormatVersion,
    auth: AuthRevision,
    damage: DamageReports,
    agreement: Agreement,
    /// Locked after `store` and `authors`.
    hashes: Mutex<HashHistory>,
    /// A copy of the store's settings, which every request reads.
    settings: watch::Sender<Arc<Settings>>,
    /// The same for the site.
    site: watch::Sender<Arc<Site>>,
    /// It has a copy of the stored rules of the pair.
    gate: WriteGate,
    /// Nodes that were members and are not any more.
    removed: watch::Sender<BTreeSet<u64>>,
    /// Locked after `store`, if both are.
    feed: ApplyFeed,
    /// Locked after `store`, if both are.
    authors: Mutex<RevisionAuthors>,
    /// The content of the stored snapshot, if it was in memory before the start.
    preloaded: Mutex<Option<Box<Store>>>,
}

impl SharedStore {
    /// An empty store, whose rules `gate` follows.
    pub fn new(gate: WriteGate) -> Self {
        Self::with_memory_limit(gate, MemoryLimit::default())
    }

    /// The same on a node with this limit, from which its backlogs get their sizes.
    pub fn with_memory_limit(gate: WriteGate, limit: MemoryLimit) -> Self {
        let memory = MemoryBudget::default();
        memory.set_limit(limit);
        let store = Store::new();
        // An empty store has a revision already, and responses may contain it.
        let position = AppliedPosition { revision: store.revision(), ..AppliedPosition::default() };
        let (store, position) = (RwLock::new(store), watch::Sender::new(position));
        Self {
            inner: Arc::new(SharedStoreState {
                store,
                position,
                gate,
                feed: ApplyFeed::new(memory.clone()),
                memory,
                ..SharedStoreState::default()
            }),
        }
    }

    /// Provides the content of the stored snapshot, so that the start need not read it.
    pub fn preload(&self, store: Option<Box<Store>>) {
        *self.inner.preloaded.lock() = store;
    }

    /// Notes by how many bytes compression has shortened an entry that is applied.
    pub fn note_saved_log_bytes(&self, bytes: usize) {
        self.inner.saved_log_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Their sum since the start.
    pub fn saved_log_bytes(&self) -> u64 {
        self.inner.saved_log_bytes.load(Ordering::Relaxed)
    }

    /// Takes what [`Self::preload`] has provided.
    pub fn take_preloaded(&self) -> Option<Box<Store>> {
        self.inner.preloaded.lock().take()
    }

    /// Runs `read` on the store. Applying waits meanwhile, so keep it short.
    pub fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        read(&self.lock())
    }

    /// Gives the values of `batch` other places.
    pub fn replace_values(&self, batch: &ValueBatch, moved: &[StoredValue]) {
        self.lock_mut().placement().replace(batch, moved);
    }

    /// The store's position, changed after each applied batch.
    pub fn position(&self) -> watch::Receiver<AppliedPosition> {
        self.inner.position.subscribe()
    }

    /// The newest applied log index.
    pub fn applied_index(&self) -> watch::Receiver<u64> {
        self.inner.applied_index.subscribe()
    }

    /// The term of the newest applied entry, 0 before the first.
    pub fn applied_term(&self) -> u64 {
        self.inner.applied_term.load(Ordering::Acquire)
    }

    /// Whether the node was a member once and is not any more, as far as this node has applied.
    pub fn is_removed(&self, node_id: u64) -> bool {
        self.inner.removed.borrow().contains(&node_id)
    }

    /// Nodes that were members once and are not any more.
    pub fn removed(&self) -> BTreeSet<u64> {
        self.inner.removed.borrow().clone()
    }

    /// Changed whenever a member was removed.
    pub fn removals(&self) -> watch::Receiver<BTreeSet<u64>> {
        self.inner.removed.subscribe()
    }

    /// Notes that nodes are members no more.
    pub fn note_removed(&self, gone: impl IntoIterator<Item = u64>) {
        self.inner.removed.send_modify(|removed| removed.extend(gone));
    }

    /// Replaces the removed nodes by those of a snapshot.
    pub fn replace_removed(&self, removed: BTreeSet<u64>) {
        self.inner.removed.send_replace(removed);
    }

    /// The store's settings, without waiting for an apply batch.
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.inner.settings.borrow())
    }

    /// The role of the cluster, without waiting for an apply batch.
    pub fn site(&self) -> Arc<Site> {
        Arc::clone(&self.inner.site.borrow())
    }

    /// The same, to wait for changes.
    pub fn site_changes(&self) -> watch::Receiver<Arc<Site>> {
        self.inner.site.subscribe()
    }

    /// The write gate.
    pub fn gate(&self) -> &WriteGate {
        &self.inner.gate
    }

    /// Whether the write gate is open now.
    pub fn is_gate_open(&self) -> bool {
        self.gate().is_open(&self.site())
    }

    /// The format that the store follows.
    pub fn format(&self) -> ActiveFormatVersion {
        self.inner.format.clone()
    }

    /// Whether permissions are checked, and at which auth revision.
    pub fn auth(&self) -> &AuthRevision {
        &self.inner.auth
    }

    /// The unrepaired damage of this node.
    pub fn damage(&self) -> &DamageReports {
        &self.inner.damage
    }

    /// What the comparison with the other members has established.
    pub fn agreement(&self) -> &Agreement {
        &self.inner.agreement
    }

    /// See [`Agreement::confirm`].
    pub async fn confirm(&self, index: u64) -> Result<(), UntrustedState> {
        self.agreement().confirm(index, self.damage()).await
    }

    /// The limit of the node's memory.
    pub fn memory_limit(&self) -> MemoryLimit {
        self.inner.memory.limit()
    }

    /// The memory of the node and its child processes.
    pub fn memory_budget(&self) -> &MemoryBudget {
        &self.inner.memory
    }

    /// Notes that this node is a member as of the entry `index`. Only the first call counts.
    pub fn note_member_from(&self, index: u64) {
        self.inner.has_data_from.get_or_init(|| index);
    }

    /// Whether the store has all that its cluster had when this node became a member. Until then it
    /// is empty or partly filled, which is no earlier state that a stale read may show.
    pub fn has_cluster_data(&self) -> bool {
        self.inner
            .has_data_from
            .get()
            .is_some_and(|from| *self.inner.applied_index.borrow() >= *from)
    }

    /// Begins a snapshot of the present state.
    ///
    /// # Errors
    /// Another one is being taken.
    pub fn begin_snapshot(&self) -> io::Result<SnapshotIterator> {
        let walk = self.lock_mut().try_snapshot_begin();
        walk.ok_or_else(|| io::Error::other("another snapshot is being taken; try again"))
    }

    /// Whether a leader may act on this store: it is neither damaged nor disputed.
    pub fn is_trusted(&self) -> bool {
        self.damage().of_store().is_none() && !self.agreement().is_disputed()
    }

    /// The hashes after recent entries.
    pub fn hashes(&self) -> MutexGuard<'_, HashHistory> {
        self.inner.hashes.lock()
    }

    /// The number of batches that held the lock for too long.
    pub fn slow_applies(&self) -> u64 {
        self.inner.slow_applies.load(Ordering::Relaxed)
    }

    /// How long the apply batches took.
    pub fn apply_times(&self) -> DurationCounts {
        self.inner.apply_times.counts()
    }

    /// Records how long a batch held the lock.
    pub fn note_apply(&self, took: Duration) {
        self.inner.apply_times.record(took);
        self.inner.slow_applies.fetch_add(u64::from(took > SLOW_APPLY), Ordering::Relaxed);
    }

    /// Locks the store for reading.
    // A panic inside `apply` ends the state machine's task. Readers then see the state before the
    // entry at worst, so the lock needs no poisoning.
    pub fn lock(&self) -> RwLockReadGuard<'_, Store> {
        self.inner.store.read()
    }

    /// Locks the store for applying.
    pub fn lock_mut(&self) -> RwLockWriteGuard<'_, Store> {
        self.inner.store.write()
    }

    /// Who wrote the recent revisions.
    pub fn authors(&self) -> MutexGuard<'_, RevisionAuthors> {
        self.inner.authors.lock()
    }

    /// The feed of applied entries.
    pub fn feed(&self) -> &ApplyFeed {
        &self.inner.feed
    }

    /// Publishes that everything up to the entry at `index`, of `term`, is applied; `replaced` means by a snapshot. Returns
    /// the batch for the feed to publish.
    pub fn publish(&self, term: u64, index: u64, replaced: bool) -> AppliedBatch {
        let mut batch = self.read(|store| {
            self.inner.format.note(store);
            self.inner.auth.note(store);
            if **self.inner.settings.borrow() != *store.settings() {
                self.inner.settings.send_replace(Arc::new(store.settings().clone()));
            }
            // Before the site, so that whoever reads that first gets rules that are at least as new.
            self.inner.gate.follow(store.pair(), store.site());
            if !Arc::ptr_eq(&self.inner.site.borrow(), store.site()) {
                self.inner.site.send_replace(Arc::clone(store.site()));
            }
            AppliedBatch::new(store, term, index)
        });
        self.inner.applied_term.store(term, Ordering::Release);
        self.inner.position.send_if_modified(|position| {
            batch.generation = position.generation + u64::from(replaced);
            let AppliedBatch { sequence, revision, generation, .. } = batch;
            let next = AppliedPosition { sequence, revision, generation };
            std::mem::replace(position, next) != next
        });
        let before = self.inner.applied_index.send_replace(index);
        assert!(before <= index, "the applied index went back from {before} to {index}");
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn before_anything_is_applied_the_position_is_that_of_an_empty_store() {
        let store = SharedStore::new(WriteGate::default());
        let position = *store.position().borrow();
        assert_eq!(position.revision, store.read(Store::revision));
        assert_eq!(position.sequence, 0);
    }
}
