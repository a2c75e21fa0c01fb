//! Levels: when they are reached, how often they are reported, and what resets them.

use std::time::Duration;

use mainstay_failure_detector::{FailureDetector, Level, PEERS_MAX, Settings, WatchError};

use crate::harness::{Harness, PEER, PERIOD, heartbeat, ms};

#[test]
fn a_silent_peer_is_suspected_and_fails_at_the_predicted_deadlines() {
    let mut pair = Harness::running();
    let deadlines = pair.deadlines();
    let changes = pair.pass(PERIOD * 30);

    let reported: Vec<_> =
        changes.iter().map(|change| (change.from, change.to, change.at)).collect();
    assert_eq!(
        reported,
        [
            (Level::Alive, Level::Suspect, deadlines.suspect_at),
            (Level::Suspect, Level::Failed, deadlines.failed_at),
        ]
    );
    for (change, threshold) in changes.iter().zip([8.0, 16.0]) {
        assert_eq!(change.peer, PEER);
        assert_eq!(change.threshold, Some(threshold));
        let phi = change.phi.expect("the peer was heard");
        assert!((phi - threshold).abs() < 1e-5, "phi was {phi} when {threshold} was reported");
    }
}

#[test]
fn a_clean_network_needs_four_periods_to_suspect_and_seven_to_fail() {
    let pair = Harness::running();
    let deadlines = pair.deadlines();
    assert!((PERIOD * 3..PERIOD * 4).contains(&(deadlines.suspect_at - pair.now)));
    assert!((PERIOD * 6..PERIOD * 7).contains(&(deadlines.failed_at - pair.now)));
}

#[test]
fn a_queried_level_is_exact_to_the_nanosecond() {
    let pair = Harness::running();
    let deadlines = pair.deadlines();
    let level = |at| pair.detector.level(PEER, at);
    let before = Duration::from_nanos(1);
    assert_eq!(level(deadlines.suspect_at - before), Some(Level::Alive));
    assert_eq!(level(deadlines.suspect_at), Some(Level::Suspect));
    assert_eq!(level(deadlines.failed_at - before), Some(Level::Suspect));
    assert_eq!(level(deadlines.failed_at), Some(Level::Failed));
    assert_eq!(pair.detector.level(PEER + 1, pair.now), None);
}

#[test]
fn a_heartbeat_ends_a_suspicion_which_counts_as_a_mistake() {
    let mut pair = Harness::running();
    pair.pass(PERIOD * 5);
    assert_eq!(pair.level(), Level::Suspect);
    assert_eq!(pair.reading().mistakes, 0);

    let heard = pair.beat().unwrap();
    assert_eq!((heard.was, heard.silence), (Level::Suspect, PERIOD * 5));
    assert_eq!(pair.level(), Level::Alive);
    assert_eq!(pair.reading().mistakes, 1);
    assert_eq!(pair.pass(PERIOD), [], "a heartbeat's own result shows that the peer is back");
}

#[test]
fn other_traffic_proves_life_and_is_not_sampled() {
    let mut pair = Harness::running();
    let wait = pair.wait();
    let samples = pair.reading();
    for _millisecond in 0..2_000 {
        pair.pass(ms(1));
        pair.detector.contact(PEER, pair.now);
    }
    assert_eq!(pair.level(), Level::Alive);
    assert_eq!(pair.wait(), wait, "the wait starts again, and is no shorter");
    assert_eq!(pair.reading().mean, samples.mean);
    assert_eq!(pair.reading().heartbeat_age, Some(ms(2_000)));
}

#[test]
fn other_traffic_ends_a_suspicion_which_counts_as_a_mistake_once() {
    let mut pair = Harness::running();
    pair.pass(PERIOD * 5);
    assert_eq!(pair.detector.own_reading().silent, 1);
    assert_eq!(pair.detector.contact(PEER, pair.now), Some(Level::Suspect));
    assert_eq!((pair.level(), pair.reading().mistakes), (Level::Alive, 1));
    assert_eq!(pair.detector.own_reading().silent, 0);
    assert_eq!(pair.beat().unwrap().was, Level::Alive);
    assert_eq!(pair.reading().mistakes, 1);
    assert_eq!(pair.detector.contact(PEER + 1, pair.now), None);
}

#[test]
fn a_peer_that_was_never_heard_is_judged_by_its_time_to_join() {
    let mut pair = Harness::new();
    assert_eq!(pair.level(), Level::Unheard);
    assert_eq!(pair.reading().phi, None);
    assert_eq!(pair.detector.deadlines(PEER), None);
    assert_eq!(pair.detector.contact(PEER, pair.now), Some(Level::Unheard));

    let join_by = pair.now + Settings::default().join_wait;
    let changes = pair.pass(PERIOD * 100);
    assert_eq!(changes.len(), 1);
    assert_eq!((changes[0].from, changes[0].to), (Level::Unheard, Level::Failed));
    assert_eq!((changes[0].at, changes[0].phi, changes[0].threshold), (join_by, None, None));

    assert_eq!(pair.beat().unwrap().was, Level::Failed);
    assert_eq!(pair.level(), Level::Alive);
    assert_eq!(pair.reading().mistakes, 0, "it was not there, and nobody said that it was");
}

#[test]
fn a_peer_goes_from_alive_to_failed_in_one_step_after_a_long_gap_between_polls() {
    // The pause is longer than both timeouts but is not late, since the detector asked for it.
    let settings = Settings { tick: Duration::from_secs(60), ..Settings::default() };
    let mut pair = Harness::with(settings);
    pair.beat().unwrap();
    let failed_at = pair.deadlines().failed_at;
    let poll = pair.detector.poll(failed_at);
    let change = poll.change.expect("both levels were passed");
    assert_eq!((change.from, change.to, change.at), (Level::Alive, Level::Failed, failed_at));
    assert_eq!(pair.detector.poll(failed_at).change, None);
}

#[test]
fn phi_is_reported_from_the_first_heartbeat_on() {
    let mut pair = Harness::new();
    pair.beat().unwrap();
    let mut phis = Vec::new();
    for _step in 0..20 {
        pair.pass(PERIOD);
        phis.push(pair.reading().phi.expect("the peer was heard"));
    }
    assert!(phis[0] < 1.0, "a single period is no surprise: {}", phis[0]);
    assert!(phis.is_sorted() && phis[19] > 16.0, "{phis:?}");
}

#[test]
fn a_reading_explains_the_judgement() {
    let mut pair = Harness::running();
    pair.sent.oldest_sync_age = ms(80);
    pair.sent.scheduling_lag = ms(3);
    pair.sent.sequence += 2;
    pair.pass(PERIOD * 3);
    pair.beat().unwrap();
    pair.pass(PERIOD);

    let reading = pair.reading();
    assert_eq!((reading.peer, reading.level, reading.incarnation), (PEER, Level::Alive, 1));
    assert_eq!((reading.suspect_threshold, reading.failed_threshold), (8.0, 16.0));
    assert_eq!((reading.mean, reading.period), (PERIOD, PERIOD));
    assert_eq!(reading.deviation, PERIOD / 10);
    assert_eq!((reading.samples, reading.heartbeats, reading.missed), (200, 251, 2));
    assert_eq!((reading.heartbeat_age, reading.silence), (Some(PERIOD), PERIOD));
    assert_eq!((reading.oldest_sync_age, reading.scheduling_lag), (ms(80), ms(3)));
    assert!((reading.tail_share - 1.5 / 201.0).abs() < 1e-12, "{}", reading.tail_share);
    assert!(reading.acceptable_pause > PERIOD && reading.tail_scale > PERIOD / 10);
    assert_eq!(pair.detector.readings(pair.now).collect::<Vec<_>>(), [reading]);
}

#[test]
fn the_number_of_watched_peers_is_limited() {
    let now = Duration::ZERO;
    let mut detector = FailureDetector::new(Settings::default(), now).unwrap();
    for peer in 0..PEERS_MAX as u64 {
        assert_eq!(detector.watch(peer, now), Ok(()));
    }
    assert_eq!(detector.watch(1_000, now), Err(WatchError { peer: 1_000 }));
    assert_eq!(detector.watch(3, now), Ok(()), "watching again needs no room");
    assert!(detector.forget(3) && !detector.forget(3));
    assert_eq!(detector.watch(1_000, now), Ok(()));
    assert_eq!(detector.level(3, now), None);
}

#[test]
fn watching_a_peer_again_keeps_its_state_and_forgetting_it_discards_the_state() {
    let mut pair = Harness::running();
    pair.detector.watch(PEER, pair.now).unwrap();
    assert_eq!(pair.reading().samples, 200);
    pair.detector.forget(PEER);
    pair.detector.watch(PEER, pair.now).unwrap();
    assert_eq!((pair.reading().samples, pair.level()), (0, Level::Unheard));
    // After that, an incarnation number that went backwards is accepted.
    assert!(pair.detector.heartbeat(PEER, &heartbeat(0, 1), pair.now).is_ok());
}

#[test]
fn changes_of_several_peers_are_reported_one_at_a_time() {
    let mut pair = Harness::running();
    pair.detector.watch(PEER + 1, pair.now).unwrap();
    pair.detector.heartbeat(PEER + 1, &heartbeat(1, 1), pair.now).unwrap();
    let reported: Vec<_> =
        pair.pass(PERIOD * 40).iter().map(|change| (change.peer, change.to)).collect();
    assert_eq!(reported.len(), 4);
    for peer in [PEER, PEER + 1] {
        let of_peer: Vec<_> = reported.iter().filter(|(id, _)| *id == peer).collect();
        assert_eq!(of_peer, [&(peer, Level::Suspect), &(peer, Level::Failed)]);
    }
}
