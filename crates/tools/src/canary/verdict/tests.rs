//! Tests that faults are violations, and that what happens to a sound cluster is none.

use mainstay_checkers::{
    Rule,
    history::{LockHold, ReceivedWatchMessage},
    test_histories::{
        TimedCall, bytes, created, found, get, granted, history, kept_alive, leased, nothing, ok,
        watch,
    },
};

use super::*;
use crate::canary::recorder::NodeRecord;

const MS: u64 = 1_000;
const ROUND: u64 = 1;
const EXPIRING: u64 = 2;

fn at(ms: u64, call: Call, outcome: Outcome) -> TimedCall {
    (ms * MS, (ms + 1) * MS, call, outcome)
}

fn left(ms: u64, lease: u64, revision: u64, left_ms: Option<u64>) -> TimedCall {
    at(ms, Call::LeaseTimeToLive { lease }, ok(revision, Response::LeaseTimeToLive { left_ms }))
}

/// The calls up to the renewal of the expiring lease, at revision 3.
fn beginning() -> Vec<TimedCall> {
    vec![
        at(0, Call::LeaseGrant { ttl_ms: 60_000 }, granted(ROUND, 60_000)),
        at(2, Call::LeaseGrant { ttl_ms: 2_000 }, granted(EXPIRING, 2_000)),
        at(4, leased(EXPIRING_KEY, "v1", EXPIRING), created(2)),
        at(6, leased("/a", "v2", ROUND), created(3)),
        at(8, get("/a"), found(3, "v2", 3)),
        at(10, Call::LeaseKeepAlive { lease: EXPIRING }, kept_alive(3, Some(2_000))),
        left(12, ROUND, 3, Some(59_990)),
    ]
}

/// A record of one node, whose watch has seen the beginning.
fn record(more: Vec<TimedCall>) -> RoundRecord {
    let mut history = history([beginning(), more].concat());
    history.watch_opened(bytes("/"), 2);
    watch(&mut history, 0, 5 * MS, 2, &[(EXPIRING_KEY, Some("v1"))]);
    watch(&mut history, 0, 7 * MS, 3, &[("/a", Some("v2"))]);
    let nodes = vec![NodeRecord { is_confirmed: true, ..NodeRecord::default() }];
    RoundRecord { history, nodes, ..RoundRecord::default() }
}

/// A whole round in which the lease is gone after `ms`, when the cluster has counted `counted_ms`.
fn expired_after(ms: u64, counted_ms: u64) -> RoundRecord {
    let mut record = record(vec![
        left(ms, EXPIRING, 0, None),
        at(ms + 2, get(EXPIRING_KEY), nothing(4)),
        at(ms + 4, leased(END_KEY, "v3", ROUND), created(5)),
        left(ms + 6, ROUND, 5, Some(60_000 - counted_ms)),
    ]);
    watch(&mut record.history, 0, ms * MS, 4, &[(EXPIRING_KEY, None)]);
    watch(&mut record.history, 0, (ms + 5) * MS, 5, &[(END_KEY, Some("v3"))]);
    record
}

fn rules(record: &RoundRecord) -> Vec<Rule> {
    judge(record).violations.iter().map(|violation| violation.rule).collect()
}

/// The checks that node 0 passed, in a round without a violation.
fn passed(record: &RoundRecord) -> Vec<Check> {
    let mut verdict = judge(record);
    assert_eq!(verdict.violations, []);
    verdict.passed.remove(&0).unwrap_or_default()
}

#[test]
fn a_sound_round_passes_only_through_the_nodes_that_took_part() {
    let mut record = expired_after(2_100, 2_100);
    record.nodes.push(NodeRecord::default());
    assert_eq!(passed(&record), Check::ALL[..3]);
    let hold = LockHold { limit: 1, until_us: MS, guarded_writes: vec![9], ..LockHold::default() };
    record.history.lock_holds.push(hold.clone());
    assert_eq!(passed(&record), Check::ALL);
    record.history.lock_holds.push(hold);
    assert_eq!(rules(&record), [Rule::TwoHolders]);
    record.history.lock_holds.pop();
    assert_eq!(judge(&record).passed[&1], []);
    record.nodes[0].is_misrouted = true;
    assert_eq!(passed(&record), []);
}

#[test]
fn a_lease_that_ends_early_is_a_violation_only_if_the_clocks_agree() {
    assert!(rules(&expired_after(900, 900)).contains(&Rule::LeaseTooShort));
    let without_leases = [Check::Linearizability, Check::Watches];
    assert_eq!(passed(&expired_after(900, 2_100)), without_leases);
    let suspended = RoundRecord { suspended_ms: 1_200, ..expired_after(900, 900) };
    assert_eq!(passed(&suspended), without_leases);
}

#[test]
fn a_lease_that_ends_late_is_a_violation_only_if_the_replicated_clock_ran() {
    let alive = |counted_ms: u64| {
        let clock = left(9_002, ROUND, 3, Some(60_000 - counted_ms));
        record(vec![left(9_000, EXPIRING, 3, Some(0)), clock])
    };
    assert_eq!(rules(&alive(9_000)), [Rule::LeaseTooLong]);
    assert_eq!(passed(&alive(1_500)), [Check::Linearizability]);
    assert_eq!(rules(&record(vec![left(9_000, EXPIRING, 3, Some(0))])), []);
}

#[test]
fn a_lost_write_is_a_violation_unless_the_store_was_replaced() {
    let mut record = record(vec![at(20, get("/a"), nothing(1_000_000))]);
    assert!(rules(&record).contains(&Rule::Linearizable));
    assert!(judge(&record).passed.is_empty());
    record.is_store_replaced = true;
    assert_eq!(passed(&record), []);
}

#[test]
fn a_missing_lease_counts_only_from_a_node_that_still_serves_the_same_store() {
    let mut record = record(vec![left(20, EXPIRING, 0, None)]);
    assert_eq!(rules(&record), [Rule::LeaseTooShort]);
    record.nodes[0].is_confirmed = false;
    assert_eq!(passed(&record), [Check::Linearizability]);
}

#[test]
fn a_round_whose_keys_another_client_changes_is_not_checked() {
    for (outcome, value) in [(nothing(4), None), (found(4, "theirs", 4), Some("theirs"))] {
        let mut record = record(vec![at(20, get("/a"), outcome)]);
        watch(&mut record.history, 0, 22 * MS, 4, &[("/a", value)]);
        assert_eq!(passed(&record), []);
        let reason = judge(&record).reason.expect("a reason");
        assert_eq!(reason, "another client changed /a at revision 4");
    }
}

#[test]
fn a_wrong_value_or_an_event_that_another_watch_denies_is_a_violation() {
    assert!(rules(&record(vec![at(20, get("/a"), found(3, "bad", 3))])).contains(&Rule::Revisions));
    let mut record = record(Vec::new());
    record.nodes.push(NodeRecord { is_confirmed: true, ..NodeRecord::default() });
    watch(&mut record.history, 0, 22 * MS, 4, &[("/a", Some("bad"))]);
    let watcher = record.history.watch_opened(bytes("/"), 4);
    let message = WatchMessage::Progress { revision: 4 };
    let progress =
        ReceivedWatchMessage { watcher, node: 1, at_us: 23 * MS, resumed_from: None, message };
    record.history.watched(progress);
    assert!(rules(&record).contains(&Rule::Revisions));
}

#[test]
fn a_watch_that_a_compaction_ends_is_not_checked() {
    let mut record = expired_after(2_100, 2_100);
    record.history.watched.truncate(2);
    record.history.watched[1].message = WatchMessage::Compacted { compact_revision: 5 };
    assert_eq!(passed(&record), [Check::Linearizability, Check::Leases]);
}
