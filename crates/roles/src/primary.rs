//! The steps of a primary, until it is the standby of its successor.
//!
//! In a switchover it closes, archives the rest, and ends its chain with an END that names the
//! standby. END is the point of no return. So the site stores that it may send END before it does,
//! and opens again when it stalls at any earlier point.

use mainstay_kv::{DRAINING_FORMAT, SITE_FORMAT, Successor};

use crate::{
    ChainEnd, ChainEndKind, EndPut, Event, Obstacle, Order, Phase, Read, SiteFacts, Step, orders,
    standby, step::Next,
};

/// The next step of a primary that takes writes. It closes if another site has taken over, switches
/// back if a drill made it the primary, and writes an empty entry if its archive chain needs a segment.
pub(crate) fn serve(facts: &SiteFacts) -> Next {
    if facts.format < SITE_FORMAT {
        // A role cannot be stored until all members are upgraded.
        return Ok(Step::Idle);
    }
    if facts.has_ended {
        return Ok(facts.enter(Phase::Deposed, None));
    }
    if facts.owes_switch_back && !facts.awaits_first_write {
        return match orders::switch_over(facts, Order::Switchover) {
            Err(Step::Wait(why)) if facts.is_overdue => Ok(Step::Note(Event::DrillMissed(why))),
            next => next,
        };
    }
    // A new chain needs an entry for its first segment. A segment is also needed while the END marker
    // of an abandoned failover may still appear: it takes the marker's number.
    let pending_end =
        facts.last_witness()?.and_then(|witness| witness.pending_end(facts.chain.epoch, 0));
    let needs_entry = facts.awaits_first_write || pending_end.is_some();
    Ok(if needs_entry { Step::Barrier } else { Step::Idle })
}

/// The next step of a primary that has stopped taking writes for a switchover to `successor`. It waits
/// until its last entry is archived, and abandons the switchover if that takes too long.
pub(crate) fn drain(facts: &SiteFacts, successor: Successor) -> Next {
    if facts.has_ended {
        return Ok(facts.enter(Phase::Deposed, None));
    }
    match facts.read.tail.require(Read::LastTail) {
        Ok(tail) if tail.is_at_closing => Ok(facts.enter(Phase::HandingOver(successor), None)),
        Ok(_behind) if facts.is_overdue => Ok(facts.abandon(Obstacle::Overdue)),
        Ok(_behind) => Ok(Step::Idle),
        Err(Step::Wait(why)) if facts.is_overdue => Ok(facts.abandon(why)),
        Err(read_or_wait) => Err(read_or_wait),
    }
}

/// The next step of a primary in the last phase of a switchover: it ends its archive chain with an END
/// marker that names `successor`. It may reopen instead only if it knows that no marker was sent.
pub(crate) fn hand_over(facts: &SiteFacts, successor: Successor) -> Next {
    let tail = facts.read.tail.attempt(Read::LastTail)?;
    if facts.has_ended || tail.is_some_and(|tail| tail.end.is_some()) {
        return follow_successor(facts);
    }
    let gives_up = match facts.end_put {
        EndPut::GivenUp => true,
        EndPut::NotSent => facts.is_overdue,
        EndPut::Inherited | EndPut::InDoubt => false,
    };
    // Under an earlier format, the archiver of any node may have sent the marker.
    if gives_up && facts.format >= DRAINING_FORMAT {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    let Some(last_segment) = tail.filter(|tail| tail.is_at_closing) else {
        // The site's last entry is not known to be archived.
        if facts.is_overdue {
            return standby::rejoin(facts, Obstacle::EndInDoubt);
        }
        return Ok(Step::Idle);
    };
    if facts.end_put == EndPut::Inherited {
        // Only the node that made the last change may send the marker. Storing the same phase again
        // makes this node that one, and makes a delayed proposal to reopen the site fail.
        return Ok(facts.enter(facts.phase, None));
    }
    let end = ChainEnd {
        successor: successor.cluster_id,
        successor_epoch: facts.chain.epoch + 1,
        wall_ms: 0,
        kind: if successor.is_drill { ChainEndKind::Drill } else { ChainEndKind::Switchover },
    };
    Ok(Step::EndChain { number: last_segment.number + 1, end })
}

/// Makes a former primary the standby of its successor, once its own archive chain has an END marker.
/// After a clean switchover it keeps its state. Otherwise it may have writes that the successor lacks,
/// so it loads the successor's base backup.
pub(crate) fn follow_successor(facts: &SiteFacts) -> Next {
    let tail = match facts.read.tail.require(Read::LastTail) {
        Ok(tail) => tail,
        Err(Step::Wait(why)) => return standby::rejoin(facts, why),
        Err(read) => return Err(read),
    };
    let Some(end) = tail.end else { return standby::rejoin(facts, Obstacle::Deposed) };
    // Even the marker of a switchover does not follow the site's last entry if the site has reopened
    // by force, or its disks were restored.
    let is_clean_switchover = end.kind != ChainEndKind::Failover && tail.is_at_closing;
    Ok(if is_clean_switchover {
        facts.enter_after(&end, Phase::Standby, Some(Event::HandedOver(end.successor)))
    } else {
        facts.enter_after(&end, Phase::FILLING, Some(Event::Deposed(end)))
    })
}
