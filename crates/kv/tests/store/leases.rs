//! Leases: granting, renewing, expiry in order, and the replicated clock.

use mainstay_kv::{
    ClockStamp, Command, KeepAlive, KeyRange, LEASE_TTL_MS_MAX, LeaseView, Origin, Outcome,
    Proposal, Refusal,
};

use crate::harness::{TERM, TestStore, bytes, delete, envelope, put, put_leased};

fn grant(id: u64, ttl_ms: u64) -> Command {
    Command::LeaseGrant { id, ttl_ms }
}

fn keep_alive(harness: &mut TestStore, ids: &[u64]) -> Vec<Option<u64>> {
    match harness.run(Command::LeaseKeepAlive { ids: ids.to_vec() }) {
        Ok(Outcome::KeptAlive(kept)) => {
            assert_eq!(kept.iter().map(|kept| kept.id).collect::<Vec<_>>(), ids);
            kept.iter().map(|KeepAlive { ttl_ms, .. }| *ttl_ms).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_granted_ttl_lies_between_the_minimum_and_the_maximum() {
    let mut harness = TestStore::new();
    let granted = |id, ttl_ms| Ok(Outcome::LeaseGranted { id, ttl_ms });
    assert_eq!(harness.run(grant(1, 0)), granted(1, 1_000));
    assert_eq!(harness.run(grant(2, 5_000)), granted(2, 5_000));
    assert_eq!(harness.run(grant(2, 5_000)), Err(Refusal::LeaseExists { id: 2 }));
    assert_eq!(harness.run(grant(3, LEASE_TTL_MS_MAX)), granted(3, LEASE_TTL_MS_MAX));
    let (ttl_ms, limit_ms) = (LEASE_TTL_MS_MAX + 1, LEASE_TTL_MS_MAX);
    assert_eq!(harness.run(grant(4, ttl_ms)), Err(Refusal::LeaseTtlTooLarge { ttl_ms, limit_ms }));
    assert_eq!(harness.store.lease_ids(), [1, 2, 3]);
}

#[test]
fn an_id_is_derived_deterministically_from_the_sequence() {
    let ids = || {
        let mut harness = TestStore::new();
        [(); 50].map(|()| match harness.run(grant(0, 5_000)) {
            Ok(Outcome::LeaseGranted { id, .. }) => id,
            other => panic!("{other:?}"),
        })
    };
    let mut made = ids();
    assert_eq!(made, ids());
    assert!(made.iter().all(|id| *id > 0 && i64::try_from(*id).is_ok()));
    made.sort_unstable();
    assert!(made.windows(2).all(|pair| pair[0] != pair[1]));
}

#[test]
fn keys_are_attached_moved_and_detached() {
    let mut harness = TestStore::new();
    for id in [1, 2] {
        harness.done(grant(id, 5_000));
    }
    for key in ["b", "a", "c"] {
        harness.done(put_leased(key, "", 1));
    }
    let keys = |harness: &TestStore, id| harness.store.lease(id).expect("granted").keys;
    assert_eq!(keys(&harness, 1), [bytes("a"), bytes("b"), bytes("c")]);
    harness.done(put_leased("a", "", 2));
    harness.done(put("b", ""));
    harness.delete("c");
    assert_eq!(keys(&harness, 1), Vec::<bytes::Bytes>::new());
    assert_eq!(keys(&harness, 2), [bytes("a")]);
    assert_eq!(harness.run(put_leased("a", "", 9)), Err(Refusal::LeaseNotFound { id: 9 }));
    assert_eq!(harness.store.lease(9), None);
}

#[test]
fn revoking_deletes_all_keys_in_one_revision() {
    let mut harness = TestStore::new();
    harness.done(grant(1, 5_000));
    for key in ["a", "b"] {
        harness.done(put_leased(key, "", 1));
    }
    harness.put("c", "");
    assert_eq!(
        harness.run(Command::LeaseRevoke { id: 1 }),
        Ok(Outcome::LeaseRevoked { deleted: 2 })
    );
    assert_eq!(harness.store.revision(), 5);
    assert_eq!(harness.keys_at(0), ["c"]);
    let changes = harness.store.changes(5, usize::MAX).expect("readable");
    assert_eq!(changes.revisions[0].events.len(), 2);
    assert_eq!(harness.run(Command::LeaseRevoke { id: 1 }), Err(Refusal::LeaseNotFound { id: 1 }));
    harness.done(grant(2, 5_000));
    harness.done(Command::LeaseRevoke { id: 2 });
    assert_eq!(harness.store.revision(), 5, "a lease without keys takes no revision");
}

#[test]
fn a_lease_ends_at_its_deadline_unless_it_is_kept_alive_before() {
    let mut harness = TestStore::new();
    harness.done(grant(1, 5_000));
    harness.done(put_leased("k", "", 1));
    assert_eq!(harness.store.next_deadline_ms(), Some(5_000));
    harness.tick_at(4_999);
    assert_eq!(
        harness.store.lease(1),
        Some(LeaseView {
            user: None,
            id: 1,
            ttl_ms: 5_000,
            remaining_ms: 1,
            keys: vec![bytes("k")]
        })
    );
    assert_eq!(keep_alive(&mut harness, &[1, 2, 1]), [Some(5_000), None, Some(5_000)]);
    assert_eq!(harness.store.next_deadline_ms(), Some(9_999));
    harness.tick_at(9_998);
    assert_eq!(harness.store.lease_count(), 1);
    harness.tick_at(9_999);
    assert_eq!((harness.store.lease_count(), harness.store.key_count()), (0, 0));
    assert_eq!(keep_alive(&mut harness, &[1]), [None]);
    assert_eq!(harness.store.next_deadline_ms(), None);
}

#[test]
fn the_entry_that_reaches_the_deadline_expires_the_lease_before_its_own_command() {
    let mut harness = TestStore::new();
    harness.done(grant(1, 5_000));
    harness.done(put_leased("k", "", 1));
    harness.time_ms = 5_000;
    assert_eq!(keep_alive(&mut harness, &[1]), [None]);
    assert_eq!(harness.value("k"), None);
    harness.time_ms = 6_000;
    harness.done(grant(2, 5_000));
    harness.done(put_leased("k", "", 2));
    harness.time_ms = 11_000;
    assert_eq!(harness.run(put_leased("j", "", 2)), Err(Refusal::LeaseNotFound { id: 2 }));
    assert_eq!(harness.store.key_count(), 0);
}

#[test]
fn leases_end_in_the_order_of_deadline_and_id_each_with_a_revision() {
    let mut harness = TestStore::new();
    for (id, ttl_ms) in [(5, 2_000), (1, 3_000), (2, 2_000), (9, 1_000)] {
        harness.done(grant(id, ttl_ms));
        harness.done(put_leased(&format!("of-{id}"), "", id));
    }
    let first = harness.store.revision() + 1;
    harness.tick_at(3_000);
    let changes = harness.store.changes(first, usize::MAX).expect("readable");
    let keys: Vec<_> =
        changes.revisions.iter().map(|revision| revision.events[0].pair.key.clone()).collect();
    assert_eq!(keys, [bytes("of-9"), bytes("of-2"), bytes("of-5"), bytes("of-1")]);
}

#[test]
fn at_most_a_thousand_leases_end_with_one_entry() {
    let mut harness = TestStore::new();
    for id in 1..=2_500 {
        harness.done(grant(id, 1_000));
    }
    harness.done(put_leased("k", "", 2_500));
    harness.time_ms = 1_000;
    harness.put("own", "");
    assert_eq!(harness.store.lease_count(), 1_500);
    assert_eq!(harness.store.next_deadline_ms(), Some(0));
    // Expired leases that are not removed yet cannot be renewed.
    assert_eq!(keep_alive(&mut harness, &[2_500]), [None]);
    assert_eq!(harness.store.lease_count(), 500);
    assert_eq!(
        harness.store.lease(2_500).map(|lease| (lease.remaining_ms, lease.keys.len())),
        Some((0, 1))
    );
    harness.settle();
    assert_eq!((harness.store.lease_count(), harness.store.key_count()), (0, 1));
}

#[test]
fn an_expired_lease_that_awaits_removal_takes_no_keys_and_may_be_revoked() {
    let mut harness = TestStore::new();
    for id in 1..=2_001 {
        harness.done(grant(id, 1_000));
    }
    harness.done(put_leased("k", "", 2_001));
    harness.time_ms = 1_000;
    assert_eq!(harness.run(put_leased("j", "", 2_001)), Err(Refusal::LeaseNotFound { id: 2_001 }));
    // The next entry first ends leases up to 2,000, then runs its command.
    assert_eq!(
        harness.run(Command::LeaseRevoke { id: 2_001 }),
        Ok(Outcome::LeaseRevoked { deleted: 1 })
    );
    assert_eq!(harness.store.lease_count(), 0);
}

#[test]
fn only_a_stamp_of_the_entrys_own_term_moves_the_clock_and_never_back() {
    let mut harness = TestStore::new();
    harness.tick_at(100);
    assert_eq!(harness.store.clock_ms(), 100);
    let tick = |term, time_ms| {
        let mut tick = envelope(time_ms, Proposal::unattributed(Command::Tick));
        tick.stamp = ClockStamp { term, time_ms };
        tick
    };
    for (stamp_term, entry_term, time_ms, expected) in [
        (TERM - 1, TERM, 500, 100),
        (TERM + 1, TERM, 500, 100),
        (TERM, TERM, 50, 100),
        (TERM, TERM, 101, 101),
        (TERM + 1, TERM + 1, 102, 102),
    ] {
        harness.store.apply(tick(stamp_term, time_ms), entry_term);
        assert_eq!(harness.store.clock_ms(), expected, "stamp {stamp_term}, entry {entry_term}");
    }
}

#[test]
fn the_wall_time_follows_the_newest_entry_and_the_hash_has_only_the_highest() {
    let tick = |wall_ms| {
        let mut tick = envelope(0, Proposal::unattributed(Command::Tick));
        tick.wall_ms = wall_ms;
        tick
    };
    let (mut harness, mut pinned) = (TestStore::new(), TestStore::new());
    for (wall_ms, highest_ms) in [(10, 10), (30, 30), (20, 30)] {
        harness.store.apply(tick(wall_ms), TERM);
        pinned.store.apply(tick(highest_ms), TERM);
        assert_eq!(harness.store.wall_ms(), wall_ms);
        assert_eq!(harness.store.hash(), pinned.store.hash(), "as earlier versions compute it");
    }
}

#[test]
fn the_maximum_ttl_at_the_end_of_the_clock_range_does_not_overflow() {
    let mut harness = TestStore::new();
    harness.tick_at(u64::MAX - 5);
    harness.done(grant(1, LEASE_TTL_MS_MAX));
    harness.open_session();
    harness.apply(Origin::Key(bytes("k")), put("k", ""));
    harness.tick_at(u64::MAX);
    harness.done(delete(KeyRange::all()));
    assert_eq!(harness.store.lease_count(), 0);
}
