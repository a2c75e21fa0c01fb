//! An operator's orders. Each is checked, and stored as one change; the leaders of both sites do the
//! rest, whether or not a caller waits for it.

use mainstay_kv::{DRAINING_FORMAT, Successor, Takeover};

use crate::{
    Change, Event, Obstacle, Phase, Read, ReportedSegment, SiteFacts, Step, WitnessState,
    replacement, standby, step::Next,
};

/// An order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Order {
    /// The primary hands over to the standby.
    Switchover,
    /// A switchover, allowed only if the standby is the site that was the first primary.
    Failback,
    /// A switchover after which the standby switches back.
    Drill,
    /// The standby takes over from a primary whose permit has expired.
    Failover,
    /// The standby takes over, whatever the witness says; a fenced cluster replaces the primary.
    ForcedFailover,
    /// Takes an order back that has not taken effect.
    Cancel,
    /// As `Cancel`, and also takes back a switchover whose END marker may exist.
    ForcedCancel,
}

/// Checks an operator's `order`. Returns the [`Step::Change`] that stores it, the [`Step::Wait`] that
/// rejects it, or a [`Step::Read`] for a fact that is needed first.
#[must_use]
pub fn check_order(order: Order, facts: &SiteFacts) -> Step {
    let (Ok(step) | Err(step)) = check_in_phase(order, facts);
    step
}

/// Passes an operator's command (`order`), such as a switchover or failover, to the check for its
/// kind. Returns the change of phase that begins it. `Err` is a fact to read first, or the reason
/// to reject the command; if it was sent to the wrong site, that reason has the other site's URL.
fn check_in_phase(order: Order, facts: &SiteFacts) -> Next {
    match (facts.phase, order) {
        (_, Order::Cancel | Order::ForcedCancel) => cancel(facts, order),
        // A new cluster that may not take writes, or that was started as a standby but has keys of
        // its own, can only be forced to replace the primary.
        (Phase::Fenced, _) => replace(facts, order),
        (Phase::Joining, _) if facts.has_own_data => replace(facts, order),
        // This standby has not loaded a copy of the primary's state yet.
        (Phase::Joining | Phase::FILLING, _) => Err(Obstacle::NotFilled.into()),
        (Phase::Primary, Order::Failover | Order::ForcedFailover) => {
            let standby = facts.last_witness()?.and_then(|witness| witness.standby.clone());
            // After a takeover, the last report of a standby is this site's own.
            let standby = standby.filter(|report| report.cluster_id != facts.cluster_id);
            Err(Obstacle::IsPrimary(standby.unwrap_or_default().endpoint).into())
        }
        // The remaining commands are all kinds of switchover.
        (Phase::Primary, _) => switch_over(facts, order),
        (Phase::Standby, Order::Failover | Order::ForcedFailover) => fail_over(facts, order),
        // A forced failover may replace one that waits for the witness.
        (Phase::TakingOver(_), Order::ForcedFailover) => fail_over(facts, order),
        (Phase::Standby, _) => {
            let primary = facts.last_witness()?.and_then(|witness| witness.primary.clone());
            Err(Obstacle::IsStandby(primary.unwrap_or_default().endpoint).into())
        }
        _ => Err(Obstacle::Busy.into()),
    }
}

/// Checks an operator's command (`order`) for a planned switchover at the primary, and returns the
/// change of phase that begins it. The witness and the archive must work, and the standby must have
/// caught up. `Err` is a fact to read first, or the reason to reject the command.
pub(crate) fn switch_over(facts: &SiteFacts, order: Order) -> Next {
    assert_eq!(facts.phase, Phase::Primary, "only the primary begins a switchover");
    let epoch = facts.chain.epoch;
    // A failback returns to the pair's first primary (`home`), which is this site already.
    if order == Order::Failback && facts.chain.home == facts.cluster_id {
        return Err(Obstacle::IsHome.into());
    }
    // An operator has dissolved the pair of sites.
    if facts.rules.has_left {
        return Err(Obstacle::NoWitness.into());
    }
    let witness = facts.require_witness()?;
    // The archive must be readable and writable, or the switchover would stall with the site closed.
    facts.read.tail.require(Read::LastTail)?;
    facts.read.store_write.require(Read::StoreWrite)?;
    let has_caught_up = *facts.read.standby_report.require(Read::StandbyReport)?;
    // Another site is taking over already.
    if let Some(claim) = witness.claim_after(epoch) {
        return Err(Obstacle::OtherHolder(claim.cluster_id).into());
    }
    // The standby reads another object store than the one that this site writes.
    if let Some(primary) = &witness.primary
        && witness.shares_store() == Some(false)
    {
        return Err(Obstacle::Unproven(primary.revision).into());
    }
    let standby = match witness.switchover_target(facts.cluster_id, epoch) {
        Some(standby) if has_caught_up => standby,
        _ => return Err(Obstacle::StandbyLags.into()),
    };
    let to = Successor { cluster_id: standby.cluster_id, is_drill: order == Order::Drill };
    // `Draining` archives the last entries while the switchover can still be undone.
    Ok(facts.enter(Phase::Draining(to), None))
}

/// Checks an operator's command (`order`) for a failover at the standby, and returns the change of
/// phase that begins it. If all safety checks pass, even a forced command runs as an ordinary
/// failover. `Err` is a fact to read first, or the reason to reject the command.
fn fail_over(facts: &SiteFacts, order: Order) -> Next {
    let takeover = match checked_loss_ms(facts) {
        Ok(_bound) => Takeover::Requested,
        // A third cluster has irrevocably become the primary. Force does not help: this site would
        // have to stop taking writes as soon as it had begun.
        Err(wait @ Step::Wait(Obstacle::Replaced { .. })) => return Err(wait),
        Err(Step::Wait(_overridden)) if order == Order::ForcedFailover => Takeover::Forced,
        Err(read_or_wait) => return Err(read_or_wait),
    };
    // A failover has to write to the archive, in order to shut the old primary out.
    facts.read.store_write.require(Read::StoreWrite)?;
    Ok(facts.enter(Phase::TakingOver(takeover), Some(Event::Ordered)))
}

/// Runs the safety checks of a failover that an operator has ordered. Returns the longest time span of
/// acknowledged writes that it can lose, in milliseconds.
///
/// # Errors
/// The read of a fact that is needed first, or a wait with the check that has failed.
pub fn checked_loss_ms(facts: &SiteFacts) -> Result<u64, Step> {
    let witness = facts.require_witness()?;
    // A third cluster has irrevocably become the primary.
    if let Some(successor) = facts.other_successor(witness) {
        return Err(Obstacle::Replaced { by: successor.cluster_id, home: facts.chain.home }.into());
    }
    let bound = facts.check_failover(witness)?;
    // The bound holds only if this standby can get to the newest archive segment that the primary
    // has reported to the witness. If it cannot, the sites may use different archives.
    if *facts.read.reported_segment.require(Read::ReportedSegment)? == ReportedSegment::Missing {
        let revision = witness.primary.as_ref().map_or(0, |primary| primary.revision);
        return Err(Obstacle::Unproven(revision).into());
    }
    Ok(bound)
}

/// Checks an operator's command (`order`) at a new cluster that takes no writes yet, such as one
/// restored from a backup. The only valid command is a forced failover, and only if an existing
/// pair of sites uses this cluster's site name: the cluster then replaces that pair's primary.
/// Returns the change of phase that begins this. `Err` is a fact to read first, or the reason to
/// reject the command.
fn replace(facts: &SiteFacts, order: Order) -> Next {
    let Some(home) = replacement::name_holder(facts)? else {
        // The name is free, so there is no primary to replace. A `Fenced` cluster will soon take
        // writes anyway. Otherwise the cluster was started as a standby, but has keys of its own.
        let is_admitted_soon = facts.phase == Phase::Fenced;
        return Err(if is_admitted_soon { Obstacle::Busy } else { Obstacle::HasOwnData }.into());
    };
    if order != Order::ForcedFailover {
        return Err(Obstacle::Fenced(home).into());
    }
    let chain = replacement::newest_chain(facts, home)?;
    facts.read.store_write.require(Read::StoreWrite)?;
    Ok(Step::Change(Change { phase: Phase::Replacing, chain, event: Some(Event::Ordered) }))
}

/// Checks an operator's command (`order`) to cancel the switchover or the manual failover that is
/// under way, and returns the change of phase that undoes it. `Err` is a fact to read first, or the
/// reason to reject the command.
///
/// It is too late once the old primary is shut out. Either its archive has an END marker, which
/// names the next primary, or a successor has reported to the witness.
fn cancel(facts: &SiteFacts, order: Order) -> Next {
    let is_too_late = match facts.phase {
        // This site already knows that it has been replaced.
        Phase::Draining(_) | Phase::HandingOver(_) if facts.has_ended => true,
        // No END marker is sent while a primary archives its last entries, or while a standby loads
        // a base backup.
        Phase::Draining(_) | Phase::Filling { is_forced: true } => false,
        Phase::HandingOver(_) => {
            let tail = facts.read.tail.attempt(Read::Tail(facts.chain))?;
            let witness = facts.last_witness()?;
            let has_end = tail.is_some_and(|tail| tail.end.is_some());
            let has_successor =
                witness.is_some_and(|witness| witness.claim_after(facts.chain.epoch).is_some());
            // An older replicated format does not let a closed site become the primary again.
            let can_reopen = facts.format >= DRAINING_FORMAT;
            let is_too_late = has_end || has_successor || !can_reopen;
            // An END marker that is not there yet may be on its way, so only force reopens the site.
            if !is_too_late && order != Order::ForcedCancel {
                return Err(Obstacle::EndInDoubt.into());
            }
            is_too_late
        }
        // It is too late if an END marker names this standby as the next primary.
        Phase::TakingOver(Takeover::Requested | Takeover::Forced) => standby::has_own_end(facts)?,
        Phase::Replacing => match replacement::has_closed_primary(facts, facts.chain) {
            // An order that is stuck because the archive is down must still be cancellable.
            Err(Step::Wait(_unknown)) => false,
            known => known?,
        },
        _ => return Err(Obstacle::NoOrder.into()),
    };
    if is_too_late { Err(Obstacle::Final.into()) } else { Ok(facts.abandon(Obstacle::Cancelled)) }
}

/// What has become of a stored order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It has not ended.
    Pending,
    /// The site that it names is the primary, in the way that was asked for.
    Done,
    /// It was given up, and the roles are as before.
    Undone,
    /// The roles have changed in another way.
    Superseded,
}

/// Determines what has become of an operator's switchover or failover. Every change of primary
/// raises the epoch, so the result follows from the site's phase and how far the epoch has risen.
///
/// - `stored` is the change of phase that began the operation at this site.
/// - `facts` describe the site now.
/// - `has_failed_over` says whether a failover has happened in between.
/// - `witness` is the witness's last response.
#[must_use]
pub fn outcome(
    stored: &Change,
    facts: &SiteFacts,
    has_failed_over: bool,
    witness: &WitnessState,
) -> Outcome {
    let epochs_since = facts.chain.epoch.saturating_sub(stored.chain.epoch);
    let (Phase::Draining(to) | Phase::HandingOver(to)) = stored.phase else {
        // The order was a failover, which is to make this site the primary of a later epoch.
        return match (facts.phase, epochs_since) {
            (phase, _) if phase.takeover().is_some() => Outcome::Pending,
            (Phase::Primary, 1..) => Outcome::Done,
            (_, 0) => Outcome::Undone,
            _ => Outcome::Superseded,
        };
    };
    // The command was a switchover. The new primary is known to take writes once it has archived a
    // segment, or has reported no bound on the loss, which it does when it cannot archive.
    let witness_shows_writes = witness
        .report_of(to.cluster_id, stored.chain.epoch + 1)
        .is_some_and(|report| report.newest.is_some() || report.loss_ms_max.is_none());
    let archive_shows_writes = epochs_since == 1 && !facts.is_chain_empty;
    let successor_serves = witness_shows_writes || archive_shows_writes;
    match (facts.phase, epochs_since) {
        _ if has_failed_over => Outcome::Superseded,
        (Phase::HandingOver(_), 0) | (Phase::Standby, 1) if successor_serves && !to.is_drill => {
            Outcome::Done
        }
        (Phase::Draining(_) | Phase::HandingOver(_), 0) | (Phase::Standby, 1) => Outcome::Pending,
        // This site is the primary again in the same epoch, so the switchover was abandoned.
        (Phase::Primary, 0) => Outcome::Undone,
        // A drill switches over and back, which takes two epochs.
        (Phase::Primary, 2) if to.is_drill => Outcome::Done,
        _ => Outcome::Superseded,
    }
}
