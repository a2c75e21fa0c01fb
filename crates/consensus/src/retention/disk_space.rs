//! Which proposals are accepted while disks are nearly full.
//!
//! Storage keeps a reserve of disk space and reports when it is in use. A cluster that has filled
//! its disks must stay usable: proposals that free space, and those that keep leases and sessions
//! alive, are accepted from the reserve; everything else is refused. If only the leader is short of
//! space, it accepts everything while it hands over to a voter with space. Both may write
//! [`RESERVE_BYTES_MAX`] of log, which is free again as soon as a snapshot covers it (see
//! `retention`), so that a stream of deletes cannot use up the space which that snapshot needs.
//!
//! Every node checks before each of its heartbeats, and reports a shortage with them.

use std::sync::Arc;

use mainstay_kv::{
    Proposal, SiteCommand,
    command::{Command, Operation, Txn},
};
use mainstay_peer::message::DiskPressure;
use mainstay_storage::{FreeSpaceState, Storage};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Log that may be written from the reserve before a snapshot covers it, in bytes.
const RESERVE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Which proposals a leader accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LowDiskWritePolicy {
    /// Everything.
    All,
    /// Those that free space, and those that keep leases and sessions alive.
    FreeingOnly,
    /// None: a voter with space is about to lead and will accept them.
    AwaitTransfer,
    /// None until there is space.
    Nothing,
}

/// How much of a node's reserve is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskReserveState {
    /// The reserve is unused.
    Unused,
    /// It is being used.
    InUse,
    /// It may not be used any further.
    Exhausted,
}

impl LowDiskWritePolicy {
    /// Which proposals a leader accepts while disks may be nearly full. `reserve` is the state of
    /// the space that it has set aside for writing log on a nearly full disk.
    ///
    /// If a quorum of the voters has free space, the leader accepts everything until its reserve is
    /// exhausted, and then nothing until a voter with space has taken over. Without such a quorum,
    /// it accepts only proposals that free space or keep the cluster working, and nothing once its
    /// reserve is exhausted.
    const fn of(reserve: DiskReserveState, has_quorum_with_space: bool) -> Self {
        match (reserve, has_quorum_with_space) {
            (DiskReserveState::Unused | DiskReserveState::InUse, true) => Self::All,
            (DiskReserveState::Exhausted, true) => Self::AwaitTransfer,
            (DiskReserveState::Unused | DiskReserveState::InUse, false) => Self::FreeingOnly,
            (DiskReserveState::Exhausted, false) => Self::Nothing,
        }
    }
}

/// The space on this node's disk, and what a leader accepts because of it.
#[derive(Clone)]
pub(crate) struct DiskSpace(Arc<DiskSpaceState>);

struct DiskSpaceState {
    storage: Storage,
    space: watch::Receiver<FreeSpaceState>,
    write_policy: watch::Sender<LowDiskWritePolicy>,
    /// The first log index that was written from the reserve; `None` while the reserve is unused.
    first_reserve_index: Mutex<Option<u64>>,
}

impl DiskSpace {
    pub(crate) fn new(storage: Storage) -> Self {
        let space = storage.space();
        let write_policy = watch::Sender::new(LowDiskWritePolicy::All);
        let first_reserve_index = Mutex::default();
        Self(Arc::new(DiskSpaceState { storage, space, write_policy, first_reserve_index }))
    }

    /// Whether this node's disk is nearly full.
    pub(crate) fn is_nearly_full(&self) -> bool {
        *self.0.space.borrow() != FreeSpaceState::Ok
    }

    /// Whether the disk is nearly full and its reserve is used up, so that no more log may be
    /// written until a snapshot covers some.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_nearly_full() && self.reserve(true) == DiskReserveState::Exhausted
    }

    /// A receiver of which proposals this node accepts as the leader, as of the last check.
    pub(crate) fn write_policy(&self) -> watch::Receiver<LowDiskWritePolicy> {
        self.0.write_policy.subscribe()
    }

    /// Checks this node's disk, and publishes which proposals it accepts; only a leader restricts
    /// them. Returns the shortage to report to the other nodes.
    pub(crate) fn check(&self, leads: bool, has_quorum_with_space: bool) -> DiskPressure {
        let is_nearly_full = self.is_nearly_full();
        let reserve = self.reserve(is_nearly_full);
        let write_policy = if leads {
            LowDiskWritePolicy::of(reserve, has_quorum_with_space)
        } else {
            LowDiskWritePolicy::All
        };
        self.0
            .write_policy
            .send_if_modified(|before| std::mem::replace(before, write_policy) != write_policy);
        DiskPressure { is_nearly_full, rejects_writes: write_policy != LowDiskWritePolicy::All }
    }

    /// The state of the disk reserve: the space set aside for writing log on a nearly full disk.
    /// The first call that finds the disk nearly full notes where the log ends. The reserve is
    /// exhausted when [`RESERVE_BYTES_MAX`] of log follow that point. Entries that a snapshot
    /// covers do not count.
    fn reserve(&self, is_nearly_full: bool) -> DiskReserveState {
        let mut first_reserve_index = self.0.first_reserve_index.lock();
        if !is_nearly_full {
            *first_reserve_index = None;
            return DiskReserveState::Unused;
        }
        let storage = &self.0.storage;
        let first_index = *first_reserve_index
            .get_or_insert_with(|| storage.last().map_or(0, |last| last.index.saturating_add(1)));
        let snapshot_index =
            storage.snapshot().and_then(|info| info.last).map_or(0, |last| last.index);
        let written_bytes = storage.bytes_since(first_index.max(snapshot_index));
        if written_bytes < RESERVE_BYTES_MAX {
            DiskReserveState::InUse
        } else {
            DiskReserveState::Exhausted
        }
    }
}

/// Whether an encoded proposal is accepted while disks are nearly full.
pub(crate) fn is_allowed_on_full_disk(proposal: &[u8]) -> bool {
    Proposal::from_bytes(proposal).is_ok_and(|proposal| frees_space(&proposal.command))
}

/// Whether a command is accepted while disks are nearly full: it frees space, or it is needed to
/// keep leases, sessions and the cluster working and takes hardly any.
#[must_use]
pub fn frees_space(command: &Command) -> bool {
    match command {
        Command::Delete(_)
        | Command::Compact { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseKeepAlive { .. }
        | Command::SessionOpen
        | Command::Configure(_)
        | Command::Tick
        | Command::RaiseFormat { .. }
        | Command::Auth(_) => true,
        // Of the commands that manage a primary or standby site, only `Fill` carries bulk data: a
        // part of a base backup that a new standby loads.
        Command::Site(command) => !matches!(**command, SiteCommand::Fill { .. }),
        Command::Txn(txn) => writes_nothing_new(txn),
        Command::Put(_)
        | Command::LeaseGrant { .. }
        | Command::Replicated { .. }
        | Command::Import(_) => false,
    }
}

/// Whether a transaction has no put in either branch, including its nested transactions.
fn writes_nothing_new(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match operation {
        Operation::Range(_) | Operation::Delete(_) => true,
        Operation::Put(_) => false,
        Operation::Txn(nested) => writes_nothing_new(nested),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mainstay_kv::command::{Delete, KeyRange, Put};

    use super::*;

    #[test]
    fn if_only_the_leader_is_short_of_space_it_accepts_writes_until_its_reserve_is_spent() {
        assert_eq!(LowDiskWritePolicy::of(DiskReserveState::Unused, true), LowDiskWritePolicy::All);
        assert_eq!(LowDiskWritePolicy::of(DiskReserveState::InUse, true), LowDiskWritePolicy::All);
        assert_eq!(
            LowDiskWritePolicy::of(DiskReserveState::Exhausted, true),
            LowDiskWritePolicy::AwaitTransfer
        );
    }

    #[test]
    fn without_space_on_a_quorum_only_freeing_writes_are_accepted_until_the_reserve_is_spent() {
        assert_eq!(
            LowDiskWritePolicy::of(DiskReserveState::Unused, false),
            LowDiskWritePolicy::FreeingOnly
        );
        assert_eq!(
            LowDiskWritePolicy::of(DiskReserveState::InUse, false),
            LowDiskWritePolicy::FreeingOnly
        );
        assert_eq!(
            LowDiskWritePolicy::of(DiskReserveState::Exhausted, false),
            LowDiskWritePolicy::Nothing
        );
    }

    #[test]
    fn deletes_are_accepted_from_the_reserve_but_a_transaction_that_could_put_is_not() {
        let delete = Delete { range: KeyRange::all(), want_previous: false };
        let put = Put {
            key: Bytes::from_static(b"k"),
            value: Some(Bytes::new()),
            lease: None,
            want_previous: false,
        };
        let is_accepted = |command| {
            is_allowed_on_full_disk(
                &Proposal::unattributed(command).to_bytes().expect("it can be encoded"),
            )
        };
        assert!(is_accepted(Command::Delete(delete.clone())));
        assert!(is_accepted(Command::Compact { revision: 7 }));
        assert!(is_accepted(Command::LeaseKeepAlive { ids: vec![1] }));
        assert!(!is_accepted(Command::Put(put.clone())));
        assert!(!is_accepted(Command::LeaseGrant { id: 0, ttl_ms: 1 }));
        let txn = |success, failure| Txn { compares: Vec::new(), success, failure };
        let deleting = txn(vec![Operation::Delete(delete)], Vec::new());
        assert!(is_accepted(Command::Txn(deleting.clone())));
        let putting = txn(vec![Operation::Txn(deleting)], vec![Operation::Put(put)]);
        assert!(!is_accepted(Command::Txn(putting)));
        assert!(!is_allowed_on_full_disk(b"no proposal"));
    }
}
