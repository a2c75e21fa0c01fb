//! The stores that hosts can find at their archive's URL: the usual one, and those that a mistake
//! puts in its place.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures_util::FutureExt as _;
use mainstay_world::{MemoryObjectStore, ObjectError, ObjectStore as _};

use crate::simulated::bucket::SimulatedBucket;

/// Identifies a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StoreId(usize);

/// What a new store holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InitialStoreContent {
    /// Nothing, as a new bucket or a mount point without its mount.
    Empty,
    /// What the usual store holds now.
    Copy,
    /// What the usual store held this many milliseconds ago, from now on.
    Replica { lag_ms: u64 },
}

struct DelayedObjectPut {
    due_ms: u64,
    store: StoreId,
    name: String,
    bytes: Bytes,
}

pub(super) struct ObjectStoresByHost {
    all: Vec<Arc<MemoryObjectStore>>,
    /// The store and the number of the URL of most hosts.
    usual: (StoreId, usize),
    /// Those of the other hosts.
    others: BTreeMap<u32, (StoreId, usize)>,
    /// The replica of the usual store, and its lag in milliseconds.
    replica: Option<(StoreId, u64)>,
    late: Vec<DelayedObjectPut>,
}

impl Default for ObjectStoresByHost {
    fn default() -> Self {
        let (all, usual) = (vec![Arc::default()], (StoreId(0), 0));
        Self { all, usual, others: BTreeMap::new(), replica: None, late: Vec::new() }
    }
}

impl ObjectStoresByHost {
    pub(super) fn of(&self, host: Option<u32>) -> StoreId {
        host.and_then(|host| self.others.get(&host)).unwrap_or(&self.usual).0
    }

    pub(super) fn url_of(&self, host: u32) -> usize {
        self.others.get(&host).unwrap_or(&self.usual).1
    }

    pub(super) fn objects(&self, store: StoreId) -> Arc<MemoryObjectStore> {
        Arc::clone(&self.all[store.0])
    }

    pub(super) fn create(
        &mut self,
        store: StoreId,
        name: &str,
        bytes: Bytes,
        now_ms: u64,
    ) -> Result<(), ObjectError> {
        self.all[store.0].create_now(name, bytes.clone())?;
        if let Some((replica, lag_ms)) = self.replica.filter(|_replica| store == self.usual.0) {
            self.create_late(replica, name, bytes, now_ms + lag_ms);
        }
        Ok(())
    }

    pub(super) fn create_late(&mut self, store: StoreId, name: &str, bytes: Bytes, due_ms: u64) {
        self.late.push(DelayedObjectPut { due_ms, store, name: name.to_owned(), bytes });
    }

    pub(super) fn apply_late_puts(&mut self, now_ms: u64) {
        let due: Vec<DelayedObjectPut> =
            self.late.extract_if(.., |put| put.due_ms <= now_ms).collect();
        for DelayedObjectPut { store, name, bytes, .. } in due {
            // If the object already exists, the late put has no effect.
            let _taken = self.create(store, &name, bytes, now_ms);
        }
    }
}

impl SimulatedBucket {
    /// Lets `hosts` find a new store: at once, or with `has_own_url` from their next start on, which
    /// is to follow before any call.
    pub(crate) fn divert(&self, hosts: &[u32], content: InitialStoreContent, has_own_url: bool) {
        let (usual, new) = (self.objects(), Arc::new(MemoryObjectStore::default()));
        for name in usual.names().iter().filter(|_name| content != InitialStoreContent::Empty) {
            let bytes = usual.get(name, usize::MAX).now_or_never().and_then(Result::ok);
            new.overwrite(name, bytes.expect("objects in memory are read at once"));
        }
        let stores = &mut self.state.lock().stores;
        let store = StoreId(stores.all.len());
        stores.all.push(new);
        let url = if has_own_url { store.0 } else { stores.usual.1 };
        stores.others.extend(hosts.iter().map(|host| (*host, (store, url))));
        if let InitialStoreContent::Replica { lag_ms } = content {
            stores.replica = Some((store, lag_ms));
        }
    }

    /// Gives all hosts the store and the URL of `host`; the usual ones without a host.
    pub(crate) fn undo_diversion(&self, host: Option<u32>) {
        let stores = &mut self.state.lock().stores;
        if let Some(theirs) = host.and_then(|host| stores.others.get(&host)) {
            stores.usual = *theirs;
        }
        (stores.others, stores.replica) = (BTreeMap::new(), None);
    }

    /// Deletes the objects of the usual store that are `is_deleted`, as a lifecycle rule would.
    pub(crate) fn delete_where(&self, is_deleted: impl Fn(&str) -> bool) {
        let objects = self.objects();
        for name in objects.names().iter().filter(|name| is_deleted(name)) {
            objects.delete(name).now_or_never();
        }
    }
}
