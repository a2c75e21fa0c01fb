//! What the archiver's task, its handle and the tasks of the site share.

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{ArchiveFloor, Cluster, Log, Replica};
use mainstay_kv::{ArchiveAck, Site};
use mainstay_storage::Identity;
use mainstay_world::{Buggify, Instant, ObjectStore};
use tokio::sync::{Mutex, watch};
use tracing::{info, warn};

use crate::{
    Archive,
    archive::{
        hedging::StoreLatency,
        lineage::chain_of,
        object_names::BaseSnapshotName,
        segment::ChainTail,
        site_record::{SiteRecord, fingerprint},
    },
    archiver::{BOUNDED_INTERVAL_MAX, status::ArchiveStatus},
};

/// The alarm of a cluster whose log does not continue its chain.
pub(crate) const FORK_ALARM: &str = "this cluster has lost entries that it had committed: its disks were \
    put back to an earlier state, or a copy of it is running. It takes no more writes. Stop a copy; \
    let the standby take over (mainstay dr failover), or go on from the archive (mainstay restore), \
    or give up the archive's later writes (mainstay recover --force --accept-loss); see \
    docs/runbook/forked-cluster.md";

/// The dependencies and settings of an archiver.
pub struct ArchiverOptions {
    /// The replicated log.
    pub log: Log,
    /// This node's store.
    pub replica: Replica,
    /// The members and the leader.
    pub cluster: Cluster,
    /// Where the archive is.
    pub store: Arc<dyn ObjectStore>,
    /// The floor that `consensus` was started with. At a primary, it never passes the newest
    /// segment.
    pub floor: ArchiveFloor,
    /// The time between two segments for which no acknowledgement waits.
    pub interval: Duration,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// What the archiver's task publishes to the rest of the node.
#[derive(Debug, Clone, Default)]
pub(crate) struct PublishedArchiverState {
    /// Without `lag` and `alarm`.
    pub(crate) status: ArchiveStatus,
    pub(crate) tail: Option<ChainTail>,
    /// When the end of the chain was last read.
    pub(crate) polled_at: Option<Instant>,
    /// Whether the chain was read, or that has failed, so that a fork could be detected.
    pub(crate) has_polled: bool,
    /// Identifies a change of the store that the witness must learn before the chain goes on; it
    /// stays until the chain has.
    pub(crate) store_change: Option<u64>,
    /// A sequence and a time up to which the archive is known to have every write.
    pub(crate) complete: Option<(u64, Instant)>,
    /// Why the newest point cannot be restored.
    pub(crate) damage: Option<String>,
    /// Why the last inventory or base failed.
    pub(crate) maintenance_error: Option<String>,
    /// When the last inventory began, successful or not.
    pub(crate) inventory_attempted_at: Option<Instant>,
    pub(crate) has_stopped: bool,
}

impl PublishedArchiverState {
    /// The newest segment that the archiver knows, if it works on the chain `chain_id`.
    pub(crate) fn tail_of(&self, chain_id: u64) -> Option<&ChainTail> {
        self.tail.as_ref().filter(|_| self.status.chain == chain_id)
    }

    /// Raises or ends the alarm that the newest point cannot be restored.
    pub(crate) fn set_damage(&mut self, why: Option<String>) {
        match (&self.damage, &why) {
            (None, Some(why)) => {
                warn!(%why, "the archive has lost objects; its newest point needs a new base");
                self.status.gaps += 1;
            }
            (Some(_before), None) => info!("the newest point of the archive can be restored again"),
            _ => {}
        }
        self.status.oldest.take_if(|_oldest| why.is_some());
        self.damage = why.map(|why| {
            format!(
                "the newest state cannot be restored until the leader has written a new base: \
                 {why}; look for a lifecycle rule, a missing mount or whatever else deletes there"
            )
        });
    }
}

/// The inputs of the archiver's task from the rest of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ArchiverInputs {
    /// The cluster may write a first chain: no other one holds the name of its site.
    pub(crate) is_admitted: bool,
    /// The witness was queried once, successfully or not.
    pub(crate) has_queried_witness: bool,
    /// The witness knows this cluster with an archive at another URL.
    pub(crate) is_other_store: bool,
    /// The last [`PublishedArchiverState::store_change`] that the witness has learnt.
    pub(crate) reported_change: Option<u64>,
    /// The number of inventories that were requested.
    pub(crate) inventories: u64,
    pub(crate) is_stopping: bool,
}

/// What the task and its handles share.
pub(crate) struct ArchiverShared {
    pub(crate) options: ArchiverOptions,
    /// The name of this node's last base. It is locked while a base is written, so that there is one at a
    /// time.
    pub(crate) last_base_name: Mutex<Option<BaseSnapshotName>>,
    pub(crate) state: watch::Sender<PublishedArchiverState>,
    pub(crate) inputs: watch::Sender<ArchiverInputs>,
    /// A chain, and the number of its newest segment as the witness has it.
    pub(crate) reported_segment: watch::Sender<(u64, u64)>,
    pub(crate) latency: StoreLatency,
    pub(crate) started: Instant,
}

impl ArchiverShared {
    /// The objects of a chain, with retries.
    pub(crate) fn archive(&self, chain_id: u64) -> Archive {
        Archive::new(Arc::clone(&self.options.store), chain_id)
            .with_latency(self.latency.clone())
            .with_buggify(self.options.buggify.clone())
    }

    /// Changes the inputs, and wakes the task if that makes a difference.
    pub(crate) fn change_inputs(&self, change: impl FnOnce(&mut ArchiverInputs)) {
        self.inputs.send_if_modified(|inputs| {
            let before = *inputs;
            change(inputs);
            *inputs != before
        });
    }

    /// The stored name of this site, or else this node's option.
    pub(crate) fn site_name(&self, cluster_id: u64) -> String {
        let stored =
            self.options.replica.gate().pair().rules.site_name(cluster_id).map(str::to_owned);
        stored
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| self.options.cluster.own_record().site)
    }

    /// The time between two segments: this node's option, unless the rules bound the loss.
    pub(crate) fn interval(&self) -> Duration {
        let rules = self.options.replica.gate().rules();
        let is_bounded = rules.has_witness || rules.ack == ArchiveAck::Bounded;
        let interval = self.options.interval;
        if is_bounded { interval.min(BOUNDED_INTERVAL_MAX) } else { interval }
    }

    /// The record of the cluster `own` in this store.
    pub(crate) fn site_record(&self, site: &Site, own: Identity) -> SiteRecord {
        let ArchiverOptions { replica, store, .. } = &self.options;
        SiteRecord {
            home: chain_of(site, own).home,
            cluster_id: own.cluster_id,
            site: fingerprint(&self.site_name(own.cluster_id)),
            store: fingerprint(store.location()),
            is_paired: site.chain.id != 0 || replica.gate().rules().has_witness,
        }
    }
}
