//! The steps of a primary, until it is the standby of its successor.
//!
//! In a switchover it closes, archives the rest, and ends its chain with an END that names the
//! standby. END is the point of no return. So the site stores that it may send END before it does,
//! and opens again when it stalls at any earlier point.

use mainstay_kv::{DRAINING_FORMAT, SITE_FORMAT, Successor};

use crate::{
    ChainEnd, ChainEndKind, EndPut, Event, Obstacle, Order, Phase, Read, SiteFacts, Step, Tail,
    orders, standby, step::Next,
};

pub(crate) fn serve(facts: &SiteFacts) -> Next {
    if facts.format < SITE_FORMAT {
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
    // A new chain needs an entry for its first segment, and any segment ends the doubt about an END.
    let pending_end =
        facts.last_witness()?.and_then(|state| state.pending_end(facts.chain.epoch, 0));
    let needs_entry = facts.awaits_first_write || pending_end.is_some();
    Ok(if needs_entry { Step::Barrier } else { Step::Idle })
}

pub(crate) fn drain(facts: &SiteFacts, successor: Successor) -> Next {
    if facts.has_ended {
        return Ok(facts.enter(Phase::Deposed, None));
    }
    match last_tail(facts) {
        Ok(tail) if tail.is_at_closing => Ok(facts.enter(Phase::HandingOver(successor), None)),
        Ok(_behind) if facts.is_overdue => Ok(facts.abandon(Obstacle::Overdue)),
        Ok(_behind) => Ok(Step::Idle),
        Err(Step::Wait(why)) if facts.is_overdue => Ok(facts.abandon(why)),
        Err(step) => Err(step),
    }
}

pub(crate) fn hand_over(facts: &SiteFacts, successor: Successor) -> Next {
    let tail = facts.read.tail.attempt(Read::LastTail)?;
    if facts.has_ended || tail.is_some_and(|tail| tail.end.is_some()) {
        return follow_successor(facts);
    }
    // Under an earlier format, the archiver of any node may have sent END.
    let gives_up =
        facts.end_put == EndPut::GivenUp || facts.end_put == EndPut::NotSent && facts.is_overdue;
    if gives_up && facts.format >= DRAINING_FORMAT {
        return Ok(facts.abandon(Obstacle::Overdue));
    }
    match tail.filter(|tail| tail.is_at_closing) {
        None if facts.is_overdue => standby::rejoin(facts, Obstacle::EndInDoubt),
        None => Ok(Step::Idle),
        Some(_tail) if facts.end_put == EndPut::Inherited => Ok(facts.enter(facts.phase, None)),
        Some(tail) => {
            let kind =
                if successor.is_drill { ChainEndKind::Drill } else { ChainEndKind::Switchover };
            let (successor, successor_epoch) = (successor.cluster_id, facts.chain.epoch + 1);
            let end = ChainEnd { successor, successor_epoch, wall_ms: 0, kind };
            Ok(Step::EndChain { number: tail.number + 1, end })
        }
    }
}

/// Makes a closed site the standby of its successor, once its own chain has ended.
pub(crate) fn follow_successor(facts: &SiteFacts) -> Next {
    let (end, is_at_closing) = match last_tail(facts) {
        Ok(&Tail { end: Some(end), is_at_closing, .. }) => (end, is_at_closing),
        Ok(_open) => return standby::rejoin(facts, Obstacle::Deposed),
        Err(Step::Wait(why)) => return standby::rejoin(facts, why),
        Err(step) => return Err(step),
    };
    // The END of a switchover is elsewhere if the site has opened again by force, or its disks were
    // put back.
    Ok(if end.kind != ChainEndKind::Failover && is_at_closing {
        facts.pass(&end, Phase::Standby, Some(Event::HandedOver(end.successor)))
    } else {
        facts.pass(&end, Phase::Filling { is_forced: false }, Some(Event::Deposed(end)))
    })
}

fn last_tail(facts: &SiteFacts) -> Result<&Tail, Step> {
    facts.read.tail.require(Read::LastTail)
}
