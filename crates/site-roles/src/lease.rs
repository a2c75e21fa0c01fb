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
    /// Stops counting on it and closes the site, because this cluster's claim of a later epoch is final.
    Close(u64),
    /// The leader restores this report and releases the permit, which a failover had taken.
    GiveBack(Box<SiteReport>),
    /// Nothing.
    Idle,
}

/// Decides what a node does about the permit, after it has read the state of the `witness`. The
/// permit is the primary's lease at that third cluster; the standby may take over once it has
/// expired. A site that takes over first claims a later epoch there, by writing its own status
/// report in place of the primary's.
#[must_use]
pub fn lease_step(facts: &SiteFacts, witness: &WitnessState) -> LeaseStep {
    let epoch = facts.chain.epoch;
    // A site that still archives its last entries for a switchover (`Draining`) keeps the permit,
    // so that no failover loses them.
    let wants_permit = matches!(facts.phase, Phase::Primary | Phase::Draining(_));
    // Another site has irrevocably become the primary, so this one closes for good.
    if (wants_permit || matches!(facts.phase, Phase::HandingOver(_)))
        && let Some(successor) = witness.successor_of(epoch)
    {
        return LeaseStep::Close(successor.cluster_id);
    }
    // Another site is failing over but may still give up, so this one only stops for now.
    if wants_permit && let Some(claim) = witness.claim_after(epoch) {
        return LeaseStep::Stop(claim.cluster_id);
    }
    // `has_ended` means that this site already knows that it has been replaced.
    if wants_permit && !facts.has_ended {
        // The leader has reported that only the standby can use the archive. All nodes then let the
        // permit expire, so that the standby can take over.
        if witness.report_of(facts.cluster_id, epoch).is_some_and(|own| own.yields) {
            return LeaseStep::Yield;
        }
        return match witness.permit_of(facts.cluster_id, epoch) {
            Some(own_permit) => LeaseStep::Renew(own_permit),
            None => LeaseStep::Take,
        };
    }
    // A standby that still claims the next epoch has abandoned a failover. It gives the permit
    // back and restores the primary's report, which is saved in `replaces`.
    if matches!(facts.phase, Phase::Standby | Phase::FILLING)
        && let Some(own_claim) = witness.report_of(facts.cluster_id, epoch + 1)
        && let Some(replaced) = &own_claim.replaces
    {
        return LeaseStep::GiveBack(replaced.clone());
    }
    LeaseStep::Idle
}
