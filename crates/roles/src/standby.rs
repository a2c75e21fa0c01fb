//! The steps of a standby, until it is the primary.
//!
//! A failover has four steps: the decision is stored, the permit is taken, END is created at the next
//! free number of the chain, and the site opens. Before END, a standby that cannot finish gives the
//! failover up and the permit back. A put that was given up may still create END, so a site that
//! finds an END naming it takes the permit again and opens. After the END of a switchover, only the
//! last step is left.

use std::time::Duration;

use mainstay_kv::{Chain, FailoverMode, Takeover};

use crate::{
    ChainEnd, ChainEndKind, Change, Claim, Event, Obstacle, PendingEnd, Phase, PrimaryLeaseChange,
    Read, ReportedSegment, Segments, SiteFacts, SiteReport, Step, SuccessorChain, WitnessState,
    chain_after, step::Next,
};

const FILLING: Phase = Phase::Filling { is_forced: false };

pub(crate) fn join(facts: &SiteFacts) -> Next {
    if facts.has_own_data { Err(Obstacle::HasOwnData.into()) } else { Ok(Step::Join) }
}

pub(crate) fn fill(facts: &SiteFacts) -> Next {
    if facts.phase.takeover().is_some() && facts.is_overdue {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    let has_successor = facts.last_witness()?.and_then(|it| facts.other_successor(it)).is_some();
    match facts.tail()?.end {
        Some(end) if !facts.is_successor(&end) => Ok(facts.pass(&end, FILLING, None)),
        None if has_successor => rejoin(facts, Obstacle::OtherSuccessor),
        _ => Ok(Step::Fill),
    }
}

pub(crate) fn follow(facts: &SiteFacts) -> Next {
    let takeover = facts.phase.takeover();
    if takeover.is_some() && facts.is_overdue && !has_own_end(facts)? {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    let needs_permit = matches!(takeover, Some(Takeover::Automatic | Takeover::Requested));
    // What the primary has reported before the chain is read must be there.
    let state = if needs_permit { None } else { facts.last_witness()? };
    match facts.read.segments.require(Read::Segments)? {
        Segments::Applied => return Ok(Step::Idle),
        Segments::Ended(end) => return pass_end(facts, end),
        Segments::Broken(why) => return skip_gap(facts, Obstacle::BrokenChain(why.clone())),
        Segments::NoneNew => {}
    }
    if let Some(state) = state {
        if facts.other_successor(state).is_some() {
            return skip_gap(facts, Obstacle::OtherSuccessor);
        }
        if !has_reported_segment(facts)? {
            let number = state.newest_in(facts.chain.epoch).map_or(0, |it| it.number);
            return skip_gap(facts, Obstacle::SegmentUnreachable(number));
        }
    }
    match takeover {
        None => state.map_or(Ok(Step::Idle), |state| decide(facts, state)),
        Some(Takeover::Forced) => force(facts, facts.next_segment),
        Some(Takeover::Automatic | Takeover::Requested) => {
            if let Err(why) = take_permit(facts, &failover_end(facts))? {
                return Ok(facts.abandon(why));
            }
            end_chain(facts, facts.next_segment)
        }
    }
}

/// Whether the chain is known to have an END that names this site.
pub(crate) fn has_own_end(facts: &SiteFacts) -> Result<bool, Step> {
    let tail = facts.read.tail.attempt(Read::Tail(facts.chain))?;
    Ok(tail.and_then(|tail| tail.end).is_some_and(|end| facts.is_successor(&end)))
}

fn has_reported_segment(facts: &SiteFacts) -> Result<bool, Step> {
    Ok(*facts.read.reported_segment.require(Read::ReportedSegment)? == ReportedSegment::Applied)
}

/// Begins an automatic failover if the permit has expired.
fn decide(facts: &SiteFacts, state: &WitnessState) -> Next {
    match facts.rules.failover {
        _ if facts.check_failover(state).is_err() => Ok(Step::Idle),
        FailoverMode::Off => Ok(Step::Idle),
        FailoverMode::On if state.paused_until_ms.is_none() => {
            // A site that cannot write END must not keep the primary from its permit.
            facts.read.store_write.require(Read::StoreWrite)?;
            Ok(facts.enter(Phase::TakingOver(Takeover::Automatic), None))
        }
        FailoverMode::On | FailoverMode::Observe => Ok(Step::Note(Event::WouldFailOver)),
    }
}

/// Takes the permit for the epoch after `end`, or says why this site may not.
///
/// The report is replaced in every decision, so that no earlier attempt to give the permit back
/// succeeds afterwards.
fn take_permit(facts: &SiteFacts, end: &ChainEnd) -> Result<Result<(), Obstacle>, Step> {
    if facts.read.has_permit {
        return Ok(Ok(()));
    }
    // Also a site that has the permit: the entries that it has applied since may say so.
    if facts.rules.has_left {
        return Ok(Err(Obstacle::Left));
    }
    let (state, ttl) = (facts.witness()?, Duration::from_millis(facts.rules.permit_ttl_ms));
    let last = state.primary.clone().unwrap_or_default();
    let mut permit = PrimaryLeaseChange::Take(ttl);
    let replaced = if state.report_of(end.successor, end.successor_epoch).is_some() {
        last.replaces.as_deref().cloned()
    } else {
        if let Err(why) = facts.check_failover(state) {
            return Ok(Err(why));
        }
        let can_pause = facts.phase == Phase::TakingOver(Takeover::Automatic)
            && facts.read.segments.known() == Some(&Segments::NoneNew);
        if can_pause {
            if state.paused_until_ms.is_some() {
                return Ok(Err(Obstacle::Paused));
            }
            permit = PrimaryLeaseChange::TakeUnlessPaused(ttl);
        }
        if !has_reported_segment(facts)? {
            return Err(Step::Idle);
        }
        Some(last.clone())
    };
    let pending_end = Some(PendingEnd { epoch: facts.chain.epoch, number: facts.next_segment });
    let replaces = replaced.map(|before| Box::new(SiteReport { pending_end, ..before }));
    let report = SiteReport { replaces, ..facts.report_after(end, &last) };
    Err(Step::Claim(Box::new(Claim { version: state.version, report, permit })))
}

const fn failover_end(facts: &SiteFacts) -> ChainEnd {
    let (successor, successor_epoch) = (facts.cluster_id, facts.chain.epoch + 1);
    ChainEnd { successor, successor_epoch, wall_ms: 0, kind: ChainEndKind::Failover }
}

/// Creates END at `number`, and opens when that is there.
fn end_chain(facts: &SiteFacts, number: u64) -> Next {
    match facts.read.tail.known().and_then(|tail| tail.end) {
        None => Ok(Step::EndChain { number, end: failover_end(facts) }),
        Some(end) if facts.is_successor(&end) => Ok(facts.open(&end)),
        Some(_other) => Ok(facts.abandon(Obstacle::OtherSuccessor)),
    }
}

fn force(facts: &SiteFacts, number: u64) -> Next {
    if *facts.read.has_later_chain.require(Read::HasLaterChain)? {
        return Ok(facts.abandon(Obstacle::OtherSuccessor));
    }
    end_chain(facts, number)
}

/// Continues after the end of the chain: as the primary if it names this site, else in the next chain.
fn pass_end(facts: &SiteFacts, end: &ChainEnd) -> Next {
    let is_planned = end.kind != ChainEndKind::Failover;
    if !facts.is_successor(end) {
        // No chain records the jump of the revision in a failover, so that needs a new base.
        return Ok(facts.pass(end, if is_planned { Phase::Standby } else { FILLING }, None));
    }
    // A site whose disks were put back may have been the primary of the next chain already.
    if *facts.read.has_segments.require(Read::HasSegments(chain_after(facts.chain, end).id))? {
        return Ok(facts.pass(end, FILLING, None));
    }
    match facts.phase.takeover() {
        _ if is_planned || !facts.rules.has_witness => {}
        Some(Takeover::Forced) => {}
        Some(Takeover::Automatic | Takeover::Requested) => take_permit(facts, end)??,
        None => return Ok(facts.enter(Phase::TakingOver(Takeover::Automatic), None)),
    }
    Ok(facts.open(end))
}

/// Goes on although the next entries cannot be read: from a base after them, or by force without
/// them.
fn skip_gap(facts: &SiteFacts, why: Obstacle) -> Next {
    let is_forced = facts.phase.takeover() == Some(Takeover::Forced);
    if *facts.read.newer_base.require(Read::NewerBase)? {
        return Ok(facts.enter(Phase::Filling { is_forced }, Some(Event::Refill(why))));
    }
    let tail = facts.tail()?;
    match tail.end {
        _ if is_forced => force(facts, facts.next_segment.max(tail.number + 1)),
        Some(end) if !facts.is_successor(&end) => Err(Obstacle::OtherSuccessor.into()),
        _ => rejoin(facts, why),
    }
}

/// Continues with the chain of the primary that the witness names, if no END in this store leads
/// there. Otherwise the site waits, for the reason `why`.
pub(crate) fn rejoin(facts: &SiteFacts, why: Obstacle) -> Next {
    let successor = facts.last_witness()?.and_then(|state| facts.other_successor(state));
    let Some(&SiteReport { cluster_id, epoch, chain: Some(id), .. }) = successor else {
        return Err(why.into());
    };
    match facts.read.successor_chain.require(Read::SuccessorChain(id))? {
        SuccessorChain::AfterEnd => Err(why.into()),
        SuccessorChain::Missing => Err(Obstacle::OtherArchive(cluster_id).into()),
        SuccessorChain::WithoutEnd => {
            let chain = Chain { id, epoch, ..facts.chain };
            let event = Some(Event::DeposedWithoutEnd(cluster_id));
            Ok(Step::Change(Change { phase: FILLING, chain, event }))
        }
    }
}
