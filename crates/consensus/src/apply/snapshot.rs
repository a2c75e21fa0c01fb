//! Writes and reads snapshots of the store, with their metadata.
//!
//! A snapshot pins the store's position, then walks the store in slices; entries are applied
//! between them. The file is written outside openraft, which would end for good on the first full
//! disk; openraft is told when the file is in place.
//!
//! A snapshot replaces the previous one, and lets the log be purged. So its file gets its name only
//! if its rows match the hash, and that hash is confirmed by another voter.

use std::{collections::BTreeSet, io};

use bytes::Bytes;
use mainstay_kv::{Scrub, Store};
use mainstay_replica::{
    damage::Damage,
    memory_scrub::MemoryScrub,
    scan_throttle::ScanThrottle,
    shared_store::SharedStore,
    values::{
        mover::ValueMover,
        snapshots::{SNAPSHOT_CHUNK_BYTES, read_store, snapshot_format, write_chunk},
    },
    versions::Versions,
};
use mainstay_storage::{LogPosition, SnapshotReader, Storage};
use mainstay_world::{Buggify, CrashPoint, NodeEvent, planted};
use openraft::RaftSnapshotBuilder;
use serde::{Deserialize, Serialize};
use tracing::debug;

use crate::raft::{
    encoding,
    type_config::{LogId, SnapshotMeta, StoredMembership, TypeConfig},
};

/// The largest meta record of a snapshot in bytes.
const SNAPSHOT_META_BYTES_MAX: usize = 1024 * 1024;

/// The format of a snapshot's metadata.
const SNAPSHOT_HEADER_FORMAT: u16 = 1;

/// The content of a snapshot.
pub(crate) enum SnapshotData {
    /// A file of this node.
    Stored(SnapshotReader),
    /// A file of this node that cannot be opened now. openraft would stop for good on an error.
    Unreadable,
    /// Received from the leader, restored and checked; its file is in place already.
    Received {
        /// The store.
        store: Box<Store>,
        /// Nodes that were members once and are not any more.
        removed: BTreeSet<u64>,
    },
}

/// A snapshot's metadata: openraft's, and the removed nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    /// [`SNAPSHOT_HEADER_FORMAT`].
    format: u16,
    /// The last entry in it.
    last: Option<encoding::LogId>,
    /// The last entry up to there that changed the members.
    membership_entry: Option<encoding::LogId>,
    /// The members since that entry.
    membership: encoding::Membership,
    /// Nodes that were members once and are not any more.
    pub(crate) removed: BTreeSet<u64>,
}

impl SnapshotHeader {
    pub(crate) fn new(
        last: Option<LogId>,
        membership: &StoredMembership,
        removed: BTreeSet<u64>,
    ) -> Self {
        Self {
            format: SNAPSHOT_HEADER_FORMAT,
            last: last.map(Into::into),
            membership_entry: membership.log_id().map(Into::into),
            membership: encoding::Membership(membership.membership().clone()),
            removed,
        }
    }

    /// The position of the last entry in the snapshot.
    pub(crate) fn last_position(&self) -> Option<LogPosition> {
        self.last.map(|encoding::LogId { term, index }| LogPosition { term, index })
    }

    /// The members as of that entry.
    pub(crate) fn membership(&self) -> StoredMembership {
        StoredMembership::new(self.membership_entry.map(Into::into), self.membership.0.clone())
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        let header: Self =
            mainstay_codec::decode(bytes, SNAPSHOT_META_BYTES_MAX).map_err(io::Error::other)?;
        if header.format == SNAPSHOT_HEADER_FORMAT {
            Ok(header)
        } else {
            let format = header.format;
            Err(io::Error::other(format!(
                "the snapshot's members are written in format {format}, this version knows \
                 {SNAPSHOT_HEADER_FORMAT}; run a newer version of mainstay"
            )))
        }
    }

    pub(crate) fn to_bytes(&self) -> io::Result<Bytes> {
        mainstay_codec::encode(self).map(Bytes::from).map_err(io::Error::other)
    }

    pub(crate) fn into_meta(self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last.map(Into::into), last_membership: self.membership() }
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
    /// Pins the store as it is.
    pub(super) fn begin(
        store: SharedStore,
        storage: Storage,
        buggify: Buggify,
        header: SnapshotHeader,
    ) -> Self {
        let walk = Some(store.lock_mut().snapshot_begin());
        Self { store, storage, buggify, walk, header }
    }

    /// Writes the snapshot file; its last log index.
    ///
    /// # Errors
    /// The error of the disk, or the store is not trusted. Nothing is left behind but a file that the next start removes.
    pub(crate) async fn write(mut self) -> io::Result<u64> {
        let last = self.header.last_position();
        let target = self.storage.snapshot_target();
        let format = self.store.read(|store| snapshot_format(store, target.value_options));
        let mut writer = target.begin(last, self.header.to_bytes()?, format).await?;
        let (mut bytes, mut paused_at) = (0, 0);
        let mut throttle = ScanThrottle::default();
        loop {
            let chunk = throttle.work(|| match &mut self.walk {
                Some(walk) => self.store.lock().snapshot_next(walk, SNAPSHOT_CHUNK_BYTES),
                None => None,
            });
            let Some(chunk) = chunk else { break };
            bytes += chunk.len();
            let cold = self.walk.as_ref().map_or(&[][..], |walk| walk.cold_values());
            write_chunk(&mut writer, self.storage.value_files(), chunk, cold).await?;
            self.buggify.pause(CrashPoint::SnapshotChunkEncoded).await;
            // A chunk of references to cold values is a fraction of the work of a full one.
            if bytes - paused_at >= SNAPSHOT_CHUNK_BYTES / 2 {
                paused_at = bytes;
                throttle.pause().await;
            }
        }
        if !self.walk.as_ref().is_some_and(mainstay_kv::SnapshotIterator::is_finished) {
            return Err(io::Error::other("the store was replaced while its snapshot was taken"));
        }
        let index = last.map_or(0, |last| last.index);
        self.verify(index).await?;
        writer.finish().await?;
        debug!(bytes, "a snapshot was taken");
        self.buggify.note(|| NodeEvent::SnapshotSaved { index });
        Ok(index)
    }

    /// Checks that the finished walk, which ends with the entry `index`, is of a sound store.
    async fn verify(&self, index: u64) -> io::Result<()> {
        if !self.walk.as_ref().is_some_and(mainstay_kv::SnapshotIterator::are_versions_intact) {
            let location = "the versions of keys".to_owned();
            self.store.damage().report(Damage::Memory { location });
        }
        // Damage is reported, and then fails the confirmation.
        let _sound =
            MemoryScrub::new(self.store.clone(), Scrub::begin_without_versions).run().await;
        planted!(self.buggify, SnapshotFromDamagedLeader, return Ok(()));
        self.store.confirm(index).await.map_err(io::Error::other)
    }
}

impl Drop for PendingSnapshot {
    fn drop(&mut self) {
        if let Some(walk) = self.walk.take() {
            let released = self.store.lock_mut().snapshot_end(walk);
            // Freed outside the lock, because it may be large.
            drop(released);
        }
    }
}

/// Tells openraft of the newest snapshot file.
pub(crate) struct SnapshotBuilder {
    storage: Storage,
}

impl SnapshotBuilder {
    pub(super) const fn new(storage: Storage) -> Self {
        Self { storage }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(
        &mut self,
    ) -> Result<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let newest = newest_snapshot(&self.storage).await?;
        newest.ok_or_else(|| io::Error::other("there is no snapshot yet"))
    }
}

/// The newest snapshot of `storage` in openraft's form. The scrub finds out why it cannot be opened.
pub(super) async fn newest_snapshot(
    storage: &Storage,
) -> io::Result<Option<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>>> {
    let Some(info) = storage.snapshot() else { return Ok(None) };
    match storage.snapshot_reader().await {
        Ok(reader) => reader.map(stored_snapshot).transpose(),
        Err(_unreadable) => {
            let meta = SnapshotHeader::from_bytes(&info.meta)?.into_meta();
            Ok(Some(openraft::Snapshot { meta, snapshot: SnapshotData::Unreadable }))
        }
    }
}

/// A snapshot file in openraft's form.
pub(super) fn stored_snapshot(
    reader: SnapshotReader,
) -> io::Result<openraft::alias::SnapshotOf<TypeConfig, SnapshotData>> {
    let header = SnapshotHeader::from_bytes(&reader.info().meta)?;
    Ok(openraft::Snapshot { meta: header.into_meta(), snapshot: SnapshotData::Stored(reader) })
}

/// Reads a snapshot file of this node into a store, unless that is `preloaded`; with the nodes that
/// were removed.
pub(super) async fn restore_with_removed(
    reader: SnapshotReader,
    storage: &Storage,
    versions: Versions,
    preloaded: Option<Box<Store>>,
) -> io::Result<(Store, BTreeSet<u64>)> {
    let header = SnapshotHeader::from_bytes(&reader.info().meta)?;
    let mover = ValueMover::new(storage.value_files().clone(), storage.value_options());
    // The cold values of a preloaded store belong to a storage that was closed.
    match preloaded.filter(|store| store.cold_value_bytes() == 0) {
        Some(store) => Ok((*store, header.removed)),
        None => Ok((restore(reader, versions, Some(mover)).await?, header.removed)),
    }
}

/// Reads a whole snapshot file into a store; the `mover` gets the values that exceed its cache.
pub(crate) async fn restore(
    reader: SnapshotReader,
    versions: Versions,
    mover: Option<ValueMover>,
) -> io::Result<Store> {
    let store = read_store(reader, mover).await?;
    versions.check_store(&store).map_err(io::Error::other)?;
    Ok(store)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::{raft::type_config::log_id, status::MemberRecord};

    fn header() -> SnapshotHeader {
        let record = MemberRecord {
            name: "a".to_owned(),
            directory_id: 7,
            peer_address: "h:1".to_owned(),
            ..MemberRecord::default()
        };
        let at = |index| Some(log_id(LogPosition { term: 3, index }));
        let voters = vec![BTreeSet::from([7])];
        let members = openraft::Membership::new(voters, BTreeMap::from([(7, record)]))
            .expect("every voter has a record");
        SnapshotHeader::new(at(9), &StoredMembership::new(at(2), members), BTreeSet::from([5]))
    }

    #[test]
    fn snapshot_metadata_has_golden_bytes_and_round_trips() {
        let bytes = header().to_bytes().expect("encodes");
        // Format; the last entry's term and index; the entry of the members, a set of one voter,
        // and one record of id, name, directory, address and four empty texts; the removed nodes.
        let golden = [
            &[1][..],
            &[1, 3, 9],
            &[1, 3, 2, 1, 1, 7, 1, 7, 1, b'a', 7, 3, b'h', b':', b'1', 0, 0, 0, 0],
            &[1, 5],
        ]
        .concat();
        assert_eq!(&bytes[..], golden);
        assert_eq!(SnapshotHeader::from_bytes(&golden).expect("reads"), header());
    }

    #[test]
    fn metadata_that_is_truncated_or_of_a_later_format_is_refused_with_an_explanation() {
        let later = SnapshotHeader { format: SNAPSHOT_HEADER_FORMAT + 1, ..header() };
        let bytes = later.to_bytes().expect("encodes");
        let refusal = SnapshotHeader::from_bytes(&bytes).expect_err("unknown").to_string();
        assert!(refusal.contains("run a newer version of mainstay"), "{refusal}");
        for len in 0..bytes.len() {
            assert!(SnapshotHeader::from_bytes(&bytes[..len]).is_err(), "{len} bytes");
        }
    }
}
