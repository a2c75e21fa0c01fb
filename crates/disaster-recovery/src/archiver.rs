//! Archives a cluster for as long as its node runs.
//!
//! Every node does it: [`ArchiverLoop`] is the task, this is the handle for the rest of the node.
//! The handle measures the lag itself, so a task that has stopped without an error is noticed, too.
//!
//! ```text
//! main_loop        follows the end of the chain, and writes the next segment
//! segment_builder  selects its entries, up to a point whose state is known
//! maintenance      schedules inventories, bases and deletions
//! base_writer      uploads a snapshot as a base
//! shared_state     what the task, its handle and the site's tasks share
//! status           what the handle reports
//! ```

pub(crate) mod base_writer;
pub(crate) mod main_loop;
pub(crate) mod maintenance;
pub(crate) mod segment_builder;
pub(crate) mod shared_state;
pub(crate) mod status;

use std::{sync::Arc, time::Duration};

use mainstay_consensus::Cluster;
use mainstay_kv::{Site, Store};
use mainstay_storage::Identity;
use mainstay_world::{self as world, BoxFuture, Instant};
use tokio::sync::{Mutex, watch};
use tracing::warn;

use self::{
    base_writer::BaseWriteError,
    main_loop::{ArchiverLoop, FINAL_FLUSH_TIMEOUT},
    shared_state::{ArchiverOptions, ArchiverShared, FORK_ALARM, PublishedArchiverState},
    status::ArchiveStatus,
};
use crate::{
    ArchiveContents, TimeLines,
    archive::{ArchiveError, base::BaseSnapshot, hedging::StoreLatency, lineage::chain_of},
};

/// The usual time between two segments.
pub const ARCHIVE_INTERVAL_DEFAULT: Duration = Duration::from_secs(1);

/// The longest time between two segments that keeps the loss of a failover within its bound.
pub const BOUNDED_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Writes that wait this much longer than the interval raise the alarm.
const LAG_MAX: Duration = Duration::from_secs(45);

/// How long a request for the status waits for an inventory.
const INVENTORY_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// How long a base waits for the first segment.
const FIRST_SEGMENT_WAIT_MAX: Duration = Duration::from_secs(10);

/// Archives for as long as the node runs; cheap to clone.
#[derive(Clone)]
pub struct Archiver {
    pub(crate) shared: Arc<ArchiverShared>,
}

impl Archiver {
    /// Starts archiving. Call inside the node's [`world::Scope`]. A first chain is written only
    /// after [`Sites`](crate::Sites) has admitted the cluster.
    #[must_use]
    pub fn start(options: ArchiverOptions) -> Self {
        let shared = Arc::new(ArchiverShared {
            options,
            last_base_name: Mutex::default(),
            state: watch::Sender::default(),
            inputs: watch::Sender::default(),
            reported_segment: watch::Sender::default(),
            latency: StoreLatency::default(),
            started: Instant::now(),
        });
        let for_task = Arc::clone(&shared);
        world::spawn_restarted("archiver", move || ArchiverLoop::new(Arc::clone(&for_task)).run());
        Self { shared }
    }

    /// What this node knows of the archive.
    #[must_use]
    pub fn status(&self) -> ArchiveStatus {
        let replica = &self.shared.options.replica;
        let PublishedArchiverState { mut status, complete, damage, maintenance_error, .. } =
            self.shared.state.borrow().clone();
        let site = replica.site();
        let facts = replica.gate().facts(site.chain.epoch);
        let (sequence, since) = complete.unwrap_or((0, self.shared.started));
        let is_waiting = replica.gate().rules().is_primary(&site)
            && !facts.is_fenced
            && status.end.is_none()
            && replica.read(Store::sequence) > sequence;
        let lag = if is_waiting { since.elapsed() } else { Duration::ZERO };
        let failure = status.error.take().or(maintenance_error);
        let late = (lag > LAG_MAX + self.shared.interval()).then(|| {
            let why = failure.as_deref().unwrap_or("the archiver makes no progress");
            format!("writes have not been archived for {} s: {why}", lag.as_secs())
        });
        status.lag = if status.archives || late.is_some() { lag } else { Duration::ZERO };
        let fork = (facts.is_forked && site.is_primary()).then(|| FORK_ALARM.to_owned());
        status.alarm = fork.or(late).or(damage);
        status.error = status.alarm.clone().or(failure);
        status
    }

    /// Waits a moment for an inventory that begins now, unless the archive is known to fail.
    pub fn take_inventory(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (requested_at, mut state) = (Instant::now(), self.shared.state.subscribe());
            self.shared.inputs.send_modify(|inputs| inputs.inventories += 1);
            let is_done = |state: &PublishedArchiverState| {
                state.inventory_attempted_at >= Some(requested_at)
                    || state.status.error.is_some()
                    || state.status.chain == 0
            };
            let _slow = world::timeout(INVENTORY_WAIT_MAX, state.wait_for(is_done)).await;
        })
    }

    /// The history of this cluster, or of its pair of sites, read with the node's own access.
    ///
    /// # Errors
    /// [`ArchiveError`] if the store cannot be listed.
    pub fn contents(&self) -> BoxFuture<'_, Result<ArchiveContents, ArchiveError>> {
        Box::pin(async move {
            let home = self.shared.options.cluster.history_id();
            let archive = self.shared.archive(home);
            let lines = TimeLines::read(&archive).await?;
            let history = lines.survey().history_of(home);
            let first = archive.sibling(history.map_or(home, |history| history.first_chain()));
            let current_chain = Some(self.status().chain).filter(|chain| *chain != 0);
            Ok(ArchiveContents { lines, first, current_chain })
        })
    }

    /// The location of the archive, for messages.
    #[must_use]
    pub fn location(&self) -> &str {
        self.shared.options.store.location()
    }

    /// The bytes of log that are not archived yet, as far as this node knows; 0 at a standby.
    #[must_use]
    pub fn unarchived_bytes(&self) -> u64 {
        let ArchiverOptions { log, replica, .. } = &self.shared.options;
        let newest = self.shared.state.borrow().status.newest;
        let storage = log.storage().filter(|_storage| replica.site().is_primary());
        storage.map_or(0, |storage| storage.bytes_since(newest.map_or(0, |at| at.position.index)))
    }

    /// The bytes of log that are kept while they cannot be archived.
    #[must_use]
    pub fn log_bytes_max(&self) -> u64 {
        self.shared.options.floor.bytes_max()
    }

    /// Archives a base of the present state. Any node can do it.
    ///
    /// # Errors
    /// [`BaseWriteError`]; the archive is as it was.
    pub fn write_base(&self) -> BoxFuture<'_, Result<BaseSnapshot, BaseWriteError>> {
        Box::pin(async move {
            let ArchiverShared { options: ArchiverOptions { replica, cluster, .. }, state, .. } =
                &*self.shared;
            let identity = chain_writer(cluster, &replica.site()).ok_or(BaseWriteError::Behind)?;
            if replica.primary_epoch().is_err() {
                return Err(BaseWriteError::NotPrimary);
            }
            let tail_of =
                |state: &PublishedArchiverState| state.tail_of(identity.cluster_id).cloned();
            let mut changes = state.subscribe();
            let has_tail = async { drop(changes.wait_for(|state| tail_of(state).is_some()).await) };
            let _checked_below = world::timeout(FIRST_SEGMENT_WAIT_MAX, has_tail).await;
            let tail = tail_of(&state.borrow()).ok_or(BaseWriteError::NoSegment)?;
            let base = self.shared.write_base_after(identity, &tail).await?;
            self.take_inventory().await;
            Ok(base)
        })
    }

    /// Archives the remaining entries, for a few seconds at most, and stops.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.inputs.send_modify(|inputs| inputs.is_stopping = true);
            let mut state = self.shared.state.subscribe();
            let ended = async { drop(state.wait_for(|state| state.has_stopped).await) };
            if world::timeout(2 * FINAL_FLUSH_TIMEOUT, ended).await.is_err() {
                warn!(
                    "the archive did not respond, so its last entries follow after the next start"
                );
            }
        })
    }
}

/// The writer's identity in archived objects: this node, with the chain of `site` in place of its
/// cluster.
fn chain_writer(cluster: &Cluster, site: &Site) -> Option<Identity> {
    let own = identity(cluster)?;
    let chain = chain_of(site, own);
    Some(Identity { cluster_id: chain.id, epoch: chain.epoch, ..own })
}

/// This node; `None` before the node is in a cluster.
pub(crate) fn identity(cluster: &Cluster) -> Option<Identity> {
    let status = cluster.status();
    let (cluster_id, node_id, epoch) = (status.cluster_id, status.node_id, status.epoch);
    (cluster_id != 0).then_some(Identity { cluster_id, node_id, epoch })
}
