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
    chain_after, obstacle::check_history_goes_on, step::Next,
};

/// The next step of a new cluster that was started as a standby: it joins the pair, unless it has
/// keys of its own, which the primary's state would overwrite.
pub(crate) fn join(facts: &SiteFacts) -> Next {
    if facts.has_own_data { Err(Obstacle::HasOwnData.into()) } else { Ok(Step::Join) }
}

/// The next step of a standby that needs a base backup of the primary. It loads one (`Fill`) from
/// the archive chain that it follows; each primary writes a chain of its own. If another site has
/// taken over, it moves to that site's chain first. `Err` is a fact to read first, or a reason to
/// wait.
pub(crate) fn fill(facts: &SiteFacts) -> Next {
    // The backup was needed for a forced failover, which has run out of time.
    if facts.phase.takeover().is_some() && facts.is_overdue {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    let successor = facts.last_witness()?.and_then(|witness| facts.other_successor(witness));
    match facts.require_tail()?.end {
        // The chain has an END marker, which names another site as the next primary.
        Some(end) if !facts.is_successor(&end) => {
            check_history_goes_on(&end)?;
            Ok(facts.enter_after(&end, Phase::FILLING, None))
        }
        // Only the witness knows of the new primary.
        None if successor.is_some() => rejoin(facts, Obstacle::OtherSuccessor),
        _ => Ok(Step::Fill),
    }
}

/// The next step of a standby, whether or not it is failing over (`takeover`). It first applies all
/// segments of the primary's archive chain, and begins or continues a failover only when it has
/// caught up. A failover takes the permit, the primary's lease at the witness, unless it is forced,
/// and then closes the chain with an END marker. `Err` is a fact to read first, or a reason to
/// wait.
pub(crate) fn follow(facts: &SiteFacts) -> Next {
    let takeover = facts.phase.takeover();
    // A failover that takes too long is abandoned, unless its END marker is found.
    if takeover.is_some() && facts.is_overdue && !has_own_end(facts)? {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    // The witness is consulted before the archive, so the archive must already hold every segment
    // that the witness knows of. A failover that needs the permit skips this, because
    // `claim_permit` reads the witness afresh.
    let needs_permit = matches!(takeover, Some(Takeover::Automatic | Takeover::Requested));
    let witness = if needs_permit { None } else { facts.last_witness()? };
    match facts.read.segments.require(Read::Segments)? {
        // New entries were applied, and more may follow.
        Segments::Applied => return Ok(Step::Idle),
        Segments::Ended(end) => return continue_after_end(facts, end),
        Segments::Broken(why) => return skip_gap(facts, Obstacle::BrokenChain(why.clone())),
        Segments::NoneNew => {}
    }
    // The archive has nothing new. If the witness knows of a newer primary or segment, this standby
    // is missing part of the archive.
    if let Some(witness) = witness {
        if facts.other_successor(witness).is_some() {
            return skip_gap(facts, Obstacle::OtherSuccessor);
        }
        if !has_applied_reported_segment(facts)? {
            let number = witness.newest_in(facts.chain.epoch).map_or(0, |segment| segment.number);
            return skip_gap(facts, Obstacle::SegmentUnreachable(number));
        }
    }
    match takeover {
        None => witness.map_or(Ok(Step::Idle), |witness| consider_failover(facts, witness)),
        Some(Takeover::Forced) => force_end(facts, facts.next_segment),
        Some(Takeover::Automatic | Takeover::Requested) => {
            // A failover raises the epoch by 1.
            match claim_permit(facts, &facts.failover_end(1))? {
                Permit::Held => Ok(end_chain(facts, facts.next_segment)),
                Permit::NotYet(step) => Ok(step),
                Permit::Denied(why) => Ok(facts.abandon(why)),
            }
        }
    }
}

/// Whether the archive chain is known to have an END marker that names this site as the next
/// primary; false if the archive does not respond. `Err` is the step that reads the chain's end.
pub(crate) fn has_own_end(facts: &SiteFacts) -> Result<bool, Step> {
    let tail = facts.read.tail.attempt(Read::Tail(facts.chain))?;
    Ok(tail.and_then(|tail| tail.end).is_some_and(|end| facts.is_successor(&end)))
}

/// Whether this standby has applied the newest segment that the primary has reported to the witness.
/// `Err` is the step that finds that out, or a wait if that has failed.
fn has_applied_reported_segment(facts: &SiteFacts) -> Result<bool, Step> {
    Ok(*facts.read.reported_segment.require(Read::ReportedSegment)? == ReportedSegment::Applied)
}

/// Begins an automatic failover if the primary's lease at the witness (the permit) has expired and
/// the loss of writes is bounded. If automatic failover is paused or set to `Observe`, the standby
/// only records in its history that it would take over.
fn consider_failover(facts: &SiteFacts, witness: &WitnessState) -> Next {
    if facts.check_failover(witness).is_err() {
        return Ok(Step::Idle);
    }
    match facts.rules.failover {
        FailoverMode::Off => Ok(Step::Idle),
        FailoverMode::On if witness.paused_until_ms.is_none() => {
            // A failover has to write to the archive. A site that cannot must not take the permit,
            // because that would stop the primary for nothing.
            facts.read.store_write.require(Read::StoreWrite)?;
            Ok(facts.enter(Phase::TakingOver(Takeover::Automatic), None))
        }
        FailoverMode::On | FailoverMode::Observe => Ok(Step::Note(Event::WouldFailOver)),
    }
}

/// How far a standby that fails over is from holding the permit.
enum Permit {
    /// It has taken the permit in this decision.
    Held,
    /// It has to take this step first.
    NotYet(Step),
    /// It may not take the permit, for this reason.
    Denied(Obstacle),
}

/// Decides how a standby that fails over gets the permit, the primary's lease at the witness. The
/// standby makes a claim: one transaction that takes the lease and replaces the primary's status
/// report with its own. `end` is the END marker that closes the old primary's archive and names the
/// new epoch. `Err` is a fact to read first, or a wait if such a read has failed.
///
/// The standby repeats its claim in each decision, even if it holds the permit already. That
/// changes the report's version, so that a delayed attempt to give the permit back fails.
fn claim_permit(facts: &SiteFacts, end: &ChainEnd) -> Result<Permit, Step> {
    assert!(facts.is_successor(end), "a site claims the permit only for itself");
    // The caller has carried out the claim that an earlier call in this decision returned.
    if facts.read.has_permit {
        return Ok(Permit::Held);
    }
    // Checked before every claim: entries applied since the first one may have dissolved the pair.
    if facts.rules.has_left {
        return Ok(Permit::Denied(Obstacle::Left));
    }
    let witness = facts.require_witness()?;
    let last_report = witness.primary.clone().unwrap_or_default();
    let ttl = Duration::from_millis(facts.rules.permit_ttl_ms);
    let mut permit = PrimaryLeaseChange::Take(ttl);
    let has_claimed_before = witness.report_of(end.successor, end.successor_epoch).is_some();
    // These checks need the old primary's report, which the first claim replaces.
    if !has_claimed_before {
        if let Err(why) = facts.check_failover(witness) {
            return Ok(Permit::Denied(why));
        }
        // An operator's pause stops only an automatic failover, and only before the END marker
        // exists.
        let obeys_pause = facts.phase == Phase::TakingOver(Takeover::Automatic)
            && facts.read.segments.known() == Some(&Segments::NoneNew);
        if obeys_pause {
            if witness.paused_until_ms.is_some() {
                return Ok(Permit::Denied(Obstacle::Paused));
            }
            permit = PrimaryLeaseChange::TakeUnlessPaused(ttl);
        }
        // The loss is bounded only once the primary's newest reported segment is applied.
        if !has_applied_reported_segment(facts)? {
            return Ok(Permit::NotYet(Step::Idle));
        }
    }
    // The claim saves the old primary's report in `replaces`, to restore it if the failover is
    // abandoned. `pending_end` then warns that primary that an END marker may still appear.
    let old_report =
        if has_claimed_before { last_report.replaces.as_deref() } else { Some(&last_report) };
    let pending_end = Some(PendingEnd { epoch: facts.chain.epoch, number: facts.next_segment });
    let replaces = old_report.map(|old| Box::new(SiteReport { pending_end, ..old.clone() }));
    let report = SiteReport { replaces, ..facts.takeover_report(end, &last_report) };
    Ok(Permit::NotYet(Step::Claim(Box::new(Claim { version: witness.version, report, permit }))))
}

/// The last steps of a failover. The standby creates an END marker as the segment `number` of the
/// old primary's archive chain, which shuts that primary out and names this site as the next one.
/// Once the marker exists, the site begins to take writes. It gives up if the marker names another
/// site.
fn end_chain(facts: &SiteFacts, number: u64) -> Step {
    let may_end = facts.read.has_permit || facts.phase == Phase::TakingOver(Takeover::Forced);
    assert!(may_end, "a standby ends the chain only with the permit, or by force");
    match facts.read.tail.known().and_then(|tail| tail.end) {
        None => Step::EndChain { number, end: facts.failover_end(1) },
        Some(end) if facts.is_successor(&end) => facts.become_primary(&end),
        Some(_of_other_site) => facts.abandon(Obstacle::OtherSuccessor),
    }
}

/// In a forced failover: closes the old primary's archive with an END marker as the segment
/// `number`, without first taking that primary's lease at the witness. Gives up if the archive has
/// a chain of segments from a later epoch, because another site has then taken over already.
fn force_end(facts: &SiteFacts, number: u64) -> Next {
    if *facts.read.has_later_chain.require(Read::HasLaterChain)? {
        return Ok(facts.abandon(Obstacle::OtherSuccessor));
    }
    Ok(end_chain(facts, number))
}

/// The next step of a standby that has applied its primary's archive chain up to the END marker
/// `end`, which names the next primary. If that is this site, it begins to take writes. Otherwise
/// it follows the named site's chain. `Err` is a fact to read first, or a reason to wait.
fn continue_after_end(facts: &SiteFacts, end: &ChainEnd) -> Next {
    check_history_goes_on(end)?;
    let is_switchover = end.kind != ChainEndKind::Failover;
    if !facts.is_successor(end) {
        // A failover makes the new primary's revision jump, and no archived entry records that. So
        // after a failover this site has to load a new base backup (`FILLING`).
        let phase = if is_switchover { Phase::Standby } else { Phase::FILLING };
        return Ok(facts.enter_after(end, phase, None));
    }
    // If the next chain has segments, this site has been its primary already, and its disks were
    // restored to an earlier state since. It then reloads its state from that chain.
    let next_chain = chain_after(facts.chain, end);
    if *facts.read.has_segments.require(Read::HasSegments(next_chain.id))? {
        return Ok(facts.enter_after(end, Phase::FILLING, None));
    }
    // Only a failover with a witness has to take the permit, the primary's lease there, first.
    if is_switchover || !facts.rules.has_witness {
        return Ok(facts.become_primary(end));
    }
    match facts.phase.takeover() {
        // The marker of an abandoned failover has appeared late, so that failover is resumed.
        None => Ok(facts.enter(Phase::TakingOver(Takeover::Automatic), None)),
        Some(Takeover::Forced) => Ok(facts.become_primary(end)),
        Some(Takeover::Automatic | Takeover::Requested) => match claim_permit(facts, end)? {
            Permit::Held => Ok(facts.become_primary(end)),
            Permit::NotYet(step) => Ok(step),
            // The chain has ended, so the failover can no longer be abandoned.
            Permit::Denied(why) => Err(why.into()),
        },
    }
}

/// The next step of a standby that cannot read its next entries from the archive, for the reason
/// `why`. It loads a base backup from after the gap if there is one. Otherwise a forced failover
/// goes on without those entries, and any other standby looks for a new primary to follow, or waits.
fn skip_gap(facts: &SiteFacts, why: Obstacle) -> Next {
    let is_forced = facts.phase.takeover() == Some(Takeover::Forced);
    if *facts.read.newer_base.require(Read::NewerBase)? {
        return Ok(facts.enter(Phase::Filling { is_forced }, Some(Event::Refill(why))));
    }
    let tail = facts.require_tail()?;
    // The END marker, which closes the old primary's archive, goes after the newest segment, even
    // if this standby could not apply that segment.
    if is_forced {
        let first_free_number = facts.next_segment.max(tail.number + 1);
        return force_end(facts, first_free_number);
    }
    // An END marker beyond the gap names another primary, and this standby cannot get there.
    if tail.end.is_some_and(|end| !facts.is_successor(&end)) {
        return Err(Obstacle::OtherSuccessor.into());
    }
    rejoin(facts, why)
}

/// Makes this site the standby of a new primary that only the witness names. Normally the END
/// marker, the last segment of the old primary's archive chain, leads to the new one. This handles
/// a missing marker, by loading a base backup from the new primary's chain (`FILLING`). In any
/// other case it returns `Err`: a fact to read first, or a wait, normally for the reason `why`.
pub(crate) fn rejoin(facts: &SiteFacts, why: Obstacle) -> Next {
    let successor = facts.last_witness()?.and_then(|witness| facts.other_successor(witness));
    let Some(&SiteReport { cluster_id, epoch, chain: Some(id), .. }) = successor else {
        return Err(why.into());
    };
    match facts.read.successor_chain.require(Read::SuccessorChain(id))? {
        // The marker exists, so the site has to follow it instead.
        SuccessorChain::AfterEnd => Err(why.into()),
        // This site's object store has no base backup of the new primary.
        SuccessorChain::Missing => Err(Obstacle::OtherArchive(cluster_id).into()),
        SuccessorChain::WithoutEnd => {
            let chain = Chain { id, epoch, ..facts.chain };
            let event = Some(Event::DeposedWithoutEnd(cluster_id));
            Ok(Step::Change(Change { phase: Phase::FILLING, chain, event }))
        }
    }
}
