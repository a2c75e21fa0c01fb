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
use mainstay_storage::{
    Identity, LogPosition, NodeRecord, NodeRecordError, Storage, StorageOptions, Vote,
    remove_unrecorded_files,
};
use mainstay_world::{BoxFuture, Buggify, Disk};
use openraft::Membership;
use serde::Serialize;

use crate::{
    apply::SnapshotHeader,
    offline::new_cluster::{NewClusterError, write_snapshot},
    raft::type_config::{StoredMembership, log_id},
    status::MemberRecord,
};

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
    /// Writes snapshot, log and vote of the founder `node_id`, in the place of those of an earlier
    /// attempt. Starts tasks in the caller's scope, which have ended on return.
    ///
    /// # Errors
    /// [`NewClusterError`], also if the directory has a record.
    pub fn write<'a>(
        &'a self,
        disk: &'a Arc<dyn Disk>,
        node_id: u64,
        store: &'a mut Store,
    ) -> BoxFuture<'a, Result<(), NewClusterError>> {
        Box::pin(async move {
            let failed = |what| move |source| NewClusterError::Write { what, source };
            let members = Membership::new(vec![self.voters.clone()], self.members.clone());
            let members = members.map_err(io::Error::other).map_err(failed("membership"))?;
            let last = LogPosition { term: self.term, index: self.index };
            let members = StoredMembership::new(Some(log_id(last)), members);
            let header = SnapshotHeader::new(Some(log_id(last)), &members, self.removed.clone());
            remove_unrecorded_files(disk).await.map_err(failed("directory"))?;

            let identity = Identity { cluster_id: self.cluster_id, node_id, epoch: FIRST_EPOCH };
            let options =
                StorageOptions { snapshot_sync_bytes: SNAPSHOT_SYNC_BYTES, ..Default::default() };
            let (log, side) = (Arc::clone(disk), Arc::clone(disk));
            let (storage, _new) =
                Storage::open(log, side, identity, options, Buggify::none()).await?;
            let written = async {
                let written = write_snapshot(&storage, store, last, &header, &|_bytes| ()).await;
                written.map_err(failed("snapshot"))?;
                storage.purge_for_snapshot(last).await?;
                storage.save_vote(Vote { term: self.term, node_id, committed: false }).await?;
                storage.save_committed(last);
                Ok(())
            };
            let written = written.await;
            storage.close().await;
            written
        })
    }

    /// Makes the directory on `disk` that of the founder `node_id`, after [`Self::write`].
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
