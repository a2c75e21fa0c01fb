//! Keeps the values in a running node's memory within the cache, and its value files dense.
//!
//! One task moves the oldest values out. If it falls behind, as during a replay or on a slow disk,
//! the applier moves as many bytes as it adds, which bounds memory. After a failed write nobody
//! waits: the entries that free a full disk must be applied.
//!
//! A second task rewrites the values of the files that `RewritePlan` names. Such a file is removed
//! when the next snapshot no longer refers to it.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use mainstay_kv::{CompressedValue, Store, ValuePlacement};
use mainstay_storage::{FreeSpaceState, Storage, ValueFile, ValueFiles, ValueOptions};
use mainstay_world::{self as world, Instant, with_causes};
use tokio::sync::{Mutex, Notify};
use tracing::{debug, warn};

use crate::{
    damage::{Damage, FileDamage},
    shared_store::SharedStore,
    values::{
        mover::{MovableValues, ValueMover, cache_target},
        recent::RecentCompressed,
        rewrite_plan::{FileUse, RewriteGoal, RewritePlan},
        snapshots::own_snapshot_bytes,
    },
};

/// By a quarter of the cache, and at least this many bytes, it may be exceeded before applying
/// waits.
const BACKLOG_BYTES_MIN: u64 = 1024 * 1024;

/// The most that one batch of entries waits for. The entry that raises the format may make a whole
/// store movable at once.
const OWED_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The pause after a failed write, and between two rewrites.
const PAUSE: Duration = Duration::from_secs(1);

/// The value cache of a node; cheap to clone.
#[derive(Clone)]
pub struct ValueCache(Arc<CacheState>);

struct CacheState {
    store: SharedStore,
    storage: Storage,
    options: ValueOptions,
    /// With the time of its last write, if that failed.
    mover: Mutex<(ValueMover, Option<Instant>)>,
    recent: RecentCompressed,
    is_exceeded: Notify,
    has_garbage: Notify,
}

/// The bytes of a store's values before entries are applied.
#[derive(Debug, Clone, Copy)]
pub struct ValueBytes {
    cached: u64,
    cold: u64,
}

impl ValueBytes {
    /// That of `store`.
    pub fn of(store: &Store) -> Self {
        Self { cached: store.cached_value_bytes(), cold: store.cold_value_bytes() }
    }
}

impl MovableValues for SharedStore {
    fn with_placement<T>(&mut self, work: impl FnOnce(ValuePlacement<'_>) -> T) -> T {
        work(self.lock_mut().placement())
    }
}

impl ValueCache {
    /// Also lets every value that cannot be read from now on be reported as damage.
    pub fn new(store: SharedStore, storage: Storage) -> Self {
        let damage = store.damage().clone();
        storage.value_files().on_unreadable(move |file, offset| {
            damage.report(Damage::Value(FileDamage { file: file.to_owned(), offset }));
        });
        let options = storage.value_options();
        let mover = ValueMover::new(storage.value_files().clone(), options);
        let (recent, mover) = (mover.recent.clone(), Mutex::new((mover, None)));
        let (is_exceeded, has_garbage) = Default::default();
        Self(Arc::new(CacheState {
            store,
            storage,
            options,
            mover,
            recent,
            is_exceeded,
            has_garbage,
        }))
    }

    /// Starts the two tasks.
    pub fn start(&self) {
        world::spawn_critical("value-cache", self.clone().keep_within_cache());
        world::spawn_critical("value-rewrite", self.clone().keep_dense());
    }

    /// Wakes the tasks after `store` has changed; returns the bytes to [make room](Self::make_room)
    /// for.
    pub fn note(&self, before: ValueBytes, store: &mut Store) -> u64 {
        let ValueOptions { cache_bytes, len_min, .. } = self.0.options;
        if let Some(len_min) = len_min {
            store.placement().set_len_min(len_min);
        }
        let now = ValueBytes::of(store);
        if now.cold < before.cold {
            self.0.has_garbage.notify_one();
        }
        if now.cached > cache_target(cache_bytes, now.cold) {
            self.0.is_exceeded.notify_one();
        }
        let is_behind = self.is_behind(store);
        if is_behind { now.cached.saturating_sub(before.cached).min(OWED_BYTES_MAX) } else { 0 }
    }

    /// Keeps the compressed form of a value that is about to be applied, if values are being moved.
    pub fn keep_compressed(&self, value: CompressedValue) {
        let cold_bytes = self.0.store.read(Store::cold_value_bytes);
        if cold_bytes > 0 && self.0.options.compresses(value.plain.len()) {
            // A whole batch is decoded before the first of its entries makes room.
            self.0.recent.add(value, self.cached_bytes_max(cold_bytes).saturating_mul(2));
        }
    }

    /// Moves out `owed` bytes, or fewer if that ends the backlog, or the disk is nearly full or fails.
    pub async fn make_room(&self, mut owed: u64) {
        while owed > 0 && self.0.store.read(|store| self.is_behind(store)) {
            match self.move_batch().await {
                Some(bytes @ 1..) => owed = owed.saturating_sub(bytes),
                Some(0) | None => return,
            }
        }
    }

    fn is_behind(&self, store: &Store) -> bool {
        store.cached_value_bytes() > self.cached_bytes_max(store.cold_value_bytes())
    }

    /// The values in memory, beside `cold_bytes`, beyond which applying waits.
    fn cached_bytes_max(&self, cold_bytes: u64) -> u64 {
        let cache_bytes = self.0.options.cache_bytes;
        cache_target(cache_bytes, cold_bytes).saturating_add(BACKLOG_BYTES_MIN.max(cache_bytes / 4))
    }

    fn is_nearly_full(&self) -> bool {
        *self.0.storage.space().borrow() != FreeSpaceState::Ok
    }

    /// The bytes that were moved; `None` if the disk is nearly full or has just failed.
    async fn move_batch(&self) -> Option<u64> {
        let (mover, failed_at) = &mut *self.0.mover.lock().await;
        // The reserve of the disk is for the snapshot that frees space.
        if self.is_nearly_full() || failed_at.is_some_and(|failed_at| failed_at.elapsed() < PAUSE) {
            return None;
        }
        let moved = mover.move_batch(&mut self.0.store.clone()).await;
        if let (Err(error), None) = (&moved, &failed_at) {
            warn!(error = %with_causes(error), "values cannot be moved out, and stay in memory");
        }
        *failed_at = moved.is_err().then(Instant::now);
        moved.ok()
    }

    async fn keep_within_cache(self) {
        loop {
            match self.move_batch().await {
                Some(0) => self.0.is_exceeded.notified().await,
                Some(_) => tokio::task::yield_now().await,
                None => world::sleep(PAUSE).await,
            }
        }
    }

    async fn keep_dense(self) {
        let CacheState { store, storage, options, has_garbage, .. } = &*self.0;
        // Values that have survived once are likely to stay, so they get files of their own.
        let mut mover = ValueMover::new(storage.value_files().clone(), *options);
        // Readers may keep such files live; until the next snapshot they are not tried again.
        let (mut rewritten, mut snapshot) = (BTreeSet::new(), None);
        let mut space = storage.space();
        loop {
            let newest = storage.snapshot().map(|info| info.file_name);
            if std::mem::replace(&mut snapshot, newest) != snapshot {
                rewritten.clear();
            }
            match self.plan_rewrite(&rewritten).await {
                None => tokio::select! {
                    biased;
                    () = has_garbage.notified() => {}
                    // Less garbage is worth a rewrite on a nearly full disk.
                    Ok(()) = space.changed() => {}
                },
                Some(plan) if plan.files.is_empty() => {}
                Some(RewritePlan { files, pause_factor }) => {
                    let wanted = |file: &ValueFile| files.contains(&file.id());
                    match mover.rewrite(&mut store.clone(), wanted, pause_factor).await {
                        Ok(()) => debug!(files = files.len(), "value files were rewritten"),
                        Err(error) => {
                            warn!(error = %with_causes(&error), "value files cannot be rewritten");
                        }
                    }
                    rewritten.extend(files);
                }
            }
            world::sleep(PAUSE).await;
        }
    }

    /// What to rewrite next, as much as the disk has room for; `None` if it is not worth it.
    async fn plan_rewrite(&self, rewritten: &BTreeSet<u64>) -> Option<RewritePlan> {
        let files = self.0.storage.value_files();
        let file_bytes = files.full_bytes(self.0.options.file_bytes);
        let mut in_use = FileUse::of_all(files);
        in_use.retain(|file| !rewritten.contains(&file.id));
        let goal = RewriteGoal::of(&in_use, file_bytes, self.is_nearly_full())?;
        Some(RewritePlan::new(in_use, goal, room_for_rewrite(&self.0.store, files).await))
    }
}

/// The bytes that a rewrite may copy. The old files are freed only by a snapshot, which must still
/// fit.
async fn room_for_rewrite(store: &SharedStore, files: &ValueFiles) -> u64 {
    let free = files.free_bytes().await.unwrap_or(0);
    free.saturating_sub(store.read(own_snapshot_bytes)) / 2
}

/// Copies the live values out of the files with garbage, as far as there is room; returns whether
/// there were any. A snapshot then frees those files.
pub async fn rewrite_garbage(store: &SharedStore, storage: &Storage) -> io::Result<bool> {
    let files = storage.value_files();
    let room = room_for_rewrite(store, files).await;
    let plan = RewritePlan::new(FileUse::of_all(files), RewriteGoal::FreeAll, room);
    if !plan.files.is_empty() {
        let mut mover = ValueMover::new(files.clone(), storage.value_options());
        mover.rewrite(&mut store.clone(), |file| plan.files.contains(&file.id()), 0).await?;
    }
    Ok(!plan.files.is_empty())
}
