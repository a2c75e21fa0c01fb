//! A node's own snapshot refers to its value files; whatever leaves the node contains the values.
//!
//! [`PortableSnapshot`] is the one way out. The way in is a [`StoreRestorer`] whose values a
//! [`ValueMover`] moves out while the chunks arrive, and then [`write_store`].

use std::io;

use bytes::Bytes;
use mainstay_kv::{
    ColdValue, MissingValues, SnapshotIterator, Store, StoreRestorer, StoredChunk, ValueReference,
};
use mainstay_storage::{
    LogPosition, SnapshotFormat, SnapshotInfo, SnapshotReadError, SnapshotReader, SnapshotTarget,
    SnapshotWriter, ValueFiles, ValueOptions,
};
use mainstay_world::with_causes;
use tracing::warn;

use crate::{
    shared_store::SharedStore,
    values::{
        cold_value, file_of,
        load::{ValueError, load_values},
        mover::ValueMover,
    },
    versions::Versions,
};

/// Bytes of one chunk of a snapshot: a quarter of a millisecond's work if the keys are small.
pub const SNAPSHOT_CHUNK_BYTES: usize = 64 * 1024;

/// Reads a node's snapshot with its cold values put back, one chunk at a time. The snapshot and its
/// value files are kept until this is dropped.
#[derive(Debug)]
pub struct PortableSnapshot(SnapshotReader);

impl From<SnapshotReader> for PortableSnapshot {
    fn from(reader: SnapshotReader) -> Self {
        Self(reader)
    }
}

impl PortableSnapshot {
    /// The metadata of the node's own file.
    #[must_use]
    pub fn info(&self) -> &SnapshotInfo {
        self.0.info()
    }

    /// The next chunk; `None` after the last one.
    ///
    /// # Errors
    /// [`SnapshotReadError`], also for a value file; the chunks so far must then be discarded.
    pub async fn next(&mut self) -> Result<Option<Bytes>, SnapshotReadError> {
        let Some(chunk) = self.0.next().await? else { return Ok(None) };
        let reader = &self.0;
        let portable = to_portable(chunk, |reference| resolve(reader, reference)).await;
        portable.map(Some).map_err(|source| {
            let value = source.get_ref().and_then(|cause| cause.downcast_ref::<ValueError>());
            let (file, offset) = match value {
                Some(value) => (value.place.file.clone(), value.place.offset),
                None => (reader.info().file_name.clone(), 0),
            };
            SnapshotReadError::Read { file, offset, source }
        })
    }
}

/// Reads a portable snapshot from memory, for a node that cannot write one. The store's position is
/// pinned until this is dropped.
pub struct MemorySnapshot {
    store: SharedStore,
    /// `Some` until this value is dropped.
    walk: Option<SnapshotIterator>,
}

impl MemorySnapshot {
    /// Pins `store` as it is.
    ///
    /// # Errors
    /// Another snapshot is being taken.
    pub fn begin(store: SharedStore) -> io::Result<Self> {
        let walk = Some(store.begin_snapshot()?);
        Ok(Self { store, walk })
    }

    /// The next chunk; `None` after the last one.
    ///
    /// # Errors
    /// A cold value cannot be read, or the store was replaced; the chunks so far must be discarded.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let Some(walk) = &mut self.walk else { return Ok(None) };
        tokio::task::yield_now().await;
        let chunk = self.store.lock().snapshot_next(walk, SNAPSHOT_CHUNK_BYTES);
        match chunk {
            Some(chunk) => {
                let cold = walk.cold_values().to_vec();
                let find =
                    |wanted: &_| cold.iter().find(|cold| cold.reference() == wanted).cloned();
                to_portable(chunk, find).await.map(Some)
            }
            None if walk.is_finished() => Ok(None),
            None => Err(io::Error::other("the store was replaced while its snapshot was read")),
        }
    }
}

impl Drop for MemorySnapshot {
    fn drop(&mut self) {
        // Freed outside the lock, because it may be large.
        let _released = self.walk.take().map(|walk| self.store.lock_mut().snapshot_end(walk));
    }
}

fn resolve(reader: &SnapshotReader, reference: &ValueReference) -> Option<ColdValue> {
    cold_value(reader.value_file(reference.file)?, *reference)
}

async fn to_portable(
    chunk: Bytes,
    resolve: impl Fn(&ValueReference) -> Option<ColdValue>,
) -> io::Result<Bytes> {
    let Some(stored) = StoredChunk::decode(&chunk).map_err(io::Error::other)? else {
        return Ok(chunk);
    };
    let cold: Vec<ColdValue> = stored.references().filter_map(resolve).collect();
    let missing: MissingValues = cold.iter().collect();
    let loaded = load_values(&missing).await.map_err(io::Error::other)?;
    let portable = stored.into_portable(&loaded);
    portable.ok_or_else(|| io::Error::other("a chunk refers to a value that is in no value file"))
}

/// The format for a node's own snapshot of `store`: the oldest that does what `options` ask for.
#[must_use]
pub fn snapshot_format(store: &Store, options: ValueOptions) -> SnapshotFormat {
    if options.compress_len_min.is_some() || store.has_compressed_values() {
        SnapshotFormat::Compressed
    } else if store.cold_value_bytes() > 0 {
        SnapshotFormat::WithValueFiles
    } else {
        SnapshotFormat::SelfContained
    }
}

/// Adds a chunk that refers to the `cold` values to a snapshot in the directory of `files`.
pub async fn write_chunk(
    writer: &mut SnapshotWriter,
    files: &ValueFiles,
    chunk: Bytes,
    cold: &[ColdValue],
) -> io::Result<()> {
    let has_compressed = cold.iter().any(|cold| cold.reference().compressed_len.is_some());
    let needed =
        if has_compressed { SnapshotFormat::Compressed } else { SnapshotFormat::WithValueFiles };
    if writer.format() < needed {
        // The first values may have been moved out, or compressed, since the snapshot began.
        let find = |wanted: &_| cold.iter().find(|cold| cold.reference() == wanted).cloned();
        return writer.write(to_portable(chunk, find).await?).await;
    }
    for file in cold.iter().map(file_of) {
        assert!(files.contains(file), "a snapshot refers to files of its own directory");
        writer.refer_to(file);
    }
    writer.write(chunk).await
}

/// Writes a store that nothing else uses as the snapshot of `target`. Cold values in another
/// directory are copied first. `on_written` is notified of the store's bytes as they are written.
pub async fn write_store(
    target: &SnapshotTarget,
    store: &mut Store,
    (last, meta): (Option<LogPosition>, Bytes),
    on_written: &(dyn Fn(u64) + Sync),
) -> io::Result<()> {
    let files = &target.value_files;
    if store.cold_value_bytes() > 0 {
        let mut mover = ValueMover::new(files.clone(), target.value_options);
        mover.rewrite(store, |file| !files.contains(file), 0).await?;
        on_written(store.cold_value_bytes());
    }
    let mut writer = target.begin(last, meta, snapshot_format(store, target.value_options)).await?;
    let mut walk = store.snapshot_begin();
    let mut next = store.snapshot_next(&mut walk, SNAPSHOT_CHUNK_BYTES);
    while let Some(chunk) = next {
        let (len, cold) = (chunk.len() as u64, walk.cold_values().to_vec());
        // The next chunk is encoded while the disk's thread writes this one.
        let encode = async { store.snapshot_next(&mut walk, SNAPSHOT_CHUNK_BYTES) };
        let write = write_chunk(&mut writer, files, chunk, &cold);
        let (written, encoded) = tokio::join!(biased; write, encode);
        written?;
        on_written(len);
        next = encoded;
    }
    store.snapshot_end(walk);
    writer.finish().await.map(drop)
}

/// Reads a node's own snapshot into a store, and none of its cold values. The `mover` gets the
/// values that exceed its cache, as long as the disk takes them.
pub async fn read_store(
    mut reader: SnapshotReader,
    mut mover: Option<ValueMover>,
) -> io::Result<Store> {
    let mut restorer = StoreRestorer::new();
    while let Some(chunk) = reader.next().await.map_err(io::Error::other)? {
        let pushed = restorer.push_stored(&chunk, |reference| resolve(&reader, reference));
        pushed.map_err(io::Error::other)?;
        if let Some(moving) = &mut mover
            && let Err(error) = moving.trim(&mut restorer).await
        {
            warn!(error = %with_causes(&error), "values cannot be moved out, and stay in memory");
            mover = None;
        }
    }
    restorer.finish().map_err(io::Error::other)
}

/// As [`read_store`], for a store whose format `versions` support.
///
/// # Errors
/// As [`read_store`], or the format is not supported.
pub async fn restore_store(
    reader: SnapshotReader,
    versions: Versions,
    mover: Option<ValueMover>,
) -> io::Result<Store> {
    let store = read_store(reader, mover).await?;
    versions.check_store(&store).map_err(io::Error::other)?;
    Ok(store)
}

/// Restores a portable snapshot while it arrives, and makes it the snapshot of a directory.
///
/// A store that fits into the cache is written as it comes. Of a larger one the values go to value
/// files, and the snapshot is written from the finished store.
pub struct IncomingSnapshot {
    target: SnapshotTarget,
    head: (Option<LogPosition>, Bytes),
    restorer: StoreRestorer,
    mover: ValueMover,
    /// `None` once a value was moved out.
    file: Option<SnapshotWriter>,
}

impl IncomingSnapshot {
    /// Begins the snapshot that ends at `last`, with the header `meta`. The store's format is not
    /// known yet, so its file is not compressed unless it is written from the finished store.
    pub async fn begin(
        target: SnapshotTarget,
        last: Option<LogPosition>,
        meta: Bytes,
    ) -> io::Result<Self> {
        Ok(Self {
            file: Some(target.begin(last, meta.clone(), SnapshotFormat::SelfContained).await?),
            mover: ValueMover::new(target.value_files.clone(), target.value_options),
            target,
            head: (last, meta),
            restorer: StoreRestorer::new(),
        })
    }

    /// Takes the next chunk.
    pub async fn push(&mut self, chunk: Bytes) -> io::Result<()> {
        self.restorer.push(&chunk).map_err(io::Error::other)?;
        if self.mover.trim(&mut self.restorer).await? > 0 {
            self.file = None;
            // The store that this one will replace has a cache, too.
            self.mover.set_cache_bytes(self.target.value_options.cache_bytes / 4);
        }
        if let Some(file) = &mut self.file {
            file.write(chunk).await?;
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    /// The store, once it is verified and its snapshot is durable.
    pub async fn finish(self) -> io::Result<Store> {
        let mut store = self.restorer.finish().map_err(io::Error::other)?;
        match self.file {
            Some(file) => drop(file.finish().await?),
            None => write_store(&self.target, &mut store, self.head, &|_bytes| ()).await?,
        }
        Ok(store)
    }
}

/// About the bytes that a snapshot of `store` takes in its own directory, without value files.
pub fn own_snapshot_bytes(store: &Store) -> u64 {
    store.space().bytes.saturating_sub(store.cold_value_bytes())
}
