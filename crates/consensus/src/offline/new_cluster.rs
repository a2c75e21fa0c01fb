//! Writes a new cluster with the content of one store into an empty data directory.
//!
//! The result is a directory as a stopped node leaves it: a snapshot of the store, a log that begins
//! after it, a vote, and last the record that makes it a data directory. Without that record the
//! directory is refused by every start, so an unfinished one is never taken for a cluster.
//!
//! The new cluster cannot be mistaken for the old one: it has a new cluster id and a higher epoch,
//! node and directory are new, and term, revision and sequence have jumped above every value that
//! the old cluster can have used. Its one member is the new node; others join.
//!
//! It does not matter here where the store comes from.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use mainstay_kv::{EPOCH_JUMP, HighWaterMarks, Store};
use mainstay_storage::{
    Identity, LogPosition, NodeRecord, OpenError, Storage, StorageFailure, StorageOptions, Vote,
};
use mainstay_world::{self as world, BoxFuture, Buggify, Disk};
use openraft::Membership;

use crate::{
    apply::SnapshotHeader,
    raft::type_config::{StoredMembership, log_id},
    sabotage,
    status::MemberRecord,
    values::snapshots::write_store,
};

/// What a new cluster is made of.
#[derive(Debug)]
pub struct ClusterSeed {
    /// The store as the old cluster left it.
    pub store: Store,
    /// The last entry that the store has applied.
    pub last: LogPosition,
    /// The highest term that is known of the old cluster.
    pub term: u64,
    /// The highest sequence and revision that are known of the old cluster, if the store is older
    /// than that.
    pub reached: HighWaterMarks,
    /// The old cluster's epoch.
    pub epoch: u64,
    /// The new cluster's first member; its directory id is drawn anew.
    pub member: MemberRecord,
}

/// A new cluster, durable in its directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// Its id.
    pub cluster_id: u64,
    /// Its epoch.
    pub epoch: u64,
    /// Its one member.
    pub node_id: u64,
    /// That member's name.
    pub name: String,
    /// The store's revision; everything below reads as compacted.
    pub revision: u64,
    /// The hash of the store, as the new directory holds it.
    pub hash: u128,
}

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

impl NewCluster {
    /// Writes the directory on `disk`, which must be empty. `on_written` is notified of the store's
    /// bytes as they are written.
    ///
    /// Starts tasks in the caller's scope, which have ended on return.
    ///
    /// # Errors
    /// [`NewClusterError`].
    pub fn write<'a>(
        disk: &'a Arc<dyn Disk>,
        seed: ClusterSeed,
        options: StorageOptions,
        buggify: Buggify,
        on_written: &'a (dyn Fn(u64) + Sync),
    ) -> BoxFuture<'a, Result<Self, NewClusterError>> {
        Box::pin(async move {
            let ClusterSeed { mut store, last, term, reached, epoch, member } = seed;
            if sabotage::begins_epoch(&buggify) {
                store.begin_epoch(reached);
            }
            let identity = Identity {
                cluster_id: world::random_u64().max(1),
                node_id: world::random_u64().max(1),
                epoch: epoch + 1,
            };
            let new = Self {
                cluster_id: identity.cluster_id,
                epoch: identity.epoch,
                node_id: identity.node_id,
                name: member.name.clone(),
                revision: store.revision(),
                hash: store.hash(),
            };
            let (log, side) = (Arc::clone(disk), Arc::clone(disk));
            let (storage, _new) = Storage::open(log, side, identity, options, buggify).await?;
            let member = MemberRecord { directory_id: identity.node_id, ..member };
            let header = sole_member(last, identity.node_id, member);
            let written = write_snapshot(&storage, &mut store, last, &header, on_written).await;
            written.map_err(|source| NewClusterError::Write { what: "snapshot", source })?;
            storage.purge_for_snapshot(last).await?;
            let term = term.max(last.term).saturating_add(EPOCH_JUMP);
            let vote = Vote { term, node_id: identity.node_id, committed: false };
            storage.save_vote(vote).await?;
            storage.save_committed(last);
            storage.close().await;
            let directory = NodeRecord {
                node_id: identity.node_id,
                cluster_id: identity.cluster_id,
                epoch: identity.epoch,
                name: new.name.clone(),
                removed: false,
            };
            let saved = directory.save(disk).await;
            saved.map_err(|source| NewClusterError::Write { what: "directory record", source })?;
            Ok(new)
        })
    }
}

/// The snapshot's metadata: its position, and a membership of one.
fn sole_member(last: LogPosition, node_id: u64, member: MemberRecord) -> SnapshotHeader {
    let members = BTreeMap::from([(node_id, member)]);
    let voters = vec![members.keys().copied().collect()];
    let membership = Membership::new(voters, members).expect("the one voter is a member");
    let last = log_id(last);
    let membership = StoredMembership::new(Some(last), membership);
    // Ids of the old cluster mean nothing in the new one.
    SnapshotHeader::new(Some(last), &membership, BTreeSet::new())
}

pub(super) async fn write_snapshot(
    storage: &Storage,
    store: &mut Store,
    last: LogPosition,
    header: &SnapshotHeader,
    on_written: &(dyn Fn(u64) + Sync),
) -> io::Result<()> {
    Box::pin(write_store(
        &storage.snapshot_target(),
        store,
        (Some(last), header.to_bytes()?),
        on_written,
    ))
    .await
}
