//! A new epoch: what jumps, what reads as compacted, and what is unchanged.

use mainstay_kv::{
    Command, EPOCH_JUMP, EventKind, KeyRange, Origin, Outcome, QueryError, RangeQuery, Reached,
};

use crate::harness::{World, put, put_leased};

fn world_of_two_keys() -> World {
    let mut world = World::new();
    world.put("a", "1"); // 2
    world.put("a", "2"); // 3
    world.put("b", "1"); // 4
    world
}

#[test]
fn keys_stay_and_every_earlier_revision_reads_as_compacted() {
    let mut world = world_of_two_keys();
    let a = world.get("a");
    world.store.begin_epoch(Reached::default());
    let revision = 4 + EPOCH_JUMP;
    assert_eq!((world.store.revision(), world.store.compact_revision()), (revision, revision));
    assert_eq!(world.get("a"), a, "key, value and its own revisions are what they were");
    for wanted in [2, 4, revision - 1] {
        let query = RangeQuery { revision: wanted, ..RangeQuery::new(KeyRange::all()) };
        let compacted = QueryError::Compacted { wanted, compact_revision: revision };
        assert_eq!(world.store.range(&query), Err(compacted));
        assert_eq!(world.store.changes(wanted, 1_000), Err(compacted));
    }
    assert_eq!(world.keys_at(revision), ["a", "b"]);
    assert_eq!(world.put("c", "1"), revision + 1);
    let changes = world.store.changes(revision, 1_000).expect("is readable");
    assert_eq!(changes.revisions.len(), 1);
    assert_eq!(changes.revisions[0].events[0].kind, EventKind::Put);
}

#[test]
fn a_state_from_an_archive_begins_above_the_newest_numbers_that_the_archive_has() {
    let mut world = world_of_two_keys();
    let reached = Reached { sequence: 70_000_000, revision: 50_000_000 };
    world.store.begin_epoch(reached);
    let revision = reached.revision + EPOCH_JUMP;
    assert_eq!((world.store.revision(), world.store.compact_revision()), (revision, revision));
    assert_eq!(world.store.sequence(), reached.sequence + EPOCH_JUMP);
    // Numbers below those of the state itself change nothing.
    world.store.begin_epoch(Reached { sequence: 1, revision: 1 });
    assert_eq!(world.store.revision(), revision + EPOCH_JUMP);
}

#[test]
fn unreadable_versions_are_freed_after_the_jump() {
    let mut world = world_of_two_keys();
    world.delete("b");
    world.store.begin_epoch(Reached::default());
    assert_eq!(world.store.version_count(), 4);
    world.settle();
    assert_eq!(world.store.version_count(), 1);
    assert_eq!(world.value("a").as_deref(), Some("2"));
}

#[test]
fn leases_get_their_full_time_to_live_and_expire_after_it() {
    let mut world = World::new();
    world.done(Command::LeaseGrant { id: 7, ttl_ms: 10_000 });
    world.done(put_leased("k", "v", 7));
    world.tick_at(9_999);
    world.store.begin_epoch(Reached::default());
    assert_eq!(world.store.lease(7).map(|lease| lease.remaining_ms), Some(10_000));
    world.tick_at(19_998);
    assert_eq!(world.value("k").as_deref(), Some("v"));
    world.tick_at(19_999);
    assert_eq!((world.value("k"), world.store.lease(7)), (None, None));
}

#[test]
fn a_write_that_took_effect_is_recognised_and_ids_are_not_reused() {
    let mut world = World::new();
    let session = world.open_session();
    let origin = Origin::Session { session, number: 1, lowest_awaited: 1 };
    let first = world.apply(origin.clone(), put("k", "v"));
    world.store.begin_epoch(Reached::default());
    let again = world.apply(origin, put("k", "v"));
    assert!(again.repeated, "{again:?}");
    assert_eq!(again.revision, first.revision);
    // The old cluster may have opened a session at every sequence up to the jump.
    assert!(world.open_session() > EPOCH_JUMP);
    match world.run(Command::LeaseGrant { id: 0, ttl_ms: 1_000 }) {
        Ok(Outcome::LeaseGranted { id, .. }) => assert_ne!(id, 0),
        other => panic!("{other:?}"),
    }
}

#[test]
#[should_panic(expected = "stands still")]
fn no_epoch_begins_while_a_snapshot_is_taken() {
    let mut world = world_of_two_keys();
    let _walk = world.store.snapshot_begin();
    world.store.begin_epoch(Reached::default());
}

#[test]
fn the_revisions_of_ending_leases_are_known_before_an_entry_is_applied() {
    let mut world = World::new();
    for (id, ttl_ms) in [(1, 5_000), (2, 5_000), (3, 5_000), (4, 9_000)] {
        world.done(Command::LeaseGrant { id, ttl_ms });
    }
    for (key, lease) in [("a", 1), ("b", 2), ("c", 4)] {
        world.done(put_leased(key, "v", lease));
    }
    for (time_ms, ending) in [(4_999, 0), (5_000, 2), (9_000, 3)] {
        world.time_ms = time_ms;
        let envelope = world.envelope(Origin::Unnumbered, put("d", "v"));
        assert_eq!(world.store.revisions_before(&envelope, crate::harness::TERM), ending);
        // The clock of another term does not count.
        assert_eq!(world.store.revisions_before(&envelope, crate::harness::TERM + 1), 0);
    }
    let revision = world.store.revision();
    assert_eq!(world.put("d", "v"), revision + 3 + 1);
}
