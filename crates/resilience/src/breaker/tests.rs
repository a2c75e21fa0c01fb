//! Tests of the breaker: its rules one by one, any order of calls and results, and many threads.

use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const OPEN_FOR: Duration = Duration::from_secs(60);

fn breaker() -> Breaker {
    Breaker::new(BreakerSettings::default())
}

/// Makes calls that fail until the breaker opens.
fn open(breaker: &Breaker, now: Duration) {
    while breaker.state() == State::Closed {
        let permit = breaker.enter(now).unwrap();
        breaker.failed(permit, now);
    }
}

#[test]
fn five_failures_in_a_row_open_the_breaker_for_a_minute() {
    let breaker = breaker();
    for failure in 1..=5 {
        let permit = breaker.enter(SECOND).unwrap();
        let opened = Transition { from: State::Closed, to: State::Open };
        assert_eq!(breaker.failed(permit, SECOND), (failure == 5).then_some(opened));
    }
    let rejected = breaker.enter(SECOND * 11).unwrap_err();
    assert_eq!(rejected.retry_after, Some(SECOND * 50));
    assert!(breaker.enter(SECOND + OPEN_FOR).is_ok());
}

#[test]
fn a_success_in_between_starts_the_count_again() {
    let breaker = breaker();
    for call in 0..100 {
        let permit = breaker.enter(SECOND).unwrap();
        if call % 5 == 4 {
            breaker.succeeded(permit, SECOND);
        } else {
            breaker.failed(permit, SECOND);
        }
    }
    assert_eq!(breaker.state(), State::Closed);
}

#[test]
fn the_probe_decides_whether_the_breaker_closes() {
    let breaker = breaker();
    open(&breaker, Duration::ZERO);
    let probe = breaker.enter(OPEN_FOR).unwrap();
    assert_eq!(probe.transition(), Some(Transition { from: State::Open, to: State::HalfOpen }));
    let rejected = breaker.enter(OPEN_FOR).expect_err("one probe at a time");
    assert_eq!(rejected.retry_after, None, "the probe decides");
    let reopened = Transition { from: State::HalfOpen, to: State::Open };
    assert_eq!(breaker.failed(probe, OPEN_FOR + SECOND), Some(reopened));
    assert!(breaker.enter(OPEN_FOR * 2).is_err(), "open for a minute from the failure on");
    let probe = breaker.enter(OPEN_FOR * 2 + SECOND).unwrap();
    let closed = Transition { from: State::HalfOpen, to: State::Closed };
    assert_eq!(breaker.succeeded(probe, OPEN_FOR * 2 + SECOND), Some(closed));
    assert!(breaker.enter(OPEN_FOR * 2 + SECOND).is_ok());
}

#[test]
fn a_lost_probe_is_replaced_after_the_open_time() {
    let breaker = breaker();
    open(&breaker, Duration::ZERO);
    let lost = breaker.enter(OPEN_FOR).unwrap();
    assert!(breaker.enter(OPEN_FOR * 2 - SECOND).is_err());
    let probe = breaker.enter(OPEN_FOR * 2).unwrap();
    assert_eq!(probe.transition(), None, "it was half-open before");
    assert_eq!(breaker.failed(lost, OPEN_FOR * 2), None, "its result comes too late");
    assert!(breaker.succeeded(probe, OPEN_FOR * 2).is_some());
}

#[test]
fn slow_successes_count_as_failures_if_configured() {
    let settings = BreakerSettings { slow_after: Some(SECOND), ..BreakerSettings::default() };
    for (took, state) in [(SECOND, State::Closed), (SECOND * 2, State::Open)] {
        let breaker = Breaker::new(settings);
        for _ in 0..5 {
            let permit = breaker.enter(SECOND).unwrap();
            breaker.succeeded(permit, SECOND + took);
        }
        assert_eq!(breaker.state(), state);
    }
}

#[test]
fn an_operator_overrides_every_result_until_the_reset() {
    let breaker = breaker();
    let early = breaker.enter(SECOND).unwrap();
    let forced = Transition { from: State::Closed, to: State::ForcedOpen };
    assert_eq!(breaker.force_open(), Some(forced));
    assert_eq!(breaker.force_open(), None, "it was forced open already");
    assert_eq!(breaker.enter(OPEN_FOR * 9).unwrap_err().retry_after, None);
    assert_eq!(breaker.succeeded(early, SECOND), None);

    breaker.force_closed();
    for _ in 0..100 {
        let permit = breaker.enter(SECOND).unwrap();
        assert_eq!(breaker.failed(permit, SECOND), None);
    }
    let reset = Transition { from: State::ForcedClosed, to: State::Closed };
    assert_eq!(breaker.reset(), Some(reset));
    open(&breaker, SECOND);
    assert_eq!(breaker.state(), State::Open);
}

#[test]
fn a_reset_forgets_the_failures() {
    let breaker = breaker();
    for _ in 0..3 {
        for _ in 0..4 {
            let permit = breaker.enter(SECOND).unwrap();
            breaker.failed(permit, SECOND);
        }
        assert_eq!(breaker.reset(), None, "it was closed");
    }
    assert_eq!(breaker.state(), State::Closed);
}

#[test]
fn settings_and_times_at_their_limits_do_no_harm() {
    let settings = BreakerSettings { failures: 0, open_for: Duration::ZERO, slow_after: None };
    let breaker = Breaker::new(settings);
    open(&breaker, SECOND);
    assert!(breaker.enter(SECOND).is_err(), "open for a millisecond at least");
    let breaker = Breaker::new(BreakerSettings { open_for: Duration::MAX, ..settings });
    open(&breaker, SECOND);
    assert!(breaker.enter(OPEN_FOR * 1_000_000).is_err());
    assert!(breaker.enter(Duration::MAX).is_ok());
}

#[test]
fn of_many_threads_one_gets_the_probe() {
    for round in 0..50 {
        let breaker = breaker();
        open(&breaker, Duration::ZERO);
        let enter = || breaker.enter(OPEN_FOR).is_ok();
        let probes = std::thread::scope(|scope| {
            let callers = [(); 4].map(|()| scope.spawn(enter));
            callers.map(|caller| caller.join().unwrap()).into_iter().filter(|probe| *probe).count()
        });
        assert_eq!(probes, 1, "round {round}");
    }
}

#[derive(Debug, Clone)]
enum Step {
    Wait(u64),
    Enter,
    /// Reports the result of one of the calls in flight.
    Report(usize, bool),
    Force(State),
}

fn step() -> impl Strategy<Value = Step> {
    let forced = [State::ForcedOpen, State::ForcedClosed, State::Closed];
    let report = (any::<usize>(), prop::bool::weighted(0.2));
    prop_oneof![
        4 => prop_oneof![0..1_000_u64, 30_000..70_000_u64].prop_map(Step::Wait),
        10 => Just(Step::Enter),
        10 => report.prop_map(|(at, good)| Step::Report(at, good)),
        1 => prop::sample::select(forced.to_vec()).prop_map(Step::Force),
    ]
}

proptest! {
    #[test]
    fn late_results_change_nothing_and_no_two_probes_are_let_through(
        steps in proptest::collection::vec(step(), 0..400),
    ) {
        let breaker = breaker();
        let mut now = Duration::ZERO;
        // The calls in flight, each with the epoch it began in; a new epoch begins with every
        // change of state and with every probe.
        let (mut calls, mut epoch) = (Vec::new(), 0);
        let mut last_probe = None::<Duration>;
        for step in steps {
            let before = breaker.phase.load(Relaxed);
            match step {
                Step::Wait(time) => now += Duration::from_millis(time),
                Step::Enter => {
                    let state = breaker.state();
                    let Ok(permit) = breaker.enter(now) else { continue };
                    prop_assert!(state != State::ForcedOpen);
                    if matches!(state, State::Open | State::HalfOpen) {
                        prop_assert!(last_probe.is_none_or(|last| now - last >= OPEN_FOR));
                        last_probe = Some(now);
                        epoch += 1;
                    }
                    calls.push((permit, epoch));
                }
                Step::Report(at, good) if !calls.is_empty() => {
                    let (permit, began) = calls.swap_remove(at % calls.len());
                    let changed = if good {
                        breaker.succeeded(permit, now)
                    } else {
                        breaker.failed(permit, now)
                    };
                    if began != epoch {
                        prop_assert_eq!(changed, None);
                        prop_assert_eq!(breaker.phase.load(Relaxed), before);
                    } else if changed.is_some() {
                        epoch += 1;
                        last_probe = None;
                    }
                }
                Step::Report(..) => {}
                Step::Force(state) => {
                    match state {
                        State::ForcedOpen => breaker.force_open(),
                        State::ForcedClosed => breaker.force_closed(),
                        State::Closed | State::Open | State::HalfOpen => breaker.reset(),
                    };
                    epoch += 1;
                    last_probe = None;
                }
            }
        }
    }
}
