//! Hands out the outcomes of a batch, each as soon as the write gate allows it.

use std::time::Duration;

use mainstay_kv::{Applied, Outcome};
use mainstay_peer::message::ProposalFailure;
use mainstay_replica::{
    damage::DamageReports,
    write_gate::{PendingWriteAck, WriteGate},
};
use mainstay_world::{self as world, Buggify, Instant, planted};
use tokio::sync::OwnedSemaphorePermit;

use crate::propose::batcher::OutcomeSender;

/// How long an outcome waits for the chain before it counts as unknown.
const HOLD_MAX: Duration = Duration::from_secs(6);

/// The outcomes of one batch that wait. Each keeps its share of the proposal queue.
pub(crate) struct PendingBatchAcks {
    /// The gate and the epoch; `None` if the gate was closed, so that the batch has no client
    /// proposals.
    gate: Option<(WriteGate, u64)>,
    term: u64,
    damage: DamageReports,
    buggify: Buggify,
    held: Vec<(OutcomeSender, Applied, OwnedSemaphorePermit)>,
}

impl PendingBatchAcks {
    pub(crate) const fn new(
        gate: Option<(WriteGate, u64)>,
        term: u64,
        damage: DamageReports,
        buggify: Buggify,
    ) -> Self {
        Self { gate, term, damage, buggify, held: Vec::new() }
    }

    /// Sends an outcome, or holds it for [`Self::finish`].
    pub(crate) fn offer(
        &mut self,
        reply: OutcomeSender,
        outcome: Result<Applied, ProposalFailure>,
        permit: OwnedSemaphorePermit,
    ) {
        match outcome {
            // The entry is committed, but what this store made of it may be wrong.
            Ok(_applied) if self.damage.of_store().is_some() => {
                drop(reply.send(Err(ProposalFailure::Unknown)));
            }
            Ok(applied) if !self.allows(&applied) => self.held.push((reply, applied, permit)),
            // The caller may have given up.
            outcome => drop(reply.send(outcome)),
        }
    }

    /// Asks for the held entries to be archived at once, and sends their outcomes when they are.
    pub(crate) async fn finish(mut self) {
        let newest = self.held.iter().map(|(_reply, applied, _permit)| applied.sequence).max();
        let (Some(newest), Some((gate, epoch))) = (newest, self.gate.clone()) else { return };
        gate.note(epoch, |facts| facts.awaited = facts.awaited.max(newest));
        let mut changes = gate.changes();
        let deadline = Instant::now() + HOLD_MAX;
        loop {
            let has_ended = gate.facts(epoch).has_ended;
            for (reply, applied, permit) in std::mem::take(&mut self.held) {
                self.offer(reply, Ok(applied), permit);
            }
            let left = deadline.since(Instant::now());
            if self.held.is_empty()
                || has_ended
                || world::timeout(left, changes.changed()).await.is_err()
            {
                break;
            }
        }
        for (reply, _applied, _permit) in self.held {
            let _ = reply.send(Err(ProposalFailure::Unarchived));
        }
    }

    fn allows(&self, applied: &Applied) -> bool {
        let Some((gate, epoch)) = &self.gate else {
            let is_write = matches!(
                applied.result,
                Ok(Outcome::Put(_) | Outcome::Deleted(_) | Outcome::Txn(_) | Outcome::Barrier)
            );
            assert!(!is_write, "no write of a client passes a closed gate");
            return true;
        };
        let is_barrier = matches!(applied.result, Ok(Outcome::Barrier));
        let mut entry = PendingWriteAck { term: self.term, sequence: applied.sequence, is_barrier };
        let (mut rules, mut facts) = (gate.rules(), gate.facts(*epoch));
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
