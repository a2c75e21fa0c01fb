//! Writes the data directory of one founder of a cluster that starts with a given store.
//!
//! Every founder writes the same snapshot, so the cluster needs neither a first entry nor a transfer.
//! Unlike in [`super::new_cluster`], the ids are given and no number jumps. That the founders agree
//! is the caller's concern.
//!
//! The record of the directory is a step of its own: until it exists, no node starts there.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use mainstay_kv::Store;
use mainstay_peer::member_record::MemberRecord;
use mainstay_replica::values::mover::ValueMover;
use mainstay_storage::{
    Identity, LogPosition, NodeRecord, NodeRecordError, StorageOptions, ValueOptions,
    remove_unrecorded_files,
};
use mainstay_world::{BoxFuture, Buggify, Disk};
use serde::Serialize;

use crate::offline::initial_state::{InitialState, NewClusterError};

/// The epoch of a cluster that was never recovered.
const FIRST_EPOCH: u64 = 1;

/// No log is written meanwhile, whose syncs a long one would delay.
const SNAPSHOT_SYNC_BYTES: u64 = 128 * 1024 * 1024;

/// What all founders have in common, apart from the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Founding {
    /// The id of the cluster; not 0.
    pub cluster_id: u64,
    /// The log index that the store stands for; the log begins after it.
    pub index: u64,
    /// The term of that index; the first leader has a higher one.
    pub term: u64,
    /// Voters and learners.
    pub members: BTreeMap<u64, MemberRecord>,
    /// The members that vote.
    pub voters: BTreeSet<u64>,
    /// Ids that are never admitted.
    pub removed: BTreeSet<u64>,
}

/// Whose files a directory has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryOwner {
    /// It has no file of a node.
    Nobody,
    /// It has a log, vote or snapshot, but no record.
    Unrecorded,
    /// It has the record of a node.
    Node {
        /// The cluster of that node; 0 for none.
        cluster_id: u64,
    },
}

impl DirectoryOwner {
    /// Reads the record of the directory on `disk`.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub async fn of(disk: &Arc<dyn Disk>) -> io::Result<Self> {
        match NodeRecord::load(disk).await {
            Ok(Some(record)) => Ok(Self::Node { cluster_id: record.cluster_id }),
            Ok(None) => Ok(Self::Nobody),
            Err(NodeRecordError::Missing { .. }) => Ok(Self::Unrecorded),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

impl Founding {
    /// Writes the snapshot, log and vote of the founding member `node_id`, replacing those of an
    /// earlier attempt. Starts tasks in the caller's scope, which have ended on return.
    ///
    /// `build` makes the store, and may move its values into files of the directory. That store is
    /// returned.
    ///
    /// # Errors
    /// [`NewClusterError`], also if the directory has the record of a node already.
    pub fn write<'a>(
        &'a self,
        disk: &'a Arc<dyn Disk>,
        node_id: u64,
        build: impl FnOnce(ValueMover) -> BoxFuture<'a, io::Result<Store>> + Send + 'a,
    ) -> BoxFuture<'a, Result<Store, NewClusterError>> {
        Box::pin(async move {
            // An earlier attempt may have left files, but no node record, which is written last.
            let removed = remove_unrecorded_files(disk).await;
            removed.map_err(|source| NewClusterError::Write { what: "directory", source })?;
            let state = InitialState {
                identity: Identity { cluster_id: self.cluster_id, node_id, epoch: FIRST_EPOCH },
                last: LogPosition { term: self.term, index: self.index },
                term: self.term,
                members: self.members.clone(),
                voters: self.voters.clone(),
                removed: self.removed.clone(),
            };
            let options = StorageOptions {
                snapshot_sync_bytes: SNAPSHOT_SYNC_BYTES,
                // Values are not compressed: that takes longer than writing them, and clients are
                // waiting for the cluster.
                values: ValueOptions { compress_len_min: None, ..Default::default() },
                ..Default::default()
            };
            let storage = state.open(disk, options, Buggify::none()).await?;
            let target = storage.snapshot_target();
            let written = async {
                let built = build(ValueMover::new(target.value_files, target.value_options)).await;
                let mut store =
                    built.map_err(|source| NewClusterError::Write { what: "values", source })?;
                state.write_to(&storage, &mut store, &|_bytes| ()).await?;
                Ok(store)
            };
            let written = written.await;
            storage.close().await;
            written
        })
    }

    /// Writes the record that assigns the directory on `disk` to the member `node_id`. Call it
    /// after [`Self::write`]: from then on a node can start there.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn record(
        disk: &Arc<dyn Disk>,
        cluster_id: u64,
        node_id: u64,
        name: &str,
    ) -> io::Result<()> {
        let name = name.to_owned();
        NodeRecord { node_id, cluster_id, epoch: FIRST_EPOCH, name, removed: false }
            .save(disk)
            .await
    }
}
