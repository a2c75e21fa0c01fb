//! Hands out the outcomes of a batch, each as soon as the write gate allows it.
//!
//! The write gate holds the rules between a primary site and its standby. They may demand that a
//! write is in the archive before its client is told that it has succeeded.

use std::time::Duration;

use mainstay_kv::{Applied, Outcome};
use mainstay_peer::message::ProposalFailure;
use mainstay_replica::{
    damage::DamageReports,
    write_gate::{PendingWriteAck, WriteGate},
};
use mainstay_world::{self as world, Buggify, Instant, planted};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

/// How long an outcome waits for the archive before it is reported as unknown.
const HOLD_MAX: Duration = Duration::from_secs(6);

/// Takes the outcome of one proposal to its caller.
pub(crate) type OutcomeSender = oneshot::Sender<Result<Applied, ProposalFailure>>;

/// The write gate of a site that accepts writes, and the epoch in which it does.
#[derive(Clone)]
pub(crate) struct OpenGate {
    pub(crate) gate: WriteGate,
    pub(crate) epoch: u64,
}

/// The outcomes of one batch that the write gate holds back.
pub(crate) struct PendingBatchAcks {
    /// `None` if the gate was closed, so that the batch has no client proposals.
    gate: Option<OpenGate>,
    term: u64,
    damage: DamageReports,
    buggify: Buggify,
    held: Vec<HeldOutcome>,
}

struct HeldOutcome {
    reply: OutcomeSender,
    applied: Applied,
    /// A held outcome still counts against the size of the proposal queue.
    queue_share: OwnedSemaphorePermit,
}

impl PendingBatchAcks {
    pub(crate) const fn new(
        gate: Option<OpenGate>,
        term: u64,
        damage: DamageReports,
        buggify: Buggify,
    ) -> Self {
        Self { gate, term, damage, buggify, held: Vec::new() }
    }

    /// Sends the outcome of a proposal to its caller, with two exceptions:
    /// - If the store is damaged, the caller is told that the outcome is unknown.
    /// - A write that has to reach the archive first is held until [`Self::finish`] sends it. It
    ///   keeps `queue_share`, so it still counts against the size of the proposal queue.
    pub(crate) fn offer(
        &mut self,
        reply: OutcomeSender,
        outcome: Result<Applied, ProposalFailure>,
        queue_share: OwnedSemaphorePermit,
    ) {
        match outcome {
            // The entry is committed, but a damaged store may have computed a wrong outcome.
            Ok(_applied) if self.damage.of_store().is_some() => {
                drop(reply.send(Err(ProposalFailure::Unknown)));
            }
            Ok(applied) if !self.may_acknowledge(&applied) => {
                self.held.push(HeldOutcome { reply, applied, queue_share });
            }
            // The caller may have given up.
            outcome => drop(reply.send(outcome)),
        }
    }

    /// Sends the outcomes that were held back because their entries were not in the archive yet.
    /// Asks the archiver to upload those entries now, and sends each outcome as soon as it may.
    ///
    /// The wait ends after [`HOLD_MAX`], or when this site's epoch (its time as the primary) ends.
    /// Outcomes that are still held then fail as unarchived.
    pub(crate) async fn finish(mut self) {
        let Some(newest) = self.held.iter().map(|held| held.applied.sequence).max() else { return };
        let OpenGate { gate, epoch } = self.gate.clone().expect("only an open gate holds outcomes");
        // The write gate shares the archive's progress with the archiver. Raising `awaited` tells
        // the archiver that clients wait for the entries up to `newest`.
        gate.note(epoch, |facts| facts.awaited = facts.awaited.max(newest));
        let mut gate_changes = gate.changes();
        let deadline = Instant::now() + HOLD_MAX;
        loop {
            let has_epoch_ended = gate.facts(epoch).has_ended;
            // `offer` sends an outcome, or puts it back into `self.held`.
            for held in std::mem::take(&mut self.held) {
                self.offer(held.reply, Ok(held.applied), held.queue_share);
            }
            let time_left = deadline.since(Instant::now());
            if self.held.is_empty() || has_epoch_ended {
                break;
            }
            let has_timed_out = world::timeout(time_left, gate_changes.changed()).await.is_err();
            if has_timed_out {
                break;
            }
        }
        for held in self.held {
            let _ = held.reply.send(Err(ProposalFailure::Unarchived));
        }
    }

    /// Whether the caller may be told of `applied` now, or the entry has to reach the archive
    /// first so that it survives a failover to the standby site. The write gate has the rules for
    /// this decision, and the facts about the archive's progress.
    fn may_acknowledge(&self, applied: &Applied) -> bool {
        // Without an open gate, the site accepted no writes when this batch was proposed. The batch
        // then has only internal commands, which need not wait for the archive.
        let Some(OpenGate { gate, epoch }) = &self.gate else {
            let is_write = matches!(
                applied.result,
                Ok(Outcome::Put(_) | Outcome::Deleted(_) | Outcome::Txn(_) | Outcome::Barrier)
            );
            assert!(!is_write, "no write of a client passes a closed gate");
            return true;
        };
        // A barrier is an empty entry that is acknowledged only once it would survive an automatic
        // failover.
        let is_barrier = matches!(applied.result, Ok(Outcome::Barrier));
        let mut entry = PendingWriteAck { term: self.term, sequence: applied.sequence, is_barrier };
        let mut rules = gate.rules();
        let mut facts = gate.facts(*epoch);
        // Deliberate bugs, which the simulator can switch on to prove that it detects them.
        planted!(self.buggify, AckBeforeArchive, rules.ack = mainstay_kv::ArchiveAck::Before);
        planted!(
            self.buggify,
            LagUnbounded,
            facts.archived_until = Some((entry.term, Instant::now()))
        );
        planted!(self.buggify, LockBeforeArchive, entry.is_barrier = false);
        rules.may_acknowledge(&facts, entry, Instant::now())
    }
}
