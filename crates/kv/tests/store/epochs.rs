//! A new epoch: what jumps, what reads as compacted, and what is unchanged.

use mainstay_kv::{
    Command, EPOCH_JUMP, EventKind, HighWaterMarks, KeyRange, Origin, Outcome, QueryError,
    RangeQuery,
};

use crate::harness::{TestStore, put, put_leased};

fn harness_with_two_keys() -> TestStore {
    let mut harness = TestStore::new();
    harness.put("a", "1"); // 2
    harness.put("a", "2"); // 3
    harness.put("b", "1"); // 4
    harness
}

#[test]
fn keys_stay_and_every_earlier_revision_reads_as_compacted() {
    let mut harness = harness_with_two_keys();
    let a = harness.get("a");
    harness.store.begin_epoch(HighWaterMarks::default());
    let revision = 4 + EPOCH_JUMP;
    assert_eq!((harness.store.revision(), harness.store.compact_revision()), (revision, revision));
    assert_eq!(harness.get("a"), a, "key, value and its own revisions are what they were");
    for wanted in [2, 4, revision - 1] {
        let query = RangeQuery { revision: wanted, ..RangeQuery::new(KeyRange::all()) };
        let compacted = QueryError::Compacted { wanted, compact_revision: revision };
        assert_eq!(harness.store.range(&query), Err(compacted));
        assert_eq!(harness.store.changes(wanted, 1_000), Err(compacted));
    }
    assert_eq!(harness.keys_at(revision), ["a", "b"]);
    assert_eq!(harness.put("c", "1"), revision + 1);
    let changes = harness.store.changes(revision, 1_000).expect("is readable");
    assert_eq!(changes.revisions.len(), 1);
    assert_eq!(changes.revisions[0].events[0].kind, EventKind::Put);
}

#[test]
fn a_state_from_an_archive_begins_above_the_newest_numbers_that_the_archive_has() {
    let mut harness = harness_with_two_keys();
    let reached = HighWaterMarks { sequence: 70_000_000, revision: 50_000_000 };
    harness.store.begin_epoch(reached);
    let revision = reached.revision + EPOCH_JUMP;
    assert_eq!((harness.store.revision(), harness.store.compact_revision()), (revision, revision));
    assert_eq!(harness.store.sequence(), reached.sequence + EPOCH_JUMP);
    // Numbers below those of the state itself change nothing.
    harness.store.begin_epoch(HighWaterMarks { sequence: 1, revision: 1 });
    assert_eq!(harness.store.revision(), revision + EPOCH_JUMP);
}

#[test]
fn unreadable_versions_are_freed_after_the_jump() {
    let mut harness = harness_with_two_keys();
    harness.delete("b");
    harness.store.begin_epoch(HighWaterMarks::default());
    assert_eq!(harness.store.version_count(), 4);
    harness.settle();
    assert_eq!(harness.store.version_count(), 1);
    assert_eq!(harness.value("a").as_deref(), Some("2"));
}

#[test]
fn leases_get_their_full_time_to_live_and_expire_after_it() {
    let mut harness = TestStore::new();
    harness.done(Command::LeaseGrant { id: 7, ttl_ms: 10_000 });
    harness.done(put_leased("k", "v", 7));
    harness.tick_at(9_999);
    harness.store.begin_epoch(HighWaterMarks::default());
    assert_eq!(harness.store.lease(7).map(|lease| lease.remaining_ms), Some(10_000));
    harness.tick_at(19_998);
    assert_eq!(harness.value("k").as_deref(), Some("v"));
    harness.tick_at(19_999);
    assert_eq!((harness.value("k"), harness.store.lease(7)), (None, None));
}

#[test]
fn a_write_that_took_effect_is_recognised_and_ids_are_not_reused() {
    let mut harness = TestStore::new();
    let session = harness.open_session();
    let origin = Origin::Session { session, number: 1, lowest_awaited: 1 };
    let first = harness.apply(origin.clone(), put("k", "v"));
    harness.store.begin_epoch(HighWaterMarks::default());
    let again = harness.apply(origin, put("k", "v"));
    assert!(again.repeated, "{again:?}");
    assert_eq!(again.revision, first.revision);
    // The old cluster may have opened a session at every sequence up to the jump.
    assert!(harness.open_session() > EPOCH_JUMP);
    match harness.run(Command::LeaseGrant { id: 0, ttl_ms: 1_000 }) {
        Ok(Outcome::LeaseGranted { id, .. }) => assert_ne!(id, 0),
        other => panic!("{other:?}"),
    }
}

#[test]
#[should_panic(expected = "an idle store")]
fn no_epoch_begins_while_a_snapshot_is_taken() {
    let mut harness = harness_with_two_keys();
    let _walk = harness.store.snapshot_begin();
    harness.store.begin_epoch(HighWaterMarks::default());
}

#[test]
fn the_revisions_of_ending_leases_are_known_before_an_entry_is_applied() {
    let mut harness = TestStore::new();
    for (id, ttl_ms) in [(1, 5_000), (2, 5_000), (3, 5_000), (4, 9_000)] {
        harness.done(Command::LeaseGrant { id, ttl_ms });
    }
    for (key, lease) in [("a", 1), ("b", 2), ("c", 4)] {
        harness.done(put_leased(key, "v", lease));
    }
    for (time_ms, ending) in [(4_999, 0), (5_000, 2), (9_000, 3)] {
        harness.time_ms = time_ms;
        let envelope = harness.envelope(Origin::Unnumbered, put("d", "v"));
        assert_eq!(harness.store.revisions_before(&envelope, crate::harness::TERM), ending);
        // The clock of another term does not count.
        assert_eq!(harness.store.revisions_before(&envelope, crate::harness::TERM + 1), 0);
    }
    let revision = harness.store.revision();
    assert_eq!(harness.put("d", "v"), revision + 3 + 1);
}
