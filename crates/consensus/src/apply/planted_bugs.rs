//! The planted bugs of applying, which show that a simulation detects them, and the faults that make
//! one store wrong. In production, every function returns or keeps its argument.

use std::collections::VecDeque;

use mainstay_kv::{Command, Envelope, Operation};
use mainstay_replica::applier::{BatchLimits, CommittedEntry};
use mainstay_world::{Bug, Buggify, NodeEvent, StoreFault};

/// Corrupts what is applied.
pub(super) struct ApplyPlantedBugs {
    buggify: Buggify,
    /// The store came from this node's own snapshot, and nothing was applied since.
    is_just_restored: bool,
    received_snapshots: u64,
}

impl ApplyPlantedBugs {
    pub(super) const fn new(buggify: Buggify) -> Self {
        Self { buggify, is_just_restored: false, received_snapshots: 0 }
    }

    /// Corrupts the committed entries that are about to be applied, if the simulator has planted
    /// such a bug on purpose, to test that its checkers notice. Does nothing in production.
    pub(super) fn entries<R>(&mut self, entries: &mut VecDeque<CommittedEntry<R>>) {
        let is_simulated = self.buggify.is_watched();
        if !is_simulated {
            return;
        }
        self.inject_store_faults(entries);
        if self.buggify.is_planted(Bug::ApplyOutOfOrder) && entries.len() > 1 {
            entries.swap(0, 1);
        }
        // Drops the reads from each transaction that no proposer on this node waits for. A read
        // of a compacted revision then fails the transaction on the leader, but not here.
        if self.buggify.is_planted(Bug::ForgiveCompactedRead) {
            let unawaited = entries.iter_mut().filter(|entry| entry.responder.is_none());
            unawaited.filter_map(|entry| entry.envelope.as_mut()).for_each(forgive_reads);
        }
        // The remaining bugs repeat or skip the first command after the node has loaded its own
        // snapshot at startup.
        let first = entries.iter().position(|entry| entry.envelope.is_some());
        if let Some(first) = first
            && std::mem::take(&mut self.is_just_restored)
        {
            if self.buggify.is_planted(Bug::ApplyAgainAfterStart) {
                let position = entries[first].position;
                let envelope = entries[first].envelope.clone();
                let again = CommittedEntry { position, envelope, responder: None, mark: None };
                entries.insert(first, again);
            }
            if self.buggify.is_planted(Bug::SkipAfterStart) {
                entries[first].envelope = None;
            }
        }
    }

    /// For each [`StoreFault`] that the simulator has scheduled, alters the time or the value of
    /// one entry, so that this node's store differs from the others.
    fn inject_store_faults<R>(&self, entries: &mut VecDeque<CommittedEntry<R>>) {
        for entry in entries {
            let Some(envelope) = &mut entry.envelope else { continue };
            if self.inject_store_fault(envelope) {
                self.buggify.note(|| NodeEvent::StoreWentWrong { from: entry.position.index });
            }
        }
    }

    /// Returns whether a scheduled fault has altered the envelope.
    fn inject_store_fault(&self, envelope: &mut Envelope) -> bool {
        match &mut envelope.proposal.command {
            // A lease id is derived from the time, so clients would see the fault in the response.
            // A standby ignores the time of its own site commands.
            Command::LeaseGrant { .. } | Command::Site(_) => false,
            // A standby applies the primary's envelope, and takes the time from that one.
            Command::Replicated { envelope: encoded, .. } => {
                let Ok(mut source) = Envelope::from_bytes(encoded) else { return false };
                let is_altered = self.inject_store_fault(&mut source);
                if is_altered && let Ok(altered) = source.to_bytes() {
                    *encoded = altered;
                }
                is_altered
            }
            command => {
                if let Some(days) = self.buggify.take_fault(StoreFault::WrongTime) {
                    envelope.wall_ms += days * 24 * 60 * 60 * 1_000;
                    true
                } else if let Command::Put(put) = command
                    && let Some(number) = self.buggify.take_fault(StoreFault::WrongValue)
                {
                    put.value = Some(number.to_string().into());
                    true
                } else {
                    false
                }
            }
        }
    }

    /// Returns the `limits` on how much is applied in one go. If the simulator has planted the bug
    /// `ApplyInOneSlice`, to test that its checkers notice, the limits are lifted.
    pub(super) fn batch_limits(&self, limits: BatchLimits) -> BatchLimits {
        if self.buggify.is_planted(Bug::ApplyInOneSlice) {
            return BatchLimits { changes: u64::MAX, unprepared_keys: usize::MAX };
        }
        limits
    }

    /// Returns the removed `members`, unless the bug is planted that forgets them.
    pub(super) fn removed(&self, members: Vec<u64>) -> Vec<u64> {
        if self.buggify.is_planted(Bug::ForgetRemoved) { Vec::new() } else { members }
    }

    /// Notes that the store was just loaded from this node's own snapshot.
    pub(super) const fn snapshot_restored(&mut self) {
        self.is_just_restored = true;
    }

    /// Counts a snapshot from the leader. If the simulator has planted the bug `OneSnapshotOnly`,
    /// to test that its checkers notice, the second snapshot causes a panic.
    pub(super) fn snapshot_received(&mut self) {
        self.is_just_restored = false;
        self.received_snapshots += 1;
        assert!(
            self.received_snapshots < 2 || !self.buggify.is_planted(Bug::OneSnapshotOnly),
            "a snapshot came while another one was being dealt with"
        );
    }
}

/// Drops the reads from a transaction, so that it succeeds even if they ask for a compacted
/// revision.
fn forgive_reads(envelope: &mut Envelope) {
    if let Command::Txn(txn) = &mut envelope.proposal.command {
        txn.success.retain(|operation| !matches!(operation, Operation::Range(_)));
    }
}
