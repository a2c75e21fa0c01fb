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

use std::sync::{Arc, Mutex, PoisonError};

use mainstay_codec::decode;
use mainstay_kv::{
    ENVELOPE_BYTES_MAX, Proposal, SiteCommand,
    command::{Command, Operation, Txn},
};
use mainstay_storage::{SpaceState, Storage};
use tokio::sync::watch;

use crate::peer::message::Shortage;

/// Log that may be written from the reserve before a snapshot covers it, in bytes.
const RESERVE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Which proposals a leader accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intake {
    /// Everything.
    All,
    /// Those that free space, and those that keep leases and sessions alive.
    Relief,
    /// None: a voter with space is about to lead and will accept them.
    Successor,
    /// None until there is space.
    Nothing,
}

/// How much of a node's reserve is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reserve {
    /// The reserve is unused.
    Whole,
    /// It is being used.
    InUse,
    /// It may not be used any further.
    Spent,
}

impl Intake {
    /// What a leader accepts with this `reserve`, depending on whether a quorum has space.
    const fn of(reserve: Reserve, has_quorum_with_space: bool) -> Self {
        match (reserve, has_quorum_with_space) {
            (Reserve::Whole | Reserve::InUse, true) => Self::All,
            (Reserve::Spent, true) => Self::Successor,
            (Reserve::Whole | Reserve::InUse, false) => Self::Relief,
            (Reserve::Spent, false) => Self::Nothing,
        }
    }
}

/// The space on this node's disk, and what a leader accepts because of it.
#[derive(Clone)]
pub(crate) struct DiskSpace(Arc<Shared>);

struct Shared {
    storage: Storage,
    space: watch::Receiver<SpaceState>,
    intake: watch::Sender<Intake>,
    /// The first log index that was written from the reserve; `None` while the reserve is unused.
    used_since: Mutex<Option<u64>>,
}

impl DiskSpace {
    pub(crate) fn new(storage: Storage) -> Self {
        let space = storage.space();
        let (intake, used_since) = (watch::Sender::new(Intake::All), Mutex::default());
        Self(Arc::new(Shared { storage, space, intake, used_since }))
    }

    /// Whether this node's disk is nearly full.
    pub(crate) fn is_short(&self) -> bool {
        *self.0.space.borrow() != SpaceState::Ok
    }

    /// What is accepted if this node leads, as of the last check.
    pub(crate) fn intake(&self) -> watch::Receiver<Intake> {
        self.0.intake.subscribe()
    }

    /// Checks the disk; `has_quorum_with_space` says whether a quorum has space. Returns the
    /// shortage to report to the other nodes.
    pub(crate) fn look(&self, leads: bool, has_quorum_with_space: bool) -> Shortage {
        let is_short = self.is_short();
        let reserve = self.reserve(is_short);
        let intake = if leads { Intake::of(reserve, has_quorum_with_space) } else { Intake::All };
        self.0.intake.send_if_modified(|before| std::mem::replace(before, intake) != intake);
        Shortage { of_disk: is_short, refuses: intake != Intake::All }
    }

    fn reserve(&self, is_short: bool) -> Reserve {
        let mut used_since = self.0.used_since.lock().unwrap_or_else(PoisonError::into_inner);
        if !is_short {
            *used_since = None;
            return Reserve::Whole;
        }
        let storage = &self.0.storage;
        let since = *used_since
            .get_or_insert_with(|| storage.last().map_or(0, |last| last.index.saturating_add(1)));
        let covered = storage.snapshot().and_then(|info| info.last).map_or(0, |last| last.index);
        let written = storage.bytes_since(since.max(covered));
        if written < RESERVE_BYTES_MAX { Reserve::InUse } else { Reserve::Spent }
    }
}

/// Whether an encoded proposal is accepted from the reserve.
pub(crate) fn is_relief(proposal: &[u8]) -> bool {
    let decoded = decode::<Proposal>(proposal, ENVELOPE_BYTES_MAX);
    decoded.is_ok_and(|proposal| relieves(&proposal.command))
}

/// Whether a command frees space, or keeps something alive and needs hardly any.
#[must_use]
pub fn relieves(command: &Command) -> bool {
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
        Command::Site(command) => !matches!(**command, SiteCommand::Fill { .. }),
        Command::Txn(txn) => writes_nothing_new(txn),
        Command::Put(_)
        | Command::LeaseGrant { .. }
        | Command::Replicated { .. }
        | Command::Import(_) => false,
    }
}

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
        assert_eq!(Intake::of(Reserve::Whole, true), Intake::All);
        assert_eq!(Intake::of(Reserve::InUse, true), Intake::All);
        assert_eq!(Intake::of(Reserve::Spent, true), Intake::Successor);
    }

    #[test]
    fn without_space_on_a_quorum_only_relief_is_accepted_until_the_reserve_is_spent() {
        assert_eq!(Intake::of(Reserve::Whole, false), Intake::Relief);
        assert_eq!(Intake::of(Reserve::InUse, false), Intake::Relief);
        assert_eq!(Intake::of(Reserve::Spent, false), Intake::Nothing);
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
        let is_taken = |command| {
            is_relief(&Proposal::unattributed(command).to_bytes().expect("it can be encoded"))
        };
        assert!(is_taken(Command::Delete(delete.clone())));
        assert!(is_taken(Command::Compact { revision: 7 }));
        assert!(is_taken(Command::LeaseKeepAlive { ids: vec![1] }));
        assert!(!is_taken(Command::Put(put.clone())));
        assert!(!is_taken(Command::LeaseGrant { id: 0, ttl_ms: 1 }));
        let txn = |success, failure| Txn { compares: Vec::new(), success, failure };
        let deleting = txn(vec![Operation::Delete(delete)], Vec::new());
        assert!(is_taken(Command::Txn(deleting.clone())));
        let putting = txn(vec![Operation::Txn(deleting)], vec![Operation::Put(put)]);
        assert!(!is_taken(Command::Txn(putting)));
        assert!(!is_relief(b"no proposal"));
    }
}
