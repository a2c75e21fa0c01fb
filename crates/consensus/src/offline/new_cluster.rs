//! Writes a new cluster with the content of one store into an empty data directory.
//!
//! The new cluster cannot be mistaken for the old one: it has a new cluster id and a higher epoch,
//! node and directory are new, and term, revision and sequence have jumped above every value that
//! the old cluster can have used. No token of the old cluster is valid in it. Its one member is the new
//! node; others join.
//!
//! It does not matter here where the store comes from.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use mainstay_kv::{ClusterOrigin, EPOCH_JUMP, HighWaterMarks, Store, auth::Secret};
use mainstay_peer::member_record::MemberRecord;
use mainstay_storage::{Identity, LogPosition, NodeRecord, StorageOptions};
use mainstay_world::{self as world, BoxFuture, Buggify, Disk, planted};

use crate::offline::initial_state::{InitialState, NewClusterError};

/// The number of random bytes that tokens are bound to.
const TOKEN_KEY_LEN: usize = 32;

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
    /// The cluster or pair of sites whose stored rules the new one inherits.
    pub home: u64,
    /// Where it continues the archive; its first numbers are filled in.
    pub origin: ClusterOrigin,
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

impl NewCluster {
    /// Writes a new cluster with one member and the store of `seed` to the empty directory on
    /// `disk`. The cluster gets new ids and the next epoch. Its term and revision are above all
    /// that the old cluster can have used. `on_written` reports progress: it gets the size of each
    /// written piece of the store.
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
            let ClusterSeed { mut store, last, term, reached, epoch, home, origin, member } = seed;
            // Revisions jump above all that the old cluster can have issued, so that none is used
            // twice. `planted!` lets the simulator skip this, to prove that it detects the bug.
            'jump: {
                planted!(buggify, RestoreWithoutJump, break 'jump);
                store.begin_epoch(reached);
                store.restart_wall_clock(world::wall_clock_ms());
            }
            store.record_origin(home, origin);
            let mut token_key = vec![0; TOKEN_KEY_LEN];
            world::secret_bytes(&mut token_key);
            store.end_all_tokens(Secret::new(token_key.into()));
            let identity = Identity {
                // The ids are never 0, which stands for none.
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
            let member = MemberRecord { directory_id: identity.node_id, ..member };
            let state = InitialState {
                identity,
                last,
                term: term.max(last.term).saturating_add(EPOCH_JUMP),
                members: BTreeMap::from([(identity.node_id, member)]),
                voters: BTreeSet::from([identity.node_id]),
                // Ids of the old cluster mean nothing in the new one.
                removed: BTreeSet::new(),
            };
            let storage = state.open(disk, options, buggify).await?;
            let written = state.write_to(&storage, &mut store, on_written).await;
            storage.close().await;
            written?;
            // The node record is written last, so that no node starts on an incomplete directory.
            let node_record = NodeRecord {
                node_id: identity.node_id,
                cluster_id: identity.cluster_id,
                epoch: identity.epoch,
                name: new.name.clone(),
                removed: false,
            };
            let saved = node_record.save(disk).await;
            saved.map_err(|source| NewClusterError::Write { what: "directory record", source })?;
            Ok(new)
        })
    }
}
