//! An operator's orders. Each is checked, and stored as one change; the leaders of both sites do the
//! rest, whether or not a caller waits for it.

use mainstay_kv::{DRAINING_FORMAT, Successor, Takeover};

use crate::{
    Change, Event, Obstacle, Phase, Read, ReportedSegment, SiteFacts, SiteReport, Step,
    WitnessState, replacement, standby, step::Next,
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
    /// Also a switchover whose END may exist.
    ForcedCancel,
}

/// The [`Step::Change`] that stores `order`, the [`Step::Wait`] that refuses it, or a read.
#[must_use]
pub fn check_order(order: Order, facts: &SiteFacts) -> Step {
    let (Ok(step) | Err(step)) = check(order, facts);
    step
}

fn check(order: Order, facts: &SiteFacts) -> Next {
    let endpoint_of = |site: fn(&WitnessState) -> &Option<SiteReport>| -> Result<String, Step> {
        let report = facts.last_witness()?.and_then(|state| site(state).as_ref());
        Ok(report.map(|report| report.endpoint.clone()).unwrap_or_default())
    };
    let refusal = match (facts.phase, order) {
        (_, Order::Cancel | Order::ForcedCancel) => return cancel(facts, order),
        (Phase::Fenced, _) => return replace(facts, order),
        (Phase::Joining, _) if facts.has_own_data => return replace(facts, order),
        (Phase::Joining | Phase::Filling { is_forced: false }, _) => Obstacle::NotFilled,
        (Phase::Primary, Order::Failover | Order::ForcedFailover) => {
            Obstacle::IsPrimary(endpoint_of(|state| &state.standby)?)
        }
        (Phase::Primary, _) => return switch_over(facts, order),
        // A forced failover may replace one that waits for the witness.
        (Phase::Standby, Order::Failover)
        | (Phase::Standby | Phase::TakingOver(_), Order::ForcedFailover) => {
            return fail_over(facts, order);
        }
        (Phase::Standby, _) => Obstacle::IsStandby(endpoint_of(|state| &state.primary)?),
        _ => Obstacle::Busy,
    };
    Err(refusal.into())
}

pub(crate) fn switch_over(facts: &SiteFacts, order: Order) -> Next {
    let epoch = facts.chain.epoch;
    if order == Order::Failback && facts.chain.home == facts.cluster_id {
        return Err(Obstacle::IsHome.into());
    }
    if facts.rules.has_left {
        return Err(Obstacle::NoWitness.into());
    }
    let state = facts.witness()?;
    facts.read.tail.require(Read::LastTail)?;
    facts.read.store_write.require(Read::StoreWrite)?;
    let is_current = *facts.read.standby_report.require(Read::StandbyReport)?;
    let refusal = match (&state.primary, state.standby_in(epoch), state.shares_store()) {
        (Some(last), ..) if last.epoch > epoch => Obstacle::OtherHolder(last.cluster_id),
        (Some(last), _, Some(false)) => Obstacle::Unproven(last.revision),
        // Without the permit, this site would take over again as soon as it is the standby.
        (_, Some(standby), Some(true))
            if is_current && state.permit_of(facts.cluster_id, epoch).is_some() =>
        {
            let to = Successor { cluster_id: standby.cluster_id, is_drill: order == Order::Drill };
            let can_drain = facts.format >= DRAINING_FORMAT;
            let phase = if can_drain { Phase::Draining(to) } else { Phase::HandingOver(to) };
            return Ok(facts.enter(phase, None));
        }
        _ => Obstacle::StandbyLags,
    };
    Err(refusal.into())
}

fn fail_over(facts: &SiteFacts, order: Order) -> Next {
    let takeover = match checked_loss_ms(facts) {
        Ok(_bound) => Takeover::Requested,
        // This site would close again as soon as it had opened.
        Err(step @ Step::Wait(Obstacle::Replaced { .. })) => return Err(step),
        Err(Step::Wait(_overridden)) if order == Order::ForcedFailover => Takeover::Forced,
        Err(step) => return Err(step),
    };
    facts.read.store_write.require(Read::StoreWrite)?;
    Ok(facts.enter(Phase::TakingOver(takeover), Some(Event::Ordered)))
}

/// The longest time span of acknowledged writes that an ordered failover loses, in milliseconds.
///
/// # Errors
/// A read, or the obstacle that only force overrides.
pub fn checked_loss_ms(facts: &SiteFacts) -> Result<u64, Step> {
    let state = facts.witness()?;
    if let Some(last) = facts.other_successor(state) {
        return Err(Obstacle::Replaced { by: last.cluster_id, home: facts.chain.home }.into());
    }
    let bound = facts.check_failover(state)?;
    if *facts.read.reported_segment.require(Read::ReportedSegment)? == ReportedSegment::Missing {
        return Err(Obstacle::Unproven(state.primary.as_ref().map_or(0, |it| it.revision)).into());
    }
    Ok(bound)
}

fn replace(facts: &SiteFacts, order: Order) -> Next {
    let Some(home) = replacement::name_holder(facts)? else {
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

fn cancel(facts: &SiteFacts, order: Order) -> Next {
    let is_final = match facts.phase {
        Phase::Draining(_) | Phase::HandingOver(_) if facts.has_ended => true,
        Phase::Draining(_) | Phase::Filling { is_forced: true } => false,
        Phase::HandingOver(_) => {
            let tail = facts.read.tail.attempt(Read::Tail(facts.chain))?;
            let last = facts.last_witness()?.and_then(|state| state.primary.as_ref());
            let is_final = tail.is_some_and(|tail| tail.end.is_some())
                || last.is_some_and(|last| last.epoch > facts.chain.epoch)
                || facts.format < DRAINING_FORMAT;
            if !is_final && order != Order::ForcedCancel {
                return Err(Obstacle::EndInDoubt.into());
            }
            is_final
        }
        Phase::TakingOver(Takeover::Requested | Takeover::Forced) => standby::has_own_end(facts)?,
        Phase::Replacing => match replacement::is_final(facts, facts.chain) {
            // An order that is stuck because the archive is away must be cancelled all the same.
            Err(Step::Wait(_unknown)) => false,
            known => known?,
        },
        _ => return Err(Obstacle::NoOrder.into()),
    };
    if is_final { Err(Obstacle::Final.into()) } else { Ok(facts.abandon(Obstacle::Cancelled)) }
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

/// What has become of an order that was `stored` at this site, whose `facts` are newer than that.
/// `has_failed_over` says whether the newest primary has opened by a failover, and `state` is the last response of the witness.
#[must_use]
pub fn outcome(
    stored: &Change,
    facts: &SiteFacts,
    has_failed_over: bool,
    state: &WitnessState,
) -> Outcome {
    let (phase, epochs) = (facts.phase, facts.chain.epoch.saturating_sub(stored.chain.epoch));
    let (Phase::Draining(to) | Phase::HandingOver(to)) = stored.phase else {
        return match (phase, epochs) {
            _ if phase.takeover().is_some() => Outcome::Pending,
            (Phase::Primary, 1..) => Outcome::Done,
            (_, 0) => Outcome::Undone,
            _ => Outcome::Superseded,
        };
    };
    // A primary takes writes once it has archived a segment, or has reported that it cannot.
    let has_opened = state
        .report_of(to.cluster_id, stored.chain.epoch + 1)
        .is_some_and(|last| last.newest.is_some() || last.loss_ms_max.is_none())
        || epochs == 1 && !facts.is_chain_empty;
    match (phase, epochs) {
        _ if has_failed_over => Outcome::Superseded,
        (Phase::HandingOver(_), 0) | (Phase::Standby, 1) if has_opened && !to.is_drill => {
            Outcome::Done
        }
        (Phase::Draining(_) | Phase::HandingOver(_), 0) | (Phase::Standby, 1) => Outcome::Pending,
        (Phase::Primary, 0) => Outcome::Undone,
        (Phase::Primary, 2) if to.is_drill => Outcome::Done,
        _ => Outcome::Superseded,
    }
}
