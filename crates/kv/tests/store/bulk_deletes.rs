//! Large deletions, prepared in slices before they are applied.

use mainstay_kv::{Command, Envelope, KeyRange, Origin, Outcome, Put, Store};

use crate::harness::{
    TERM, TestStore, before, bytes, delete, op_delete, op_put, put, put_leased, put_of, single, txn,
};

/// More keys than several chunks of the log hold.
const KEYS: usize = 3_000;
const SLICE: usize = 100;
const FEW: usize = 500;

/// A store of many keys, every third with lease 1 and every fifth with lease 2.
fn filled() -> TestStore {
    let mut harness = TestStore::new();
    for id in [1, 2] {
        harness.done(Command::LeaseGrant { id, ttl_ms: 1_000 * id });
    }
    for number in 0..KEYS {
        let lease = if number % 3 == 0 { 1 } else { u64::from(number % 5 == 0) * 2 };
        harness.done(put_leased(&format!("k{:05}", number * 7 % KEYS), "x", lease));
    }
    harness
}

/// Prepares an entry and applies it; returns how many slices that took, 0 if it was not prepared.
fn prepare_and_apply(harness: &mut TestStore, command: Command) -> (usize, Result<Outcome, ()>) {
    let envelope = harness.envelope(Origin::Unnumbered, command);
    let Some(mut preparation) = harness.store.prepare(&envelope, TERM, FEW) else {
        return (0, harness.store.apply(envelope, TERM).result.map_err(drop));
    };
    let mut slices = 1;
    while harness.store.prepare_next(&mut preparation, SLICE) {
        slices += 1;
    }
    (slices, harness.store.apply_prepared(envelope, TERM, preparation).result.map_err(drop))
}

fn changes_since(store: &Store, revision: u64) -> Vec<mainstay_kv::RevisionChanges> {
    store.changes(revision + 1, usize::MAX).expect("nothing is compacted").revisions
}

#[test]
fn the_slices_of_a_large_deletion_are_proportional_to_its_keys() {
    let all = KeyRange::prefix(bytes("k"));
    let half = before("k", "k01500");
    let around = txn(
        vec![],
        vec![
            op_put("a", "1"),
            op_delete(half.clone()),
            op_delete(single("k02000")),
            op_put("z", "1"),
        ],
        vec![],
    );
    let overlapping = txn(vec![], vec![op_delete(half.clone()), op_delete(all.clone())], vec![]);
    for (command, time_ms, keys) in [
        (delete(all.clone()), 0, KEYS),
        (delete(half.clone()), 0, KEYS / 2),
        (delete(before("k", "k00400")), 0, 0),
        (Command::LeaseRevoke { id: 1 }, 0, KEYS / 3),
        // The leases expire with the entry, before its command.
        (Command::Tick, 2_000, KEYS / 3),
        (delete(half), 1_000, KEYS / 3 + KEYS / 2),
        (delete(all), 2_000, KEYS / 3 + KEYS),
        (Command::Txn(around), 0, KEYS / 2),
        // Overlapping deletions are not prepared.
        (Command::Txn(overlapping), 0, 0),
    ] {
        let (mut harness, mut twin) = (filled(), filled());
        (harness.time_ms, twin.time_ms) = (time_ms, time_ms);
        let revision = twin.store.revision();
        let (slices, outcome) = prepare_and_apply(&mut harness, command.clone());
        let fewest = keys / SLICE;
        assert!((fewest..=fewest + 10).contains(&slices), "{slices} slices for {command:?}");
        assert_eq!(outcome, twin.run(command).map_err(drop));
        assert_eq!(harness.store.hash(), twin.store.hash());
        assert_eq!(changes_since(&harness.store, revision), changes_since(&twin.store, revision));
        // Later entries have the same results.
        for command in [put("k00001", "y"), put_leased("k00003", "y", 0), Command::Tick] {
            assert_eq!(harness.done(command.clone()), twin.done(command));
            assert_eq!(harness.store.hash(), twin.store.hash());
        }
    }
}

#[test]
fn a_lease_never_lists_a_deleted_key_however_late_it_is_detached() {
    let mut harness = filled();
    let keys = |harness: &TestStore| harness.store.lease(1).expect("it is there").keys.len();
    assert_eq!(keys(&harness), KEYS / 3);
    let (slices, _outcome) = prepare_and_apply(&mut harness, delete(before("k", "k01500")));
    assert!(slices > 1);
    assert_eq!(keys(&harness), KEYS / 6);
    while harness.store.clean_up(10) {
        assert_eq!(keys(&harness), KEYS / 6);
    }
    assert_eq!(keys(&harness), KEYS / 6);
}

#[test]
fn a_preparation_for_another_state_is_ignored() {
    let (mut harness, mut twin) = (filled(), filled());
    let command = delete(KeyRange::prefix(bytes("k")));
    let envelope: Envelope = harness.envelope(Origin::Unnumbered, command.clone());
    let mut preparation = harness.store.prepare(&envelope, TERM, FEW).expect("it is large");
    while harness.store.prepare_next(&mut preparation, SLICE) {}
    let late = Command::Put(Put { lease: Some(2), ..put_of("k01000x", "late") });
    assert_eq!(harness.done(late.clone()), twin.done(late));
    let applied = harness.store.apply_prepared(envelope, TERM, preparation);
    assert_eq!(applied.result, twin.run(command));
    assert_eq!(harness.store.hash(), twin.store.hash());
    assert_eq!(harness.store.key_count(), 0);
}

#[test]
fn a_lease_that_ends_before_its_deleted_keys_are_detached_does_not_delete_them_again() {
    let (mut harness, mut twin) = (filled(), filled());
    let all = delete(KeyRange::prefix(bytes("k")));
    assert!(prepare_and_apply(&mut harness, all.clone()).0 > 1);
    twin.done(all);
    assert!(harness.store.has_deferred_cleanup());
    (harness.time_ms, twin.time_ms) = (2_000, 2_000);
    prepare_and_apply(&mut harness, Command::Tick).1.expect("a tick is never refused");
    twin.done(Command::Tick);
    assert_eq!(harness.store.hash(), twin.store.hash());
    assert_eq!((harness.store.key_count(), harness.store.lease_count()), (0, 0));
}
