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
//! When a newer format comes into force, a snapshot is taken in any case and the entries before it
//! are purged: the next release supports only the new format and must neither find older entries in
//! its log nor receive them.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_replica::values::snapshots::own_snapshot_bytes;
use mainstay_world::{self as world, planted, with_causes};
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::Mutex;
use tracing::{info, warn};

use crate::{
    log::{archive_floor::ArchiveFloor, disk_space::DiskSpace},
    node_handle::NodeHandle,
};

/// How often the policy is checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// The wait after a snapshot that failed, for example on a full disk.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);

/// Factor by which more log is kept for a member that responds and is behind, or that is receiving
/// a snapshot. A member that is further behind receives another snapshot.
const KEPT_FOR_PEERS: u64 = 4;

/// A start applies the entries after the last snapshot. For this not to take longer than loading
/// the snapshot, however small the entries are, a snapshot is due after this many entries, or as
/// many as the state has versions.
const ENTRIES_MIN: u64 = 2_000_000;

/// While the disk is nearly full, a snapshot must free at least this many bytes, and a sixteenth of
/// the state; and this much log is kept for a member that responds and is behind.
const SHORT_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// While no voter can confirm the state, the log may grow to this many times its usual size.
const UNCONFIRMED_FACTOR: u64 = 4;

/// A snapshot is due when this many value files are open only for the last one.
const UNUSED_FILES_MAX: usize = 16;

/// The longest wait until openraft reports the snapshot.
const NOTICE_DEADLINE: Duration = Duration::from_secs(30);

/// The policy's dependencies.
pub(crate) struct RetentionTask {
    pub(crate) node: NodeHandle,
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
    snapshot_state_bytes: AtomicU64,
    /// The bytes that compression had saved in the log by then.
    saved_before_snapshot: AtomicU64,
    one_at_a_time: Mutex<()>,
}

impl LogRetention {
    /// Starts the policy.
    pub(crate) fn start(task: RetentionTask) -> Arc<Self> {
        let snapshot_bytes = task.node.storage.snapshot().map_or(0, |info| info.content_bytes);
        let retention = Arc::new(Self {
            task,
            snapshot_state_bytes: AtomicU64::new(snapshot_bytes),
            saved_before_snapshot: AtomicU64::new(0),
            one_at_a_time: Mutex::default(),
        });
        world::spawn_critical("retention", Arc::clone(&retention).run());
        retention
    }

    /// Runs the periodic checks until the node stops.
    async fn run(self: Arc<Self>) {
        // The largest size of the store since a member is full, and the end of the log a check ago.
        let (mut largest, mut earlier_end) = (0, 0);
        loop {
            world::sleep_aligned(INTERVAL).await;
            if self.task.node.store.damage().is_forked() {
                continue;
            }
            let bytes = self.task.node.store.read(|store| store.space().bytes);
            let matched = self.matched_by_full_members();
            largest = matched.map_or(0, |_index| largest.max(bytes));
            let has_shrunk =
                matched.is_some_and(|index| index < earlier_end) && frees_enough(0, largest, bytes);
            earlier_end = self.task.node.storage.last().map_or(0, |last| last.index);
            if (has_shrunk || self.is_snapshot_due())
                && let Err(error) = self.take_snapshot().await
            {
                warn!(error = %with_causes(&error), "no snapshot could be taken; the log is kept");
                world::sleep(PAUSE_AFTER_FAILURE).await;
            }
            self.purge(has_shrunk).await;
            if has_shrunk {
                largest = bytes;
            }
        }
    }

    /// The last entry that all members with a nearly full disk have; `None` unless this node leads
    /// such a member.
    fn matched_by_full_members(&self) -> Option<u64> {
        let metrics = self.task.node.raft.data_metrics();
        let replication = metrics.borrow_watched().replication.clone();
        let full =
            replication.into_iter().flatten().filter(|(id, _)| (self.task.is_member_full)(*id));
        full.map(|(_id, matched)| matched.map_or(0, |it| it.index)).min()
    }

    /// Takes a snapshot of everything applied; its last log index.
    ///
    /// # Errors
    /// The error of the disk, or the node is stopping.
    pub(crate) async fn take_snapshot(&self) -> io::Result<u64> {
        let _guard = self.one_at_a_time.lock().await;
        let state_bytes = self.task.node.store.read(own_snapshot_bytes);
        let saved_bytes = self.task.node.store.saved_log_bytes();
        let work = self
            .task
            .node
            .raft
            .with_state_machine(|machine| {
                let work = machine.begin_snapshot();
                Box::pin(async move { work })
            })
            .await
            .map_err(io::Error::other)?;
        let index = work?.write().await?;
        self.snapshot_state_bytes.store(state_bytes, Ordering::Relaxed);
        self.saved_before_snapshot.store(saved_bytes, Ordering::Relaxed);
        self.task.node.raft.trigger().snapshot().await.map_err(io::Error::other)?;
        let mut metrics = self.task.node.raft.data_metrics();
        let noticed = world::timeout(NOTICE_DEADLINE, async {
            // openraft does not report a snapshot that covers no entry.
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

    fn is_snapshot_due(&self) -> bool {
        if self.task.node.store.read(|store| store.fill_progress().is_some()) {
            return false;
        }
        let since = self
            .task
            .node
            .storage
            .snapshot()
            .and_then(|info| info.last)
            .map_or(0, |last| last.index);
        let (state_bytes, cold_bytes, versions) = self.task.node.store.read(|store| {
            (own_snapshot_bytes(store), store.cold_value_bytes(), store.version_count())
        });
        let saved_before = self.saved_before_snapshot.load(Ordering::Relaxed);
        let saved_bytes = self.task.node.store.saved_log_bytes().saturating_sub(saved_before);
        let log_bytes =
            self.task.node.storage.bytes_since(since) + self.unused_bytes(since, state_bytes);
        let entries =
            self.task.node.storage.last().map_or(0, |last| last.index.saturating_sub(since));
        let before = self.snapshot_state_bytes.load(Ordering::Relaxed);
        // The snapshot of a wrong store would outlast a restart, and be sent to others.
        let factor = if self.task.node.store.agreement().awaits_confirmation() {
            UNCONFIRMED_FACTOR
        } else {
            1
        };
        since < self.task.node.store.old_format_upto()
            || (log_bytes + saved_bytes) / factor
                > self.task.node.storage.log_bytes_between_snapshots(state_bytes, cold_bytes)
            || entries / factor > ENTRIES_MIN.max(versions)
            || self.unused_bytes(since, state_bytes) > 0
                && self.task.node.storage.unused_value_files() >= UNUSED_FILES_MAX
            || self.task.disk_space.is_nearly_full() && frees_enough(log_bytes, before, state_bytes)
    }

    /// What a snapshot would free besides log: unused value files, and a last snapshot that is much
    /// larger because its values have been moved out since.
    fn unused_bytes(&self, since: u64, state_bytes: u64) -> u64 {
        let NodeHandle { store, storage, .. } = &self.task.node;
        // The last snapshot was received and not installed; no own one can replace it yet.
        if *store.applied_index().borrow() < since {
            return 0;
        }
        let has_cold = store.read(|store| store.cold_value_bytes() > 0);
        let last_bytes = storage.snapshot().filter(|_| has_cold).map_or(0, |info| info.bytes);
        storage.unused_value_bytes() + last_bytes.saturating_sub(state_bytes.saturating_mul(2))
    }

    /// The last entry that every responding member has, or will have once the snapshot in flight to
    /// it is installed; `None` if there is no such member.
    pub(crate) fn needed(&self) -> Option<u64> {
        let metrics = self.task.node.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten().filter_map(|(id, matched)| {
            let responds = self.task.node.peers.links.is_healthy(*id);
            matched.as_ref().filter(|_matched| responds).map(|matched| matched.index)
        });
        matched.chain(self.task.node.peers.links.snapshots_in_flight()).min()
    }

    /// Entries up to this index are never kept for the archive: they exceed its byte limit.
    fn longest_for_archive(&self) -> u64 {
        let kept = self.task.archive_floor.bytes_max();
        let kept =
            if self.task.disk_space.is_nearly_full() { kept.min(SHORT_BYTES_MIN) } else { kept };
        self.task.node.storage.index_at_bytes_from_end(kept).unwrap_or(0)
    }

    async fn purge(&self, keeps_nothing: bool) {
        let (state_bytes, sent_bytes) =
            self.task.node.store.read(|store| (own_snapshot_bytes(store), store.space().bytes));
        let (keep, keep_for_peers) = if keeps_nothing {
            (0, 0)
        } else if self.task.disk_space.is_nearly_full() {
            (0, SHORT_BYTES_MIN)
        } else {
            let keep = self.task.log_bytes_min.max(state_bytes / 2);
            // A member that is further behind is sent the cold values, too.
            (keep, keep.max(sent_bytes / 2).saturating_mul(KEPT_FOR_PEERS))
        };
        let Some(snapshot) = self.task.node.storage.snapshot().and_then(|info| info.last) else {
            return;
        };
        // openraft ignores a received snapshot whose entries it has, but the file is the newest.
        let is_applied = *self.task.node.store.applied_index().borrow() >= snapshot.index;
        if is_applied && self.snapshot_known_to_raft() < snapshot.index {
            let _ = self.task.node.raft.trigger().snapshot().await;
        }
        let by_size = self.task.node.storage.index_at_bytes_from_end(keep).unwrap_or(0);
        let upto = by_size.max(self.task.node.store.old_format_upto());
        let mut longest = self.task.node.storage.index_at_bytes_from_end(keep_for_peers);
        planted!(self.task.node.buggify, KeepLogForSlowMember, longest = None);
        let upto = purge_upto(upto.min(snapshot.index), self.needed(), longest.unwrap_or(0));
        let upto = purge_upto(upto, self.task.archive_floor.archived(), self.longest_for_archive());
        self.purge_now(upto).await;
    }

    fn snapshot_known_to_raft(&self) -> u64 {
        self.task.node.raft.data_metrics().borrow_watched().snapshot.map_or(0, |last| last.index)
    }

    /// Purges the log up to an entry that a snapshot covers, whoever still needs it.
    pub(crate) async fn purge_now(&self, upto: u64) {
        // openraft purges no further. It would go on sending the entries in between, on streams that
        // are ended at once, and so replicate nothing.
        let upto = upto.min(self.snapshot_known_to_raft());
        let purged = self.task.node.storage.purged().map_or(0, |purged| purged.index);
        if upto > purged {
            // If openraft has stopped, that is reported elsewhere.
            let _ = self.task.node.raft.trigger().purge_log(upto).await;
            // openraft waits for the streams that may still send these entries.
            self.task.node.peers.links.force_purge(upto);
        }
    }
}

/// Whether a snapshot now would free enough space on a disk that is nearly full: `log_bytes` are
/// not covered by the last one, and the state had `before` bytes then.
fn frees_enough(log_bytes: u64, before: u64, state_bytes: u64) -> bool {
    log_bytes.saturating_add(before.saturating_sub(state_bytes))
        >= SHORT_BYTES_MIN.max(state_bytes / 16)
}

/// The last index to purge. `upto` is the limit by size. Entries after `needed` are kept for
/// members or the archive, but only those after `longest`, which bounds how much is kept for them.
fn purge_upto(upto: u64, needed: Option<u64>, longest: u64) -> u64 {
    match needed {
        Some(needed) if needed < upto => needed.max(longest.min(upto)),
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
        for (needed, longest, purged) in [
            (None, 0, 100),
            (Some(150), 0, 100),
            (Some(100), 0, 100),
            (Some(60), 0, 60),
            (Some(60), 40, 60),
            // It is so far behind that it gets a snapshot: nothing is kept for it beyond the bound.
            (Some(60), 80, 80),
            (Some(60), 120, 100),
        ] {
            assert_eq!(purge_upto(100, needed, longest), purged, "{needed:?}, {longest}");
        }
    }
}
