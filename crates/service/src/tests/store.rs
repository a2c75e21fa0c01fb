//! A store without consensus: commands are applied at once.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_kv::{
    Applied, ClockStamp, Command, Delete, ENVELOPE_FORMAT, Envelope, KeyRange, PartlyReadRevision,
    Proposal, Put, QueryError, Store, StoredChanges,
};
use mainstay_replica::feed::{AppliedBatch, ApplyFeed, FeedSubscription};
use parking_lot::Mutex;

use crate::{store_reader::StoreReader, watch::change_reader::ChangeSource};

/// A store of one node; cheap to clone.
#[derive(Clone)]
pub(crate) struct TestStore {
    store: Arc<Mutex<Store>>,
    feed: Arc<ApplyFeed>,
}

impl TestStore {
    pub(crate) fn new() -> Self {
        Self { store: Arc::new(Mutex::new(Store::new())), feed: Arc::default() }
    }

    pub(crate) fn apply(&self, command: Command) -> Applied {
        self.apply_as("", command)
    }

    pub(crate) fn apply_as(&self, user: &str, command: Command) -> Applied {
        let (principal, auth_revision) = (user.to_owned(), self.store.lock().auth().revision());
        let envelope = Envelope {
            format: ENVELOPE_FORMAT,
            epoch: 1,
            stamp: ClockStamp { term: 1, time_ms: 0 },
            wall_ms: 0,
            proposal: Proposal { principal, auth_revision, ..Proposal::unattributed(command) },
        };
        let mut store = self.store.lock();
        let applied = store.apply(envelope, 1);
        while self.feed.collect(&store) {}
        self.feed.publish(AppliedBatch::new(&store, 1, store.sequence()));
        applied
    }

    /// Takes over what another store holds, as from a snapshot of the leader.
    pub(crate) fn install(&self, leader: &Self) {
        self.replace(std::mem::take(&mut *leader.store.lock()));
    }

    /// As after a restore: another, older store takes the place of this one.
    pub(crate) fn replace_by_new(&self) {
        self.replace(Store::new());
    }

    fn replace(&self, next: Store) {
        let mut store = self.store.lock();
        *store = next;
        let turn = AppliedBatch::new(&store, 1, store.sequence());
        self.feed.publish(AppliedBatch { generation: 1, ..turn });
    }

    /// Writes a key; returns the revision.
    pub(crate) fn put(&self, key: &str, value: &str) -> u64 {
        let (key, value) =
            (Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()));
        let put = Put { key, value: Some(value), lease: Some(0), want_previous: false };
        self.apply(Command::Put(put)).revision
    }

    /// Deletes a key; returns the revision.
    pub(crate) fn delete(&self, key: &str) -> u64 {
        let range = KeyRange::key(Bytes::copy_from_slice(key.as_bytes()));
        self.apply(Command::Delete(Delete { range, want_previous: false })).revision
    }

    /// Deletes every key; returns the revision.
    pub(crate) fn delete_all(&self) -> u64 {
        self.apply(Command::Delete(Delete { range: KeyRange::all(), want_previous: false }))
            .revision
    }

    pub(crate) fn compact(&self, revision: u64) {
        let applied = self.apply(Command::Compact { revision });
        assert!(applied.result.is_ok(), "the revision can be compacted");
        // Compacted versions are freed by the following entries.
        for _ in 0..100 {
            self.apply(Command::Tick);
        }
    }
}

impl StoreReader for TestStore {
    fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        read(&self.store.lock())
    }
}

impl ChangeSource for TestStore {
    fn changes_of(
        &self,
        range: &KeyRange,
        from_revision: u64,
        bytes_max: usize,
        unfinished: &mut PartlyReadRevision,
    ) -> Result<StoredChanges, QueryError> {
        self.read(|store| store.stored_changes(range, from_revision, bytes_max, unfinished))
    }

    fn bounds(&self) -> (u64, u64) {
        self.read(|store| (store.revision(), store.compact_revision()))
    }

    fn follow_changes(&self) -> FeedSubscription {
        self.feed.follow_changes(&self.store.lock())
    }
}
