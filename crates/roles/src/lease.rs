//! What a node does about the permit, after each read of the witness.
//!
//! The caller makes sure that the site has a quorum and is unchanged before it performs a step that
//! writes to the witness.

use crate::{Phase, PrimaryLease, SiteFacts, SiteReport, WitnessState};

/// A step about the permit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseStep {
    /// Renews it; the leader also reports.
    Renew(PrimaryLease),
    /// The leader takes it, with a report.
    Take,
    /// Lets it expire, because only the standby can use the archive; the leader still reports.
    Yield,
    /// Stops counting on it, because this cluster claims a later epoch.
    Stop(u64),
    /// The same, and the site's epoch has ended, because that claim is final.
    Close(u64),
    /// The leader restores this report and releases the permit, which a failover had taken.
    GiveBack(Box<SiteReport>),
    /// Nothing.
    Idle,
}

/// The step that follows from the `state` of the witness.
#[must_use]
pub fn lease_step(facts: &SiteFacts, state: &WitnessState) -> LeaseStep {
    let (own, epoch) = (facts.cluster_id, facts.chain.epoch);
    match (facts.phase, &state.primary) {
        (Phase::Primary | Phase::Draining(_), Some(last)) if last.epoch > epoch => {
            let is_final = state.successor_of(epoch).is_some();
            if is_final {
                LeaseStep::Close(last.cluster_id)
            } else {
                LeaseStep::Stop(last.cluster_id)
            }
        }
        (Phase::HandingOver(_), Some(last)) if state.successor_of(epoch).is_some() => {
            LeaseStep::Close(last.cluster_id)
        }
        // A site that drains keeps the permit, so that no failover loses its last entries.
        (Phase::Primary | Phase::Draining(_), _) if !facts.has_ended => {
            if state.report_of(own, epoch).is_some_and(|last| last.yields) {
                return LeaseStep::Yield;
            }
            state.permit_of(own, epoch).map_or(LeaseStep::Take, LeaseStep::Renew)
        }
        (Phase::Standby | Phase::Filling { is_forced: false }, _) => {
            let before = state.report_of(own, epoch + 1).and_then(|taken| taken.replaces.clone());
            before.map_or(LeaseStep::Idle, LeaseStep::GiveBack)
        }
        _ => LeaseStep::Idle,
    }
}
