//! Decides when a snapshot is taken and how much log is kept.
//!
//! A snapshot is taken when it frees more than it writes, in log and in unused value files, so that
//! its cost per entry does not depend on the size of the store, or when the log has so many entries
//! that a start would take long. The size of the state is always that of its snapshot, without cold
//! values; those allow some more log. Entries count with their length before compression, by which a
//! start takes its time.
//!
//! Entries that a snapshot covers are kept for a while, so that a follower that was away briefly
//! receives entries instead of a snapshot. What is kept for followers is bounded, even for one that
//! responds steadily and falls behind. So is what is kept for the archive.
//!
//! While the disk is nearly full, a snapshot is taken as soon as it would free enough space,
//! because much of the log is not covered or the state has shrunk, and the log that it covers is
//! purged. A member whose own disk is nearly full may have no room for the entries that lead to a
//! smaller store, so it is made to get that store as a snapshot.
//!
//! A snapshot of a corrupt store would survive a restart, and the purge after it would remove the
//! entries from which a lagging voter could compute the right state. So a snapshot that can wait is
//! postponed until another voter has confirmed the hash of its state.
//!
//! [`archive_floor`] says which entries the archive still needs. [`disk_space`] decides which
//! proposals are accepted while disks are nearly full.

pub(crate) mod archive_floor;
pub(crate) mod disk_space;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_kv::Store;
use mainstay_replica::values::snapshots::own_snapshot_bytes;
use mainstay_world::{self as world, planted, with_causes};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::Mutex;
use tracing::{debug, info, warn};

use crate::{
    apply::PendingSnapshot,
    retention::{archive_floor::ArchiveFloor, disk_space::DiskSpace},
    task_context::NodeContext,
};

/// How often the policy is checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// The wait after a snapshot that failed, for example on a full disk.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Factor by which more log is kept for a member that responds and is behind, or that is receiving
/// a snapshot. A member that is further behind receives another snapshot.
const LAGGING_MEMBER_FACTOR: u64 = 4;

/// A start applies the entries after the last snapshot. For this not to take longer than loading
/// the snapshot, however small the entries are, a snapshot is due after this many entries, or as
/// many as the state has versions.
const ENTRIES_MIN: u64 = 2_000_000;

/// While the disk is nearly full, a snapshot must free at least this many bytes, and a sixteenth of
/// the state; and this much log is kept for a member that responds and is behind.
const LOW_DISK_BYTES: u64 = 4 * 1024 * 1024;

/// While no voter confirms the state, a snapshot waits until its limits are exceeded by this factor.
const UNCONFIRMED_FACTOR: u64 = 4;

/// A snapshot is due when this many value files are open only for the last one.
const UNUSED_FILES_MAX: u64 = 16;

/// The longest wait until openraft reports the snapshot.
const NOTICE_DEADLINE: Duration = Duration::from_secs(30);

/// The policy's dependencies.
pub(crate) struct RetentionTask {
    pub(crate) node: NodeContext,
    pub(crate) disk_space: DiskSpace,
    /// Whether the member with this id reports that its disk is nearly full.
    pub(crate) is_member_full: Box<dyn Fn(u64) -> bool + Send + Sync>,
    /// Log up to this size is always kept.
    pub(crate) log_bytes_min: u64,
    /// What is kept because the archive does not have it yet.
    pub(crate) archive_floor: ArchiveFloor,
}

/// Takes snapshots and purges the log.
pub(crate) struct LogRetention {
    task: RetentionTask,
    /// Size of the state when the last snapshot was begun; for a snapshot from before the start,
    /// the size of its content.
    state_bytes_at_snapshot: AtomicU64,
    /// The bytes that compression had saved in the log by then.
    compression_savings_at_snapshot: AtomicU64,
    one_at_a_time: Mutex<()>,
}

/// How soon a snapshot that is due must be taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// It waits until another voter has confirmed its state.
    CanWait,
    /// It is saved even if no voter that could confirm its state responds.
    Urgent,
}

impl LogRetention {
    /// Spawns the task that takes snapshots and purges the log when they are due.
    pub(crate) fn start(task: RetentionTask) -> Arc<Self> {
        let snapshot_bytes = task.node.storage.snapshot().map_or(0, |info| info.content_bytes);
        let retention = Arc::new(Self {
            task,
            state_bytes_at_snapshot: AtomicU64::new(snapshot_bytes),
            compression_savings_at_snapshot: AtomicU64::new(0),
            one_at_a_time: Mutex::default(),
        });
        world::spawn_critical("retention", Arc::clone(&retention).run());
        retention
    }

    /// Once a second, takes a snapshot if one is due and purges the log, until the node stops.
    /// A leader also forces a snapshot for a member that lags on a nearly full disk. Nothing is
    /// done while this node's log has forked, that is, has committed entries that a leader lacks.
    async fn run(self: Arc<Self>) {
        let NodeContext { store, storage, .. } = &self.task.node;
        // The largest size of the store since the disk of a member became nearly full.
        let mut peak_bytes = 0;
        let mut previous_log_end = 0;
        loop {
            world::sleep_aligned(INTERVAL).await;
            if store.damage().is_forked() {
                continue;
            }
            let store_bytes = store.read(|store| store.space().bytes);
            let low_disk_matched = self.matched_by_low_disk_members();
            peak_bytes = if low_disk_matched.is_some() { peak_bytes.max(store_bytes) } else { 0 };
            // A member with a nearly full disk may have no room for the very entries that shrink
            // the store. If it still lacks entries from the previous round and the store has shrunk
            // enough, a snapshot is forced and the log purged. The member then receives the smaller
            // store as a snapshot instead of those entries.
            let low_disk_member_lags =
                low_disk_matched.is_some_and(|index| index < previous_log_end);
            let has_shrunk_enough = frees_enough(0, peak_bytes, store_bytes);
            let forces_snapshot = low_disk_member_lags && has_shrunk_enough;
            previous_log_end = storage.last().map_or(0, |last| last.index);
            let urgency = if forces_snapshot { Some(Urgency::Urgent) } else { self.snapshot_due() };
            let taken = match urgency {
                Some(Urgency::Urgent) => self.take_snapshot().await.map(drop),
                Some(Urgency::CanWait) => self.take_confirmed_snapshot().await,
                None => Ok(()),
            };
            if let Err(error) = taken {
                warn!(error = %with_causes(&error), "no snapshot could be taken; the log is kept");
                world::sleep(PAUSE_AFTER_FAILURE).await;
            }
            self.purge(forces_snapshot).await;
            if forces_snapshot {
                peak_bytes = store_bytes;
            }
        }
    }

    /// The last entry that all members with a nearly full disk have; `None` unless this node leads
    /// such a member.
    fn matched_by_low_disk_members(&self) -> Option<u64> {
        let metrics = self.task.node.raft.data_metrics();
        let replication = metrics.borrow_watched().replication.clone();
        let full =
            replication.into_iter().flatten().filter(|(id, _)| (self.task.is_member_full)(*id));
        full.map(|(_id, matched)| matched.map_or(0, |last| last.index)).min()
    }

    /// Writes a snapshot of everything applied, tells openraft of it, and waits until openraft
    /// reports it. Returns the last log index that it covers.
    ///
    /// # Errors
    /// The error of the disk, or the node is stopping.
    pub(crate) async fn take_snapshot(&self) -> io::Result<u64> {
        let _guard = self.one_at_a_time.lock().await;
        let pending = self.begin_snapshot().await?;
        self.save_snapshot(pending).await
    }

    /// Takes a snapshot if another voter confirms its state, and otherwise does nothing.
    async fn take_confirmed_snapshot(&self) -> io::Result<()> {
        let NodeContext { store, buggify, .. } = &self.task.node;
        planted!(buggify, SnapshotFromDamagedLeader, return self.take_snapshot().await.map(drop));
        if store.agreement().awaits_confirmation() {
            return Ok(());
        }
        let _guard = self.one_at_a_time.lock().await;
        let pending = self.begin_snapshot().await?;
        let index = pending.index();
        // This also returns when no voter that could confirm the state responds.
        store.confirm(index).await.map_err(io::Error::other)?;
        if store.agreement().lacks_confirmation(index) {
            debug!(index, "a snapshot is postponed until another voter confirms this node's state");
            return Ok(());
        }
        self.save_snapshot(pending).await.map(drop)
    }

    /// Pins the state after everything that is applied.
    async fn begin_snapshot(&self) -> io::Result<PendingSnapshot> {
        let beginning = self.task.node.raft.with_state_machine(|machine| {
            let pending = machine.begin_snapshot();
            Box::pin(async move { pending })
        });
        beginning.await.map_err(io::Error::other)?
    }

    /// Writes the snapshot in place of the previous one, and waits until openraft reports it.
    /// Returns the last log index that it covers.
    async fn save_snapshot(&self, pending: PendingSnapshot) -> io::Result<u64> {
        let NodeContext { store, raft, .. } = &self.task.node;
        let state_bytes = store.read(own_snapshot_bytes);
        let compression_savings = store.saved_log_bytes();
        let index = pending.index();
        pending.save().await?;
        self.state_bytes_at_snapshot.store(state_bytes, Ordering::Relaxed);
        self.compression_savings_at_snapshot.store(compression_savings, Ordering::Relaxed);
        // A leader's snapshot has superseded this one, so openraft will not be told of it.
        if self.has_uninstalled_snapshot() {
            return Ok(index);
        }
        // This writes no second snapshot: openraft's snapshot builder returns the file just
        // written.
        raft.trigger().snapshot().await.map_err(io::Error::other)?;
        let mut metrics = raft.data_metrics();
        let noticed = world::timeout(NOTICE_DEADLINE, async {
            // openraft does not report a snapshot without entries, so `None` counts as index 0.
            while metrics.borrow_watched().snapshot.map_or(0, |last| last.index) < index {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        });
        if noticed.await.is_err() {
            warn!(index, "a snapshot was written and consensus did not notice it");
        }
        info!(index, "a snapshot was taken");
        Ok(index)
    }

    /// How urgent a snapshot is; `None` if none is due. One is due in any of these cases:
    /// - The log after the last snapshot has too many bytes or too many entries.
    /// - Too many value files are kept only for the last snapshot. These files hold the "cold"
    ///   values, which are not kept in memory.
    /// - The disk is nearly full, and a snapshot would free enough space.
    fn snapshot_due(&self) -> Option<Urgency> {
        let NodeContext { store, storage, .. } = &self.task.node;
        // A standby that is still receiving its first copy of the data cannot take one.
        if store.read(|store| store.fill_progress().is_some()) {
            return None;
        }
        let snapshot_index =
            storage.snapshot().and_then(|info| info.last).map_or(0, |last| last.index);
        let state_bytes = store.read(own_snapshot_bytes);
        let reclaimable_bytes = self.reclaimable_file_bytes(state_bytes);
        let freed_bytes = storage.bytes_since(snapshot_index) + reclaimable_bytes;
        let saved_before = self.compression_savings_at_snapshot.load(Ordering::Relaxed);
        // Adds back what compression has saved since the last snapshot, because the time to replay
        // the log at a restart depends on its uncompressed size.
        let uncompressed_bytes = freed_bytes + store.saved_log_bytes().saturating_sub(saved_before);
        let cold_bytes = store.read(Store::cold_value_bytes);
        let bytes_max = storage.log_bytes_between_snapshots(state_bytes, cold_bytes);
        let entries = storage.last().map_or(0, |last| last.index.saturating_sub(snapshot_index));
        // Replaying the entries should take no longer than loading the store's key versions.
        let entries_max = ENTRIES_MIN.max(store.read(Store::version_count));
        let state_bytes_before = self.state_bytes_at_snapshot.load(Ordering::Relaxed);
        let unused_files = if reclaimable_bytes > 0 { storage.unused_value_files() } else { 0 };
        let exceeds_limits = |factor: u64| {
            uncompressed_bytes / factor > bytes_max
                || entries / factor > entries_max
                || unused_files as u64 / factor >= UNUSED_FILES_MAX
        };
        let relieves_full_disk = self.task.disk_space.is_nearly_full()
            && frees_enough(freed_bytes, state_bytes_before, state_bytes);
        if relieves_full_disk || exceeds_limits(UNCONFIRMED_FACTOR) {
            return Some(Urgency::Urgent);
        }
        exceeds_limits(1).then_some(Urgency::CanWait)
    }

    /// The bytes that a new snapshot of size `state_bytes` would free, not counting the log.
    ///
    /// Values can move out of memory into value files ("cold" values), and a snapshot then only
    /// refers to them. So a new snapshot frees the value files that only the current one still
    /// needs. It may also be much smaller than the current one, if values have moved out since.
    fn reclaimable_file_bytes(&self, state_bytes: u64) -> u64 {
        let NodeContext { store, storage, .. } = &self.task.node;
        // A snapshot taken now would be older than the leader's, and could not replace it.
        if self.has_uninstalled_snapshot() {
            return 0;
        }
        let has_cold_values = store.read(|store| store.cold_value_bytes() > 0);
        let current_bytes =
            storage.snapshot().filter(|_| has_cold_values).map_or(0, |info| info.bytes);
        // Only the part of the current snapshot that exceeds twice the new size counts as freed.
        let excess_bytes = current_bytes.saturating_sub(state_bytes.saturating_mul(2));
        storage.unused_value_bytes() + excess_bytes
    }

    /// The last entry that every responding member has, or will have once the snapshot in flight to
    /// it is installed; `None` if there is no such member.
    pub(crate) fn matched_by_responding_members(&self) -> Option<u64> {
        let metrics = self.task.node.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten().filter_map(|(id, matched)| {
            let responds = self.task.node.peers.links.is_healthy(*id);
            matched.as_ref().filter(|_matched| responds).map(|matched| matched.index)
        });
        matched.chain(self.task.node.peers.links.snapshots_in_flight()).min()
    }

    /// The index up to which the log may be purged even if the archive in the object store lacks
    /// those entries. Only a limited number of log bytes is kept for the archive, and that limit is
    /// lower while the disk is nearly full.
    fn min_purge_index_for_archive(&self) -> u64 {
        let bytes_max = self.task.archive_floor.bytes_max();
        let bytes_max = if self.task.disk_space.is_nearly_full() {
            bytes_max.min(LOW_DISK_BYTES)
        } else {
            bytes_max
        };
        self.task.node.storage.index_at_bytes_from_end(bytes_max).unwrap_or(0)
    }

    /// Purges old entries that the newest snapshot covers, but keeps:
    /// - a tail of the log, for followers that were away briefly;
    /// - entries that a lagging member still needs, up to a limit;
    /// - entries that the archive in the object store does not have yet, up to a limit.
    ///
    /// With `ignores_members`, only the last applies, so that a lagging member gets a snapshot.
    async fn purge(&self, ignores_members: bool) {
        let RetentionTask { node, disk_space, archive_floor, log_bytes_min, .. } = &self.task;
        let mut tail_bytes = 0;
        let mut bytes_for_lagging = 0;
        // A nearly full disk keeps no tail, and only a little for members that lag.
        if !ignores_members && disk_space.is_nearly_full() {
            bytes_for_lagging = LOW_DISK_BYTES;
        } else if !ignores_members {
            tail_bytes = (node.store.read(own_snapshot_bytes) / 2).max(*log_bytes_min);
            // The alternative to keeping log is to send the member the whole store, including the
            // values that are kept in files. So the larger the store, the more log is worth
            // keeping.
            let store_bytes = node.store.read(|store| store.space().bytes);
            bytes_for_lagging =
                tail_bytes.max(store_bytes / 2).saturating_mul(LAGGING_MEMBER_FACTOR);
        }
        let Some(snapshot_last) = node.storage.snapshot().and_then(|info| info.last) else {
            return;
        };
        // openraft purges only up to a snapshot that it knows. It may not know the newest file on
        // disk, because it ignores a leader's snapshot whose entries it already has. Triggering a
        // snapshot makes it adopt that file.
        if !self.has_uninstalled_snapshot() && self.snapshot_known_to_raft() < snapshot_last.index {
            let _ = node.raft.trigger().snapshot().await;
        }
        let before_tail = node.storage.index_at_bytes_from_end(tail_bytes).unwrap_or(0);
        let upto = before_tail.min(snapshot_last.index);
        let mut min_for_lagging = node.storage.index_at_bytes_from_end(bytes_for_lagging);
        planted!(node.buggify, KeepLogForSlowMember, min_for_lagging = None);
        let upto = hold_back_purge(
            upto,
            self.matched_by_responding_members(),
            min_for_lagging.unwrap_or(0),
        );
        let upto =
            hold_back_purge(upto, archive_floor.archived(), self.min_purge_index_for_archive());
        assert!(upto <= snapshot_last.index, "only entries that a snapshot covers are purged");
        self.purge_now(upto).await;
    }

    /// Whether the newest snapshot came from a leader, and is ahead of this node's store.
    fn has_uninstalled_snapshot(&self) -> bool {
        let last = self.task.node.storage.snapshot().and_then(|info| info.last);
        last.is_some_and(|last| last.index > self.task.node.applied_index())
    }

    /// The last index of the newest snapshot that openraft has been told of; 0 if there is none.
    fn snapshot_known_to_raft(&self) -> u64 {
        self.task.node.raft.data_metrics().borrow_watched().snapshot.map_or(0, |last| last.index)
    }

    /// Purges the log up to the index `upto`, even if a member still needs those entries, but not
    /// beyond the snapshot that openraft knows.
    pub(crate) async fn purge_now(&self, upto: u64) {
        // openraft never purges beyond its snapshot. With a higher `upto`, it would keep trying to
        // send the entries in between, while `force_purge` ended every replication stream that
        // needs them. The member would then get neither entries nor a snapshot.
        let upto = upto.min(self.snapshot_known_to_raft());
        let purged = self.task.node.storage.purged().map_or(0, |purged| purged.index);
        if upto > purged {
            // If openraft has stopped, that is reported elsewhere.
            let _ = self.task.node.raft.trigger().purge_log(upto).await;
            // openraft delays the purge while a replication stream may still send these entries, so
            // such streams are ended.
            self.task.node.peers.links.force_purge(upto);
        }
    }
}

/// Whether a snapshot is worth writing on a nearly full disk. It would free `log_bytes`, and as
/// much as the state has shrunk from `before` to `state_bytes`. That must be at least
/// [`LOW_DISK_BYTES`], and a sixteenth of the state.
fn frees_enough(log_bytes: u64, before: u64, state_bytes: u64) -> bool {
    log_bytes.saturating_add(before.saturating_sub(state_bytes))
        >= LOW_DISK_BYTES.max(state_bytes / 16)
}

/// Lowers `upto`, the last index to purge, so that a member or the archive can still get the
/// entries after `received`, the last one that it has. To limit how much log is kept for it, `upto`
/// is not lowered below `upto_min`.
fn hold_back_purge(upto: u64, received: Option<u64>, upto_min: u64) -> u64 {
    match received {
        Some(received) if received < upto => received.max(upto_min.min(upto)),
        Some(_) | None => upto,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_a_full_disk_a_snapshot_is_taken_only_if_it_frees_enough_space() {
        const MIB: u64 = 1024 * 1024;
        assert!(frees_enough(8 * MIB, 50 * MIB, 50 * MIB), "the log goes");
        assert!(frees_enough(0, 50 * MIB, 40 * MIB), "the next snapshot is smaller");
        assert!(!frees_enough(MIB, 50 * MIB, 50 * MIB));
        assert!(!frees_enough(8 * MIB, 1024 * MIB, 1024 * MIB), "it would cost more than it gives");
    }

    #[test]
    fn entries_that_a_slow_member_needs_are_kept_up_to_a_bound() {
        for (needed, upto_min, purged) in [
            (None, 0, 100),
            (Some(150), 0, 100),
            (Some(100), 0, 100),
            (Some(60), 0, 60),
            (Some(60), 40, 60),
            // It is so far behind that it gets a snapshot: nothing is kept for it beyond the bound.
            (Some(60), 80, 80),
            (Some(60), 120, 100),
        ] {
            assert_eq!(hold_back_purge(100, needed, upto_min), purged, "{needed:?}, {upto_min}");
        }
    }
}
