//! The work beside the chain: inventories, bases and the deletion of expired objects, each in a
//! task of its own so that none delays segments or another.
//!
//! The leader takes an inventory often enough to notice a lost object within a minute, and repairs
//! that with a new base. The other nodes take one when they are asked for their status.

use std::{sync::Arc, time::Duration};

use mainstay_kv::PairRules;
use mainstay_storage::Identity;
use mainstay_world::{self as world, Instant, JoinHandle, planted, with_causes};
use tracing::warn;

use crate::{
    Archive, ArchiveError,
    archive::{
        base::BaseSnapshot,
        cleanup::{clean_up, clean_up_ended},
        inventory::ChainInventory,
        object_names::BaseSnapshotName,
        point::RestorePoint,
        retention::{DAY_MS, RetentionRule},
        segment::ChainTail,
    },
    archiver::{base_writer::BaseWriteError, shared_state::ArchiverShared},
};

/// The time between two inventories of the leader.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(45);

/// The time until the next attempt after a failed one, and between inventories that find no way to
/// restore the newest point.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The time between two full inventories of a node, and between two deletions.
const ROUND_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);

/// A base up to this size is followed by another one after a day, if anything was written.
const SMALL_BASE_BYTES: u64 = 64 * 1024 * 1024;

/// A larger one is once there was a command for every this many of its bytes, or after
/// [`LARGE_BASE_AGE_MS`].
const BASE_BYTES_PER_COMMAND: u64 = 4 * 1024;
const LARGE_BASE_AGE_MS: u64 = 7 * DAY_MS;

/// The number of commands after which a base is followed by another one: a restore applies them in
/// less than 30 s.
const BASE_COMMANDS: u64 = 10_000_000;

/// The same for segments, from a store that takes 30 ms for a call.
const BASE_SEGMENTS: u64 = 20_000;

/// The limits on commands, segments and idle time count once for every this many bytes of the last
/// base, which is about the size of [`BASE_COMMANDS`] small commands.
const BASE_UNIT_BYTES: u64 = 1024 * 1024 * 1024;

/// The segments that fit into one listing, with a margin.
const FEW_SEGMENTS: u64 = 900;

/// After this time without a segment, a base is written if that makes inventories cheaper.
const IDLE_AFTER: Duration = Duration::from_secs(60 * 60);

/// The restorable points of the earlier chains, if their inventory was taken.
type EarlierRanges = Option<Vec<[RestorePoint; 2]>>;

type InventoryTask = JoinHandle<Result<(ChainInventory, EarlierRanges), ArchiveError>>;

/// The chain as the archiver loop knows it in one step.
pub(crate) struct MaintenanceContext<'a> {
    pub(crate) written_by: Identity,
    /// Whether this node changes the archive.
    pub(crate) may_write: bool,
    pub(crate) tail: &'a ChainTail,
    pub(crate) earlier_chains: &'a [u64],
}

/// The maintenance of one chain.
pub(crate) struct ChainMaintenance {
    shared: Arc<ArchiverShared>,
    inventory_task: Option<(Instant, InventoryTask)>,
    writing: Option<JoinHandle<Result<BaseSnapshot, BaseWriteError>>>,
    cleaning: Option<JoinHandle<()>>,
    inventory: Option<ChainInventory>,
    /// When each is due; `None` for at once.
    inventory_at: Option<Instant>,
    full_inventory_at: Option<Instant>,
    base_at: Option<Instant>,
    cleaning_at: Option<Instant>,
    /// Whether the next inventory is to look for other bases than those that it knows.
    lists_bases: bool,
    /// Whether the segments after the newest base do not continue each other.
    is_broken: bool,
    /// Whether a base could not be written, and is still wanted. No inventory ends that error.
    has_base_failed: bool,
    /// When the chain last got a new segment.
    grown_at: Instant,
}

fn is_due(at: Option<Instant>) -> bool {
    at.is_none_or(|at| Instant::now() >= at)
}

/// The result of a task, if it has ended. A panic in it is one of the caller.
async fn join<T>(task: JoinHandle<T>) -> Option<T> {
    match task.await {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        result => result.ok(),
    }
}

impl ChainMaintenance {
    pub(crate) fn new(shared: Arc<ArchiverShared>) -> Self {
        Self {
            shared,
            inventory_task: None,
            writing: None,
            cleaning: None,
            inventory: None,
            inventory_at: None,
            full_inventory_at: None,
            base_at: None,
            cleaning_at: None,
            lists_bases: false,
            is_broken: false,
            has_base_failed: false,
            grown_at: Instant::now(),
        }
    }

    /// Makes an inventory due that also finds new bases.
    pub(crate) const fn inventory_soon(&mut self) {
        (self.inventory_at, self.lists_bases) = (None, true);
    }

    /// Notes that the chain has a new segment.
    pub(crate) fn mark_grown(&mut self) {
        self.grown_at = Instant::now();
    }

    /// Makes a base due, for damage that no listing shows.
    pub(crate) const fn mark_broken(&mut self) {
        self.is_broken = true;
    }

    /// Whether an inventory or a base is under way or due at once.
    pub(crate) const fn is_busy(&self) -> bool {
        self.inventory_task.is_some() || self.writing.is_some() || self.inventory_at.is_none()
    }

    /// Publishes the results of tasks that have ended; returns an inventory that is new.
    pub(crate) async fn collect(&mut self) -> Option<&ChainInventory> {
        if let Some(task) = self.cleaning.take_if(|task| task.is_finished()) {
            join(task).await;
        }
        if let Some(task) = self.writing.take_if(|task| task.is_finished()) {
            match join(task).await? {
                Ok(_base) => {
                    self.is_broken = false;
                    self.clear_failure();
                }
                Err(error) => {
                    self.has_base_failed = true;
                    self.record_failure(&error);
                }
            }
            // The next base waits for an inventory that knows this one.
            (self.inventory_task, self.base_at) = (None, Some(Instant::now() + RETRY_INTERVAL));
            self.inventory_soon();
        }
        let (began, task) = self.inventory_task.take_if(|(_began, task)| task.is_finished())?;
        match join(task).await? {
            Ok((inventory, earlier)) => {
                self.publish(&inventory, earlier, began);
                Some(self.inventory.insert(inventory))
            }
            Err(error) => {
                self.record_failure(&error);
                self.shared.state.send_modify(|state| state.inventory_attempted_at = Some(began));
                (self.inventory_at, self.lists_bases) =
                    (Some(Instant::now() + RETRY_INTERVAL), true);
                None
            }
        }
    }

    fn publish(&mut self, inventory: &ChainInventory, earlier: EarlierRanges, began: Instant) {
        if earlier.is_some() {
            self.full_inventory_at = Some(began + ROUND_INTERVAL);
        }
        if inventory.bases.is_none() {
            self.inventory_at = self.inventory_at.min(Some(began + RETRY_INTERVAL));
        }
        self.shared.state.send_modify(|state| {
            let was_restorable = state.status.oldest.is_some() || state.damage.is_some();
            let why = match (&inventory.bases, &inventory.damage) {
                (None, Some(damage)) => Some(with_causes(damage)),
                (None, None) if was_restorable => Some("its bases are gone".to_owned()),
                _ => None,
            };
            state.set_damage(why);
            state.status.oldest = inventory.bases.as_ref().map(|(oldest, _newest)| oldest.at);
            state.status.newest_base = inventory.bases.as_ref().map(|(_oldest, newest)| newest.at);
            if let Some(earlier) = earlier {
                state.status.earlier = earlier;
            }
            state.maintenance_error.take_if(|_why| !self.has_base_failed);
            (state.inventory_attempted_at, state.status.inventory_taken_at) =
                (Some(began), Some(began));
        });
    }

    fn record_failure(&self, error: &dyn std::error::Error) {
        let why = with_causes(error);
        self.shared.state.send_modify(|state| {
            if state.maintenance_error.is_none() {
                warn!(%why, "the archive cannot be checked or given a base; this is tried again");
            }
            state.status.failures += 1;
            state.maintenance_error = Some(why);
        });
    }

    fn clear_failure(&mut self) {
        self.has_base_failed = false;
        self.shared.state.send_modify(|state| state.maintenance_error = None);
    }

    /// Starts what is due.
    #[expect(clippy::disallowed_methods, reason = "the archiver awaits the task")]
    pub(crate) fn start(&mut self, context: &MaintenanceContext<'_>) {
        let mut starts_inventory = is_due(self.inventory_at) && self.inventory_task.is_none();
        planted!(
            self.shared.options.buggify,
            AuditOnce,
            starts_inventory &= self.inventory.is_none() || self.lists_bases
        );
        if starts_inventory {
            self.start_inventory(context);
        }
        let lacks_base =
            |it: &ChainInventory| needs_base(it, context.tail, self.grown_at.elapsed());
        let wants_base = context.may_write
            && (self.is_broken || self.inventory.as_ref().is_some_and(lacks_base));
        if self.has_base_failed && !wants_base {
            self.clear_failure();
        }
        let Some(inventory) = self.inventory.as_ref().filter(|_inventory| context.may_write) else {
            return;
        };
        let is_current =
            self.inventory_task.is_none() && !self.lists_bases && self.writing.is_none();
        if is_current && is_due(self.base_at) && wants_base {
            self.writing =
                Some(world::spawn(self.shared.write_base_after(context.written_by, context.tail)));
        } else if let Some(oldest) = inventory.bases.as_ref().map(|(oldest, _newest)| oldest.name)
            && is_due(self.cleaning_at)
            && self.cleaning.is_none()
        {
            self.cleaning_at = Some(Instant::now() + ROUND_INTERVAL);
            self.start_cleaning(context, oldest);
        }
    }

    #[expect(clippy::disallowed_methods, reason = "the archiver awaits the task")]
    fn start_inventory(&mut self, context: &MaintenanceContext<'_>) {
        let (began, tail) = (Instant::now(), context.tail.clone());
        self.inventory_at =
            Some(began + if context.may_write { INVENTORY_INTERVAL } else { ROUND_INTERVAL });
        let archive = self.shared.archive(context.written_by.cluster_id).without_retries();
        let earlier_chains =
            is_due(self.full_inventory_at).then(|| context.earlier_chains.to_vec());
        let lists_bases = std::mem::take(&mut self.lists_bases);
        let last = self.inventory.clone().filter(|_last| earlier_chains.is_none());
        let inventory_task = async move {
            let inventory = match last {
                Some(last) if !lists_bases => last.repeat(&archive, &tail).await?,
                Some(last) if tail.number - tail.unbroken_since > FEW_SEGMENTS => {
                    last.with_newest_base(&archive).await?.repeat(&archive, &tail).await?
                }
                _ => ChainInventory::full(&archive, &tail).await?,
            };
            let Some(ids) = earlier_chains else { return Ok((inventory, None)) };
            let mut earlier = Vec::new();
            for chain in chains_before(&archive, &ids).await? {
                earlier.extend(ChainInventory::of_ended(&chain).await?);
            }
            Ok((inventory, Some(earlier)))
        };
        self.inventory_task = Some((began, world::spawn(inventory_task)));
    }

    #[expect(clippy::disallowed_methods, reason = "the archiver awaits the task")]
    fn start_cleaning(&mut self, context: &MaintenanceContext<'_>, oldest: BaseSnapshotName) {
        assert!(
            context.may_write && context.tail.end.is_none(),
            "only the leader of an open chain deletes"
        );
        let (shared, tail) = (Arc::clone(&self.shared), context.tail.clone());
        let archive = shared.archive(context.written_by.cluster_id);
        let earlier_chains = context.earlier_chains.to_vec();
        let cleaning = async move {
            // A new leader may not have applied the last change of the rules yet.
            if shared.options.log.read_index(Instant::now() + RETRY_INTERVAL).await.is_err() {
                return Ok(());
            }
            let PairRules { archive_days, archive_daily_days, .. } =
                shared.options.replica.gate().pair().rules;
            let rule = RetentionRule {
                every_point_days: archive_days,
                daily_base_days: archive_daily_days,
            };
            // A wrong clock must not delete anything: the archive's own time counts, too.
            let now_ms = world::wall_clock_ms().min(tail.to.wall_ms);
            planted!(
                shared.options.buggify,
                ArchiveDeleteNeededBase,
                archive.delete(&archive.names().base(&oldest)).await?
            );
            clean_up(&archive, rule, now_ms, tail.number).await?;
            let mut later = archive.bases().await?;
            for chain in chains_before(&archive, &earlier_chains).await?.iter().rev() {
                clean_up_ended(chain, rule, now_ms, &mut later).await?;
            }
            Ok::<(), ArchiveError>(())
        };
        self.cleaning = Some(world::spawn(async move {
            if let Err(error) = cleaning.await {
                let why = with_causes(&error);
                warn!(%why, "expired objects of the archive were not deleted; archiving goes on");
            }
        }));
    }
}

/// The chains before that of `archive`, the oldest first. A site remembers their `ids`, except for
/// those that ended before it replaced a primary.
async fn chains_before(archive: &Archive, ids: &[u64]) -> Result<Vec<Archive>, ArchiveError> {
    let mut chains: Vec<Archive> = Vec::new();
    for id in ids {
        if chains.iter().all(|chain| chain.cluster_id() != *id) {
            chains.extend(archive.sibling(*id).history().await?);
        }
    }
    chains.retain(|chain| chain.cluster_id() != archive.cluster_id());
    Ok(chains)
}

fn needs_base(inventory: &ChainInventory, tail: &ChainTail, idle: Duration) -> bool {
    let (Some((_oldest, base)), None) = (&inventory.bases, &inventory.damage) else { return true };
    let ChainTail { to, number, .. } = tail;
    let commands = to.sequence.saturating_sub(base.at.sequence);
    let segments = number.saturating_sub(base.next_segment);
    is_outdated(base.bytes(), commands, to.wall_ms.abs_diff(base.at.wall_ms))
        || is_worth_a_base(base.bytes(), commands, segments, idle)
}

/// Whether a base of `base_bytes`, which `commands` have followed, is old enough for the next one.
const fn is_outdated(base_bytes: u64, commands: u64, age_ms: u64) -> bool {
    let is_cheap =
        base_bytes <= SMALL_BASE_BYTES || commands >= base_bytes / BASE_BYTES_PER_COMMAND;
    commands > 0 && age_ms >= if is_cheap { DAY_MS } else { LARGE_BASE_AGE_MS }
}

/// Whether what followed a base of `base_bytes` justifies the cost of another one.
fn is_worth_a_base(base_bytes: u64, commands: u64, segments: u64, idle: Duration) -> bool {
    let units = base_bytes.div_ceil(BASE_UNIT_BYTES).max(1);
    commands / units > BASE_COMMANDS
        || segments / units > BASE_SEGMENTS
        || segments > FEW_SEGMENTS && idle.as_secs() / units > IDLE_AFTER.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_store_with_few_writes_gets_a_base_a_week() {
        let first_day =
            |bytes, commands| (0..30).find(|days| is_outdated(bytes, commands, days * DAY_MS));
        assert_eq!(first_day(1 << 20, 1), Some(1));
        assert_eq!(first_day(4 << 30, 100_000), Some(7));
        assert_eq!(first_day(4 << 30, 2_000_000), Some(1));
        assert_eq!(first_day(4 << 30, 0), None);
    }

    #[test]
    fn a_larger_base_is_followed_by_more_before_the_next_one() {
        for (commands, segments, idle) in [
            (2 * BASE_COMMANDS, 1, Duration::ZERO),
            (1, 2 * BASE_SEGMENTS, Duration::ZERO),
            (1, 2 * FEW_SEGMENTS, 2 * IDLE_AFTER),
        ] {
            assert!(is_worth_a_base(0, commands, segments, idle));
            assert!(!is_worth_a_base(16 << 30, commands, segments, idle));
            assert!(is_worth_a_base(16 << 30, 16 * commands, 16 * segments, 16 * idle));
        }
    }
}
