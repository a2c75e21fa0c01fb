//! Writes the files with which a node of a new cluster begins, wherever its store comes from.
//!
//! They are those that a stopped node leaves: a snapshot, a log that begins after it, and a vote. The
//! caller writes the record of the directory afterwards. Until then every start refuses it, so an
//! unfinished directory is never taken for a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use mainstay_kv::Store;
use mainstay_peer::{
    member_record::MemberRecord,
    membership::{Membership, StoredMembership},
    snapshot_header::SnapshotHeader,
};
use mainstay_replica::values::snapshots::write_store;
use mainstay_storage::{
    Identity, LogPosition, OpenError, Storage, StorageFailure, StorageOptions, Vote,
};
use mainstay_world::{Buggify, Disk};

/// A new cluster that could not be written. The directory holds no cluster; remove it and try again.
#[derive(Debug, thiserror::Error)]
pub enum NewClusterError {
    /// The new log cannot be made.
    #[error("the new log cannot be made")]
    Open(#[from] OpenError),
    /// The snapshot or the record of the directory cannot be written.
    #[error("the {what} cannot be written")]
    Write {
        /// What was being written.
        what: &'static str,
        /// The error of the disk.
        #[source]
        source: io::Error,
    },
    /// The storage failed while the cluster was being written.
    #[error("the new directory cannot be written")]
    Storage(#[from] StorageFailure),
}

/// What the directory holds beside the store.
pub(super) struct InitialState {
    pub(super) identity: Identity,
    /// The entry that the store stands for.
    pub(super) last: LogPosition,
    /// The term of the vote; the first leader has a higher one.
    pub(super) term: u64,
    pub(super) members: BTreeMap<u64, MemberRecord>,
    pub(super) voters: BTreeSet<u64>,
    pub(super) removed: BTreeSet<u64>,
}

impl InitialState {
    /// Opens the storage on `disk`, which has no files. The caller closes it.
    pub(super) async fn open(
        &self,
        disk: &Arc<dyn Disk>,
        options: StorageOptions,
        buggify: Buggify,
    ) -> Result<Storage, NewClusterError> {
        let opening =
            Storage::open(Arc::clone(disk), Arc::clone(disk), self.identity, options, buggify);
        let (storage, _recovered) = opening.await?;
        Ok(storage)
    }

    /// Writes `store` as the snapshot of an empty `storage`, lets the log begin after it, and saves
    /// the vote and the commit index. `on_written` reports progress: it gets the size of each
    /// written piece of `store`.
    pub(super) async fn write_to(
        self,
        storage: &Storage,
        store: &mut Store,
        on_written: &(dyn Fn(u64) + Sync),
    ) -> Result<(), NewClusterError> {
        let Self { identity, last, term, members, voters, removed } = self;
        let failed = |what| move |source| NewClusterError::Write { what, source };
        let membership = Membership::new(vec![voters], members).map_err(io::Error::other);
        let membership = membership.map_err(failed("membership"))?;
        let stored_membership = StoredMembership { entry: Some(last.into()), membership };
        let header = SnapshotHeader::new(Some(last.into()), stored_membership, removed);
        let header = header.to_bytes().map_err(failed("snapshot"))?;
        let target = storage.snapshot_target();
        let written = Box::pin(write_store(&target, store, (Some(last), header), on_written));
        written.await.map_err(failed("snapshot"))?;
        storage.purge_for_snapshot(last).await?;
        storage.save_vote(Vote { term, node_id: identity.node_id, committed: false }).await?;
        storage.save_committed(last);
        Ok(())
    }
}
