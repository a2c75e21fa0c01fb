//! Archives a cluster for as long as its node runs.
//!
//! Every node does it: [`Keeper`] is the task, this is the handle for the rest of the node. The
//! handle measures the lag itself, so a task that has stopped without an error is noticed, too.

use std::{sync::Arc, time::Duration};

use mainstay_consensus::{ArchiveFloor, Consensus};
use mainstay_kv::{Site, Store};
use mainstay_storage::Identity;
use mainstay_world::{self as world, BoxFuture, Buggify, Instant, ObjectStore};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::{
    Archive,
    base::Base,
    base_writer::{BaseError, BaseWriter},
    keeper::{Keeper, LAST_DEADLINE},
    lineage::chain_of,
    retention::RetentionRule,
    site_record::{SiteRecord, fingerprint},
    status::ArchiveStatus,
    tail::Tail,
    writer::writer,
};

/// The usual time between two segments.
pub const ARCHIVE_INTERVAL_DEFAULT: Duration = Duration::from_secs(1);

/// Writes that wait this much longer than the interval raise the alarm.
const LAG_MAX: Duration = Duration::from_secs(45);

/// How old an audit may be when somebody asks for the status.
const AUDIT_FRESH: Duration = Duration::from_secs(5);

/// How long that question waits for a new one.
const AUDIT_WAIT_MAX: Duration = Duration::from_millis(1_500);

/// How long a base waits for the first segment.
const FIRST_SEGMENT_WAIT_MAX: Duration = Duration::from_secs(10);

/// The alarm of a cluster whose log does not continue its chain.
pub(crate) const FORK: &str = "this cluster has lost entries that it had committed: its disks were \
    put back to an earlier state, or a copy of it is running. Nothing more is archived. Stop a copy; \
    let the standby take over (mainstay dr failover), or go on from the archive (mainstay restore), \
    or keep this state as a new cluster (mainstay recover --force)";

/// The dependencies and settings of an archiver.
pub struct ArchiverTask {
    /// The node's consensus handle.
    pub consensus: Consensus,
    /// Where the archive is.
    pub store: Arc<dyn ObjectStore>,
    /// The floor that `consensus` was started with.
    pub floor: ArchiveFloor,
    /// How long archived objects are kept.
    pub retention: RetentionRule,
    /// The time between two segments for which no acknowledgement waits.
    pub interval: Duration,
    /// Planted bugs; empty in production.
    pub buggify: Buggify,
}

/// What the task publishes.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// Without `lag` and `alarm`.
    pub(crate) status: ArchiveStatus,
    pub(crate) tail: Option<Tail>,
    /// When the end of the chain was last read.
    pub(crate) looked_at: Option<Instant>,
    /// Whether the chain was read, or that has failed, so that a fork has had its chance to show.
    pub(crate) has_tried: bool,
    /// Identifies a change of the store that the witness must learn before the chain goes on; it
    /// stays until the chain has.
    pub(crate) store_change: Option<u64>,
    /// A sequence and a time up to which the archive is known to have every write.
    pub(crate) complete: Option<(u64, Instant)>,
    /// Why the newest point cannot be restored.
    pub(crate) damage: Option<String>,
    /// Why the last audit or base failed.
    pub(crate) upkeep_failure: Option<String>,
    /// When the last audit began, whatever came of it.
    pub(crate) audited_at: Option<Instant>,
    pub(crate) has_stopped: bool,
}

impl State {
    /// Raises or ends the alarm that the newest point cannot be restored.
    pub(crate) fn note_damage(&mut self, why: Option<String>) {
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

/// What the rest of the node tells the task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Inputs {
    /// The cluster may write a first chain: no other one holds the name of its site.
    pub(crate) is_admitted: bool,
    /// The witness was asked once, whatever came of it.
    pub(crate) has_asked_witness: bool,
    /// It knows this cluster with an archive at another URL.
    pub(crate) is_other_store: bool,
    /// The last [`State::store_change`] that the witness has learnt.
    pub(crate) reported_change: Option<u64>,
    /// The number of audits that were asked for.
    pub(crate) audits: u64,
    pub(crate) is_stopping: bool,
}

/// What the task and its handles share.
pub(crate) struct Shared {
    pub(crate) task: ArchiverTask,
    pub(crate) bases: BaseWriter,
    pub(crate) state: watch::Sender<State>,
    pub(crate) inputs: watch::Sender<Inputs>,
    /// A chain, and the number of its newest segment as the witness has it.
    pub(crate) reported_segment: watch::Sender<(u64, u64)>,
    started: Instant,
}

/// Archives for as long as the node runs; cheap to clone.
#[derive(Clone)]
pub struct Archiver {
    pub(crate) shared: Arc<Shared>,
}

impl Archiver {
    /// Starts archiving. Call inside the node's [`world::Scope`]. A first chain is written only
    /// after [`Sites`](crate::Sites) has admitted the cluster.
    #[must_use]
    pub fn start(task: ArchiverTask) -> Self {
        let shared = Arc::new(Shared {
            bases: BaseWriter::new(task.consensus.clone()),
            task,
            state: watch::Sender::default(),
            inputs: watch::Sender::default(),
            reported_segment: watch::Sender::default(),
            started: Instant::now(),
        });
        let of_task = Arc::clone(&shared);
        world::spawn_restarted("archiver", move || Keeper::new(Arc::clone(&of_task)).run());
        Self { shared }
    }

    /// What this node knows of the archive.
    #[must_use]
    pub fn status(&self) -> ArchiveStatus {
        let ArchiverTask { consensus, interval, .. } = &self.shared.task;
        let State { mut status, complete, damage, upkeep_failure, .. } =
            self.shared.state.borrow().clone();
        let site = consensus.site();
        let facts = consensus.gate().facts(site.chain.epoch);
        let (sequence, since) = complete.unwrap_or((0, self.shared.started));
        let is_waiting = consensus.gate().rules().is_primary(&site)
            && !facts.is_fenced
            && status.end.is_none()
            && consensus.read(Store::sequence) > sequence;
        let lag = if is_waiting { since.elapsed() } else { Duration::ZERO };
        let failure = status.trouble.take().or(upkeep_failure);
        let late = (lag > LAG_MAX + *interval).then(|| {
            let why = failure.as_deref().unwrap_or("the archiver makes no progress");
            format!("writes have not been archived for {} s: {why}", lag.as_secs())
        });
        status.lag = if status.archives || late.is_some() { lag } else { Duration::ZERO };
        let fork = (facts.is_forked && site.is_primary()).then(|| FORK.to_owned());
        status.alarm = fork.or(late).or(damage);
        status.trouble = status.alarm.clone().or(failure);
        status
    }

    /// Makes sure that [`Self::status`] rests on an audit of the last seconds, or names a trouble.
    pub fn audit(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (asked, mut state) = (Instant::now(), self.shared.state.subscribe());
            let is_fresh = |state: &State| {
                state.audited_at.is_some_and(|at| asked.since(at) < AUDIT_FRESH)
                    || state.status.trouble.is_some()
                    || state.status.chain == 0
            };
            if !is_fresh(&state.borrow()) {
                self.shared.inputs.send_modify(|inputs| inputs.audits += 1);
                let _slow = world::timeout(AUDIT_WAIT_MAX, state.wait_for(is_fresh)).await;
            }
        })
    }

    /// The location of the archive, for messages.
    #[must_use]
    pub fn place(&self) -> &str {
        self.shared.task.store.place()
    }

    pub(crate) fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.shared.task.store)
    }

    /// The bytes of log that are not archived yet, as far as this node knows; 0 at a standby.
    #[must_use]
    pub fn unarchived_bytes(&self) -> u64 {
        let (consensus, newest) =
            (&self.shared.task.consensus, self.shared.state.borrow().status.newest);
        let storage = consensus.storage().filter(|_storage| consensus.site().is_primary());
        storage.map_or(0, |storage| storage.bytes_since(newest.map_or(0, |at| at.position.index)))
    }

    /// The bytes of log that are kept while they cannot be archived.
    #[must_use]
    pub fn log_bytes_max(&self) -> u64 {
        self.shared.task.floor.bytes_max()
    }

    /// Archives a base of the present state. Any node can do it.
    ///
    /// # Errors
    /// [`BaseError`]; the archive is as it was.
    pub fn write_base(&self) -> BoxFuture<'_, Result<Base, BaseError>> {
        Box::pin(async move {
            let Shared { task: ArchiverTask { consensus, .. }, state, .. } = &*self.shared;
            let identity = writer(consensus, &consensus.site()).ok_or(BaseError::Behind)?;
            if consensus.primary_epoch().is_err() {
                return Err(BaseError::NotPrimary);
            }
            let tail_of = |state: &State| {
                state.tail.clone().filter(|_tail| state.status.chain == identity.cluster_id)
            };
            let mut changes = state.subscribe();
            let has_tail = async { drop(changes.wait_for(|state| tail_of(state).is_some()).await) };
            let _checked_below = world::timeout(FIRST_SEGMENT_WAIT_MAX, has_tail).await;
            let tail = tail_of(&state.borrow()).ok_or(BaseError::NoSegment)?;
            let base = self.shared.write_base(identity, &tail).await?;
            state.send_modify(|state| state.audited_at = None);
            Ok(base)
        })
    }

    /// Archives the remaining entries, for a few seconds at most, and stops.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.inputs.send_modify(|inputs| inputs.is_stopping = true);
            let mut state = self.shared.state.subscribe();
            let ended = async { drop(state.wait_for(|state| state.has_stopped).await) };
            if world::timeout(2 * LAST_DEADLINE, ended).await.is_err() {
                warn!(
                    "the archive did not answer, so its last entries follow after the next start"
                );
            }
        })
    }
}

impl Shared {
    /// The objects of a chain, with retries.
    pub(crate) fn archive(&self, chain_id: u64) -> Archive {
        Archive::new(Arc::clone(&self.task.store), chain_id).with_buggify(self.task.buggify.clone())
    }

    /// Writes a base that the segments after `tail` continue.
    pub(crate) fn write_base(
        &self,
        written_by: Identity,
        tail: &Tail,
    ) -> BoxFuture<'static, Result<Base, BaseError>> {
        let archive = self.archive(written_by.cluster_id);
        self.bases.write(archive, written_by, tail.number + 1, Some(tail.to.position))
    }

    /// The record of the cluster `own` in this store.
    pub(crate) fn site_record(&self, site: &Site, own: Identity) -> SiteRecord {
        let ArchiverTask { consensus, store, .. } = &self.task;
        SiteRecord {
            home: chain_of(site, own).home,
            cluster_id: own.cluster_id,
            site: fingerprint(&consensus.own_record().site),
            store: fingerprint(store.place()),
            is_paired: site.chain.id != 0 || consensus.gate().rules().has_witness,
        }
    }
}
