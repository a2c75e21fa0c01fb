//! Tests what the model leaves out: the refusals and outcomes of orders, and a pause.

use std::assert_matches;

use mainstay_kv::{Chain, DRAINING_FORMAT, FailoverMode, Successor, Takeover};
use mainstay_site_roles::{
    Change, EndPut, Event, Fact, Obstacle, Order, Outcome, Phase, Readings, ReportedSegment, Rules,
    Segments, SiteFacts, SiteReport, Step, Tail, WitnessState, check_order, next_step, outcome,
};

const CHAIN: Chain = Chain { id: 1, epoch: 1, home: 1 };
const TO: Successor = Successor { cluster_id: 2, is_drill: false };
const FILLING: Phase = Phase::Filling { is_forced: false };

/// A site whose calls have all responded, and whose primary's permit has expired.
fn facts(phase: Phase) -> SiteFacts {
    let primary = SiteReport { epoch: 1, loss_ms_max: Some(5), ..SiteReport::default() };
    SiteFacts {
        cluster_id: 1,
        store: 0,
        format: DRAINING_FORMAT,
        phase,
        chain: CHAIN,
        rules: Rules { has_witness: true, failover: FailoverMode::On, ..Rules::default() },
        lag_ms_max: 5,
        next_segment: 2,
        is_chain_empty: false,
        doubts_store: false,
        has_own_data: false,
        has_ended: false,
        awaits_first_write: false,
        owes_switch_back: false,
        is_overdue: false,
        is_witness_lost: false,
        end_put: EndPut::Inherited,
        read: Readings {
            witness: Fact::Known(WitnessState {
                primary: Some(primary),
                ..WitnessState::default()
            }),
            segments: Fact::Known(Segments::NoneNew),
            tail: Fact::Known(Tail::default()),
            reported_segment: Fact::Known(ReportedSegment::Applied),
            store_write: Fact::Known(()),
            ..Readings::default()
        },
    }
}

#[test]
fn no_order_is_stored_while_the_store_refuses_writes() {
    for (phase, order) in [
        (Phase::Primary, Order::Switchover),
        (Phase::Primary, Order::Drill),
        (Phase::Standby, Order::Failover),
        (Phase::Standby, Order::ForcedFailover),
    ] {
        let mut facts = facts(phase);
        facts.read.store_write = Fact::Unknown("403".to_owned());
        assert_eq!(check_order(order, &facts), Step::Wait(Obstacle::Archive("403".to_owned())));
    }
}

#[test]
fn a_switchover_whose_end_may_exist_is_cancelled_only_by_force() {
    let reopens = |phase, order| match check_order(order, &facts(phase)) {
        Step::Change(change) => Ok(change.phase == Phase::Primary),
        other => Err(other),
    };
    assert_eq!(reopens(Phase::Draining(TO), Order::Cancel), Ok(true));
    assert_eq!(reopens(Phase::HandingOver(TO), Order::Cancel), Err(Obstacle::EndInDoubt.into()));
    assert_eq!(reopens(Phase::HandingOver(TO), Order::ForcedCancel), Ok(true));
}

#[test]
fn a_pause_holds_an_automatic_failover_off_and_no_ordered_one() {
    let paused = |phase| {
        let mut facts = facts(phase);
        let Fact::Known(state) = &mut facts.read.witness else { unreachable!() };
        state.paused_until_ms = Some(1);
        next_step(&facts)
    };
    assert_eq!(paused(Phase::Standby), Step::Note(Event::WouldFailOver));
    let given_up = Change {
        phase: Phase::Standby,
        chain: CHAIN,
        event: Some(Event::Abandoned(Obstacle::Paused)),
    };
    assert_eq!(paused(Phase::TakingOver(Takeover::Automatic)), Step::Change(given_up));
    assert_matches!(paused(Phase::TakingOver(Takeover::Requested)), Step::Claim(_));
}

#[test]
fn an_order_is_done_only_in_the_state_that_it_asked_for() {
    use Outcome::{Done, Pending, Superseded, Undone};

    let (switchover, failover) = (Phase::Draining(TO), Phase::TakingOver(Takeover::Requested));
    let drill = Phase::Draining(Successor { is_drill: true, ..TO });
    for (stored, phase, epoch, reported_epoch, has_failed_over, expected) in [
        (switchover, Phase::HandingOver(TO), 1, 1, false, Pending),
        (switchover, Phase::HandingOver(TO), 1, 2, false, Done),
        (switchover, Phase::Standby, 2, 2, true, Superseded),
        (switchover, Phase::Primary, 1, 1, false, Undone),
        (switchover, Phase::Standby, 2, 1, false, Pending),
        (switchover, Phase::Standby, 2, 2, false, Done),
        (switchover, FILLING, 2, 2, false, Superseded),
        (switchover, Phase::Primary, 3, 2, true, Superseded),
        (drill, Phase::Standby, 2, 2, false, Pending),
        (drill, Phase::Primary, 3, 2, false, Done),
        (drill, Phase::Primary, 3, 2, true, Superseded),
        (failover, failover, 1, 1, false, Pending),
        (failover, Phase::Standby, 1, 1, false, Undone),
        (failover, Phase::Primary, 2, 1, true, Done),
        (failover, FILLING, 3, 3, false, Superseded),
    ] {
        let stored = Change { phase: stored, chain: CHAIN, event: None };
        let now =
            SiteFacts { chain: Chain { epoch, ..CHAIN }, is_chain_empty: true, ..facts(phase) };
        let report = SiteReport { cluster_id: 2, epoch: reported_epoch, ..SiteReport::default() };
        let state = WitnessState { primary: Some(report), ..WitnessState::default() };
        assert_eq!(
            outcome(&stored, &now, has_failed_over, &state),
            expected,
            "{stored:?}, {phase:?}"
        );
    }
}
