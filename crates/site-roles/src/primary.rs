//! The steps of a primary, until it is the standby of its successor.
//!
//! In a switchover it closes, archives the rest, and ends its chain with an END that names the
//! standby. END is the point of no return. So the site stores that it may send END before it does,
//! and opens again when it stalls at any earlier point.

use mainstay_kv::{DRAINING_FORMAT, Successor};

use crate::{
    ChainEnd, ChainEndKind, EndPut, Event, Obstacle, Order, Phase, Read, SiteFacts, Step,
    obstacle::check_history_goes_on, orders, standby, step::Next,
};

/// The next step of a primary that takes writes. It stops if another site has taken over, switches
/// back if a switchover drill made it the primary, and commits an empty entry (`Barrier`) if its
/// archive needs a new segment. `Err` is a fact to read first, or a reason to wait.
pub(crate) fn serve(facts: &SiteFacts) -> Next {
    // The archive or the witness has shown that another site has taken over.
    if facts.has_ended {
        return Ok(facts.enter(Phase::Deposed, None));
    }
    // A drill switches back only after this site has shown that it can acknowledge a write.
    if facts.owes_switch_back && !facts.awaits_first_write {
        return match orders::switch_over(facts, Order::Switchover) {
            Err(Step::Wait(why)) if facts.is_overdue => Ok(Step::Note(Event::DrillMissed(why))),
            next => next,
        };
    }
    // A new primary needs an entry for its first archive segment. A segment is also needed if an
    // abandoned failover has sent an END marker, the object that would close this site's archive.
    // The marker may still arrive, unless a segment takes its number first. The 0 accepts a marker
    // at any segment number.
    let pending_end =
        facts.last_witness()?.and_then(|witness| witness.pending_end(facts.chain.epoch, 0));
    let needs_entry = facts.awaits_first_write || pending_end.is_some();
    Ok(if needs_entry { Step::Barrier } else { Step::Idle })
}

/// The next step of a primary that has stopped taking writes for a switchover to `successor`. It
/// waits until its last entry is archived, and abandons the switchover if that takes too long.
/// `Err` is a fact to read first, or a reason to wait.
pub(crate) fn drain(facts: &SiteFacts, successor: Successor) -> Next {
    // Another site has taken over meanwhile.
    if facts.has_ended {
        return Ok(facts.enter(Phase::Deposed, None));
    }
    match facts.read.tail.require(Read::LastTail) {
        // The newest archive segment ends with the entry by which this site stopped taking writes.
        Ok(tail) if tail.is_at_closing => Ok(facts.enter(Phase::HandingOver(successor), None)),
        Ok(_behind) if facts.is_overdue => Ok(facts.abandon(Obstacle::Overdue)),
        Ok(_behind) => Ok(Step::Idle),
        Err(Step::Wait(why)) if facts.is_overdue => Ok(facts.abandon(why)),
        Err(read_or_wait) => Err(read_or_wait),
    }
}

/// The next step of a primary in the last phase of a switchover. It closes its chain of archive
/// segments with an END marker that names `successor`. The successor takes writes as soon as it
/// finds the marker, so this site may resume as the primary only if it knows that none was sent.
/// `Err` is a fact to read first, or a reason to wait.
pub(crate) fn hand_over(facts: &SiteFacts, successor: Successor) -> Next {
    let tail = facts.read.tail.attempt(Read::LastTail)?;
    // The chain has ended already, or the witness names a new primary.
    if facts.has_ended || tail.is_some_and(|tail| tail.end.is_some()) {
        return follow_successor(facts);
    }
    let gives_up = match facts.end_put {
        // The object store has rejected the marker, or this node has proposed to resume already.
        EndPut::GivenUp => true,
        EndPut::NotSent => facts.is_overdue,
        // An earlier leader or this node may have sent the marker.
        EndPut::Inherited | EndPut::InDoubt => false,
    };
    // Under an older replicated format, any node may have sent the marker, so the site never
    // resumes.
    if gives_up && facts.format >= DRAINING_FORMAT {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    let Some(last_segment) = tail.filter(|tail| tail.is_at_closing) else {
        // The site's last entry is not known to be archived, so the marker cannot be written yet.
        // Once that is overdue, the site checks whether the witness names a new primary to follow.
        if facts.is_overdue {
            return standby::rejoin(facts, Obstacle::EndInDoubt);
        }
        return Ok(Step::Idle);
    };
    if facts.end_put == EndPut::Inherited {
        // Only the node that committed the site's last change of phase may send the marker.
        // Committing the same phase again gives this node that right, and makes an earlier leader's
        // delayed proposal to resume fail.
        return Ok(facts.enter(facts.phase, None));
    }
    let end = ChainEnd {
        successor: successor.cluster_id,
        successor_epoch: facts.chain.epoch + 1,
        // The time is set when the marker is written.
        wall_ms: 0,
        kind: if successor.is_drill { ChainEndKind::Drill } else { ChainEndKind::Switchover },
    };
    Ok(Step::EndChain { number: last_segment.number + 1, end })
}

/// Makes a former primary the standby of its successor. The END marker, the last segment of this
/// site's archive, names that successor. After a clean switchover the site keeps its state.
/// Otherwise it may have writes that the successor lacks, so it loads the successor's base backup
/// (`FILLING`). `Err` is a fact to read first, or a reason to wait.
pub(crate) fn follow_successor(facts: &SiteFacts) -> Next {
    // If the archive cannot be read or has no marker, `rejoin` asks the witness for the successor.
    let tail = match facts.read.tail.require(Read::LastTail) {
        Ok(tail) => tail,
        Err(Step::Wait(why)) => return standby::rejoin(facts, why),
        Err(read) => return Err(read),
    };
    let Some(end) = tail.end else { return standby::rejoin(facts, Obstacle::Deposed) };
    check_history_goes_on(&end)?;
    // A switchover is clean only if the marker directly follows this site's last entry. It may not,
    // if an operator forced the site to resume writes, or if its disks were restored.
    let is_clean_switchover = end.kind != ChainEndKind::Failover && tail.is_at_closing;
    Ok(if is_clean_switchover {
        facts.enter_after(&end, Phase::Standby, Some(Event::HandedOver(end.successor)))
    } else {
        facts.enter_after(&end, Phase::FILLING, Some(Event::Deposed(end)))
    })
}
