//! What a site knows when it decides, and what follows from it for a failover.

use mainstay_kv::{ArchiveAck, Chain, FailoverMode, Pair};

use crate::{
    ChainEnd, EndPut, Obstacle, Phase, Read, Readings, Segments, SiteReport, Step, Tail,
    WitnessState,
};

/// What a decision depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SiteFacts {
    /// The site's cluster.
    pub cluster_id: u64,
    /// The fingerprint of the URL by which it reaches the archive.
    pub store: u64,
    /// The replicated format in force.
    pub format: u64,
    /// Its phase.
    pub phase: Phase,
    /// The chain that it writes, follows or replaces.
    pub chain: Chain,
    /// The stored rules of its pair.
    pub rules: Rules,
    /// The longest lag of the archive with which a primary calls a loss bounded, in milliseconds.
    pub lag_ms_max: u64,
    /// The first segment that a standby has not applied.
    pub next_segment: u64,
    /// Whether a standby has applied nothing of its chain.
    pub is_chain_empty: bool,
    /// Whether a standby has missed a reported segment since the primary last read its proof.
    pub doubts_store: bool,
    /// Whether a new cluster has keys.
    pub has_own_data: bool,
    /// Whether this site's chain has an END, or the witness names a successor.
    pub has_ended: bool,
    /// Whether it has opened, and is not known to have acknowledged a write since.
    pub awaits_first_write: bool,
    /// Whether a drill has made it the primary, and has not ended.
    pub owes_switch_back: bool,
    /// Whether the change that is under way has stalled, or is past its deadline.
    pub is_overdue: bool,
    /// Whether calls to the witness have failed for seconds. A single failure does not show that.
    pub is_witness_lost: bool,
    /// What this node knows of the END of a switchover.
    pub end_put: EndPut,
    /// The facts that take a call.
    pub read: Readings,
}

/// The stored rules on which changes of role depend.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Rules {
    /// Whether there is a witness.
    pub has_witness: bool,
    /// See [`Pair::witness_version`].
    pub witness_version: u64,
    /// See [`Pair::gate_version`].
    pub gate_version: u64,
    /// When a write is acknowledged.
    pub ack: ArchiveAck,
    /// Whether the standby takes over by itself.
    pub failover: FailoverMode,
    /// The time to live of the permit, in milliseconds.
    pub permit_ttl_ms: u64,
    /// Whether an operator has dissolved the pair.
    pub has_left: bool,
}

impl From<&Pair> for Rules {
    /// Extracts the settings that affect switchover and failover from the state of a pair of sites.
    fn from(pair: &Pair) -> Self {
        Self {
            has_witness: pair.rules.witness.is_some(),
            witness_version: pair.witness_version,
            gate_version: pair.gate_version,
            ack: pair.rules.archive_ack,
            failover: pair.rules.failover.unwrap_or_default(),
            permit_ttl_ms: pair.rules.permit_ttl_ms,
            has_left: pair.rules.has_left,
        }
    }
}

impl SiteFacts {
    /// The current state of the witness. `Err` is the step that reads it, or a wait if the read has
    /// failed or the rules name no witness.
    pub(crate) fn require_witness(&self) -> Result<&WitnessState, Step> {
        if !self.rules.has_witness {
            return Err(Obstacle::NoWitness.into());
        }
        self.read.witness.require(Read::Witness(self.chain.home))
    }

    /// The witness's last response to this node; `None` if there is no witness, or if the last call
    /// to it has failed. `Err` is the step that fetches that response.
    pub(crate) fn last_witness(&self) -> Result<Option<&WitnessState>, Step> {
        if self.rules.has_witness { self.read.witness.attempt(Read::LastWitness) } else { Ok(None) }
    }

    /// The report of another cluster that, according to the witness, has irrevocably become the
    /// primary in a later epoch than this site's.
    pub(crate) fn other_successor<'a>(&self, witness: &'a WitnessState) -> Option<&'a SiteReport> {
        witness.successor_of(self.chain.epoch).filter(|report| report.cluster_id != self.cluster_id)
    }

    /// The newest segment of the site's archive chain. `Err` is the step that searches the archive
    /// for it, or a wait if that search has failed.
    pub(crate) fn require_tail(&self) -> Result<&Tail, Step> {
        self.read.tail.require(Read::Tail(self.chain))
    }

    /// Whether the END marker `end` names this site as the next primary.
    pub(crate) const fn is_successor(&self, end: &ChainEnd) -> bool {
        end.successor == self.cluster_id
    }

    /// The longest time span of acknowledged writes that a failover to this standby would lose, in
    /// milliseconds. It is judged by the primary's last status report to the witness, the third
    /// cluster that arbitrates between the sites. The bound holds once the standby has applied the
    /// archive segment that this report names.
    ///
    /// # Errors
    /// Why no bound is known.
    pub fn loss_ms_max(&self, witness: &WitnessState) -> Result<u64, Obstacle> {
        // An operator has dissolved the pair of sites, so the primary promises nothing.
        if self.rules.has_left {
            return Err(Obstacle::Left);
        }
        let report =
            witness.current_report(self.rules.witness_version).ok_or(Obstacle::Unreported)?;
        // A report from an earlier epoch predates the current primary's first write. So does the
        // one that this primary made while it was still failing over (`replaces` is set).
        let predates_first_write = report.epoch < self.chain.epoch
            || (report.epoch == self.chain.epoch && report.replaces.is_some());
        if predates_first_write {
            // A primary must report before it lets the archive lag without bound, and this one has
            // not reported since it took over. So the bound follows from the pair's settings.
            return match self.rules.ack {
                // Writes are acknowledged only once archived, and that setting has not changed
                // since the report.
                ArchiveAck::After if self.rules.gate_version == report.rules_version => Ok(0),
                // This standby has applied nothing from the new primary, so the usual limit on the
                // archive's lag is assumed.
                _ if self.is_chain_empty => Ok(self.lag_ms_max),
                _ => Err(Obstacle::Unreported),
            };
        }
        // A primary reports no bound while it acknowledges writes that it cannot archive in time.
        let bound = report.loss_ms_max.ok_or(Obstacle::Ineligible(report.revision))?;
        // The bound holds only if both sites use the same archive. The proof is a test object that
        // this standby writes and the primary reads. If the standby later misses a reported
        // segment, it `doubts_store` until the primary has read a new proof.
        let has_read_proof = report.has_read(self.cluster_id, Some(self.store));
        if has_read_proof && !self.doubts_store {
            Ok(bound)
        } else if report.proof.is_none() {
            Err(Obstacle::NotYetProven(report.revision))
        } else {
            Err(Obstacle::Unproven(report.revision))
        }
    }

    /// Checks that this standby may fail over, given the state of the `witness`:
    /// - No site is taking over in a later epoch.
    /// - The primary's lease at the witness (the permit) has expired.
    /// - The loss of writes is bounded.
    ///
    /// Returns the longest time span of acknowledged writes that can be lost, in milliseconds.
    pub(crate) fn check_failover(&self, witness: &WitnessState) -> Result<u64, Obstacle> {
        if let Some(claim) = witness.claim_after(self.chain.epoch) {
            return Err(Obstacle::OtherHolder(claim.cluster_id));
        }
        if let (Some(primary), Some(_permit)) = (&witness.primary, witness.permit) {
            return Err(Obstacle::PrimaryAlive(primary.endpoint.clone()));
        }
        // An abandoned failover may have sent an END marker, which closes the primary's archive and
        // can arrive late. A primary that expects such a marker keeps the archive's lag within
        // `lag_ms_max`. If this standby has found that very marker, the loss has the same bound.
        let has_found_end = matches!(self.read.segments.known(), Some(Segments::Ended(_)));
        // The 0 accepts an expected marker at any segment number.
        let expected_end = witness.pending_end(self.chain.epoch, 0);
        if has_found_end && expected_end.is_some_and(|end| end.number == self.next_segment) {
            return Ok(self.lag_ms_max);
        }
        self.loss_ms_max(witness)
    }
}
