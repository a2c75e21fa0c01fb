//! Writes and reads snapshots of the store, with their metadata.
//!
//! A snapshot pins the store's position, then walks the store in slices; entries are applied
//! between them. The file is written outside openraft, which would end for good on the first full
//! disk; openraft is told when the file is in place.
//!
//! A snapshot replaces the previous one, and lets the log be purged. So its file gets its name only
//! if its rows match the hash, and no other voter contradicts that hash.

use std::{collections::BTreeSet, io};

use mainstay_kv::{Scrub, Store};
use mainstay_peer::snapshot_header::SnapshotHeader;
use mainstay_replica::{
    damage::Damage,
    memory_scrub::MemoryScrub,
    scan_throttle::ScanThrottle,
    shared_store::SharedStore,
    values::{
        mover::ValueMover,
        snapshots::{SNAPSHOT_CHUNK_BYTES, restore_store, snapshot_format, write_chunk},
    },
    versions::Versions,
};
use mainstay_storage::{SnapshotInfo, SnapshotReader, Storage};
use mainstay_world::{Buggify, CrashPoint, NodeEvent, planted};
use openraft::RaftSnapshotBuilder;
use tracing::debug;

use crate::raft::{
    messages::Convert,
    type_config::{SnapshotMeta, TypeConfig},
};

/// A snapshot with its metadata, as openraft takes it.
pub(crate) type RaftSnapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// The content of a snapshot.
pub(crate) enum SnapshotData {
    /// A file of this node.
    Stored(SnapshotReader),
    /// A file of this node whose content is not needed, or that cannot be opened now.
    Unopened,
    /// Received from the leader, restored and checked; its file is in place already.
    Received {
        /// The store.
        store: Box<Store>,
        /// Nodes that were members once and are not any more.
        removed: BTreeSet<u64>,
    },
}

/// openraft's part of a snapshot's metadata.
pub(crate) fn snapshot_meta(header: SnapshotHeader) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Convert::from_message(header.last),
        last_membership: Convert::from_message(header.members),
    }
}

/// A snapshot that is being written: the store's position is pinned, its content is yet to be
/// walked.
pub(crate) struct PendingSnapshot {
    store: SharedStore,
    storage: Storage,
    buggify: Buggify,
    walk: Option<mainstay_kv::SnapshotIterator>,
    header: SnapshotHeader,
}

impl PendingSnapshot {
    /// Pins the current state of the store, so that it can be written while later entries are
    /// applied.
    pub(super) fn begin(
        store: SharedStore,
        storage: Storage,
        buggify: Buggify,
        header: SnapshotHeader,
    ) -> io::Result<Self> {
        let walk = Some(store.begin_snapshot()?);
        Ok(Self { store, storage, buggify, walk, header })
    }

    /// The last log index that the snapshot covers.
    pub(crate) fn index(&self) -> u64 {
        self.header.last_position().map_or(0, |last| last.index)
    }

    /// Writes the pinned state to a temporary file, chunk by chunk with pauses for other work,
    /// verifies that state, and replaces the previous snapshot with the file.
    ///
    /// # Errors
    /// Fails if the disk fails, the store is replaced meanwhile, or the state does not pass
    /// verification. An unfinished file may be left behind, which the next start removes.
    pub(crate) async fn save(mut self) -> io::Result<()> {
        let last = self.header.last_position();
        let target = self.storage.snapshot_target();
        let format = self.store.read(|store| snapshot_format(store, target.value_options));
        let mut writer = target.begin(last, self.header.to_bytes()?, format).await?;
        let mut bytes = 0;
        let mut bytes_at_last_pause = 0;
        let mut throttle = ScanThrottle::default();
        loop {
            let chunk = throttle.work(|| {
                let walk = self.walk.as_mut()?;
                self.store.lock().snapshot_next(walk, SNAPSHOT_CHUNK_BYTES)
            });
            let Some(chunk) = chunk else { break };
            bytes += chunk.len();
            // Cold values are those that are kept in value files instead of memory.
            let cold = self.walk.as_ref().map_or(&[][..], |walk| walk.cold_values());
            write_chunk(&mut writer, self.storage.value_files(), chunk, cold).await?;
            self.buggify.pause(CrashPoint::SnapshotChunkEncoded).await;
            // A chunk that only refers to cold values is small and cheap, so pauses are spaced by
            // bytes, and not by chunks.
            if bytes - bytes_at_last_pause >= SNAPSHOT_CHUNK_BYTES / 2 {
                bytes_at_last_pause = bytes;
                throttle.pause().await;
            }
        }
        if !self.walk.as_ref().is_some_and(mainstay_kv::SnapshotIterator::is_finished) {
            return Err(io::Error::other("the store was replaced while its snapshot was taken"));
        }
        let index = self.index();
        self.verify(index).await?;
        writer.finish().await?;
        debug!(bytes, "a snapshot was taken");
        self.buggify.note(|| NodeEvent::SnapshotSaved { index });
        Ok(())
    }

    /// Checks that the state in the new snapshot, up to the entry `index`, is intact. This keeps
    /// corrupted memory from replacing a good snapshot. The store's content must match its hash.
    /// Another voter must also confirm that hash, unless no voter that could confirm it responds.
    async fn verify(&self, index: u64) -> io::Result<()> {
        // The walk that wrote the snapshot has checked the versions of the keys on its way.
        if !self.walk.as_ref().is_some_and(mainstay_kv::SnapshotIterator::are_versions_intact) {
            let location = "the versions of keys".to_owned();
            self.store.damage().report(Damage::Memory { location });
        }
        // A scrub checks the rest of the store. Its result can be ignored, because the scrub
        // reports damage itself. Any reported damage makes `confirm` fail.
        let _is_intact =
            MemoryScrub::new(self.store.clone(), Scrub::begin_without_versions).run().await;
        planted!(self.buggify, SnapshotFromDamagedLeader, return Ok(()));
        self.store.confirm(index).await.map_err(io::Error::other)
    }
}

impl Drop for PendingSnapshot {
    /// Releases the pinned state of the store, whether or not the snapshot was finished.
    fn drop(&mut self) {
        if let Some(walk) = self.walk.take() {
            let released = self.store.lock_mut().snapshot_end(walk);
            // Freed outside the lock, because it may be large.
            drop(released);
        }
    }
}

/// Tells openraft of a snapshot file. It holds the file's description, because a newer file may
/// arrive from a leader before openraft asks.
pub(crate) struct SnapshotBuilder(pub(super) Option<SnapshotInfo>);

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    /// Describes the file without writing one: log retention has written it before it triggers this
    /// call. openraft uses only the description.
    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let info = self.0.as_ref().ok_or_else(|| io::Error::other("there is no snapshot yet"))?;
        unopened_snapshot(info)
    }
}

/// The newest snapshot of `storage` in openraft's form. A file that cannot be opened is returned as
/// [`SnapshotData::Unopened`], because an error would stop openraft for good.
pub(super) async fn newest_snapshot(storage: &Storage) -> io::Result<Option<RaftSnapshot>> {
    let Some(info) = storage.snapshot() else { return Ok(None) };
    match storage.snapshot_reader().await {
        Ok(reader) => reader.map(stored_snapshot).transpose(),
        Err(_unreadable) => unopened_snapshot(&info).map(Some),
    }
}

/// The description of a snapshot file in openraft's form.
fn unopened_snapshot(info: &SnapshotInfo) -> io::Result<RaftSnapshot> {
    let meta = snapshot_meta(SnapshotHeader::from_bytes(&info.meta)?);
    Ok(openraft::Snapshot { meta, snapshot: SnapshotData::Unopened })
}

/// A snapshot file in openraft's form.
pub(super) fn stored_snapshot(reader: SnapshotReader) -> io::Result<RaftSnapshot> {
    let header = SnapshotHeader::from_bytes(&reader.info().meta)?;
    Ok(openraft::Snapshot { meta: snapshot_meta(header), snapshot: SnapshotData::Stored(reader) })
}

/// Loads a snapshot file of this node. Returns the store and the ids of the removed members.
/// `preloaded` is a store that was loaded from the same file earlier. It is reused if possible.
pub(super) async fn restore_with_removed(
    reader: SnapshotReader,
    storage: &Storage,
    versions: Versions,
    preloaded: Option<Box<Store>>,
) -> io::Result<(Store, BTreeSet<u64>)> {
    let header = SnapshotHeader::from_bytes(&reader.info().meta)?;
    let mover = ValueMover::new(storage.value_files().clone(), storage.value_options());
    // Cold values are kept in value files instead of memory. A preloaded store cannot read them,
    // because the storage that loaded it has been closed. Such a store is loaded again.
    let store = match preloaded.filter(|store| store.cold_value_bytes() == 0) {
        Some(store) => *store,
        None => restore_store(reader, versions, Some(mover)).await?,
    };
    Ok((store, header.removed))
}
