//! What a site knows when it decides, and what follows from it for a failover.

use mainstay_kv::{ArchiveAck, Chain, FailoverMode, Pair};

use crate::{
    ChainEnd, Obstacle, Phase, Read, Readings, Segments, SiteReport, Step, Tail, WitnessState,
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

/// Whether the END of a switchover may have been sent. Only the node that has made the site's last
/// change sends it, so that node can know that none was.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum EndPut {
    /// Another node has made the last change, or this one before its restart.
    #[default]
    Inherited,
    /// None has reached the store.
    NotSent,
    /// None will be sent: the store has refused it, or this node has proposed to open the site again.
    GivenUp,
    /// One may exist, or may still appear.
    InDoubt,
}

impl EndPut {
    /// What holds from the moment in which this node proposes to enter the phase `to`, because that may
    /// take effect late.
    #[must_use]
    pub const fn proposing(self, to: Phase) -> Self {
        if matches!((self, to), (Self::NotSent, Phase::Primary)) { Self::GivenUp } else { self }
    }

    /// What holds when this node has stored a change in the phase `from`.
    #[must_use]
    pub const fn after_change(from: Phase) -> Self {
        if matches!(from, Phase::Draining(_)) { Self::NotSent } else { Self::InDoubt }
    }
}

impl SiteFacts {
    /// The present state of the witness.
    pub(crate) fn witness(&self) -> Result<&WitnessState, Step> {
        if !self.rules.has_witness {
            return Err(Obstacle::NoWitness.into());
        }
        self.read.witness.require(Read::Witness(self.chain.home))
    }

    /// Its last response; `None` without a witness, or if the last call has failed.
    pub(crate) fn last_witness(&self) -> Result<Option<&WitnessState>, Step> {
        if self.rules.has_witness { self.read.witness.attempt(Read::LastWitness) } else { Ok(None) }
    }

    /// The report of another cluster that has become the primary after this chain, for good.
    pub(crate) fn other_successor<'a>(&self, state: &'a WitnessState) -> Option<&'a SiteReport> {
        state.successor_of(self.chain.epoch).filter(|last| last.cluster_id != self.cluster_id)
    }

    pub(crate) fn tail(&self) -> Result<&Tail, Step> {
        self.read.tail.require(Read::Tail(self.chain))
    }

    pub(crate) const fn is_successor(&self, end: &ChainEnd) -> bool {
        end.successor == self.cluster_id
    }

    /// The longest time span of acknowledged writes that a failover to this standby would lose, in
    /// milliseconds, once it has applied the segment that the primary has reported.
    ///
    /// # Errors
    /// Why no bound is known.
    pub fn loss_ms_max(&self, state: &WitnessState) -> Result<u64, Obstacle> {
        if self.rules.has_left {
            return Err(Obstacle::Left);
        }
        let last = state.current_report(self.rules.witness_version).ok_or(Obstacle::Unreported)?;
        if last.epoch < self.chain.epoch
            || last.epoch == self.chain.epoch && last.replaces.is_some()
        {
            // The primary has not reported since it opened, so it has not disregarded the lag.
            return match self.rules.ack {
                ArchiveAck::After if self.rules.gate_version == last.rules_version => Ok(0),
                _ if self.is_chain_empty => Ok(self.lag_ms_max),
                _ => Err(Obstacle::Unreported),
            };
        }
        let is_proven = last.has_read(self.cluster_id, Some(self.store)) && !self.doubts_store;
        match last.loss_ms_max {
            None => Err(Obstacle::Ineligible(last.revision)),
            Some(bound) if is_proven => Ok(bound),
            Some(_bound) if last.proof.is_none() => Err(Obstacle::NotYetProven(last.revision)),
            Some(_bound) => Err(Obstacle::Unproven(last.revision)),
        }
    }

    /// The same, if the permit is free for this standby.
    pub(crate) fn check_failover(&self, state: &WitnessState) -> Result<u64, Obstacle> {
        match &state.primary {
            Some(last) if last.epoch > self.chain.epoch => {
                Err(Obstacle::OtherHolder(last.cluster_id))
            }
            Some(last) if state.permit.is_some() => {
                Err(Obstacle::PrimaryAlive(last.endpoint.clone()))
            }
            // The primary has kept the lag bounded for this END, which has now appeared.
            _ if matches!(self.read.segments.known(), Some(Segments::Ended(_)))
                && state
                    .pending_end(self.chain.epoch, 0)
                    .is_some_and(|end| end.number == self.next_segment) =>
            {
                Ok(self.lag_ms_max)
            }
            _ => self.loss_ms_max(state),
        }
    }
}
