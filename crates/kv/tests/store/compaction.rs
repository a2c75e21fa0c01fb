//! Compaction: what becomes unreadable at once, what is freed later, and how fast.

use mainstay_kv::{Command, KeyRange, QueryError, Refusal};

use crate::harness::{TestStore, delete, put};

#[test]
fn compacting_to_a_compacted_or_future_revision_is_refused() {
    let mut harness = TestStore::new();
    for value in ["1", "2", "3"] {
        harness.put("k", value);
    }
    let compact = |revision| Command::Compact { revision };
    let compacted = |wanted, compact_revision| {
        Err(Refusal::Query(QueryError::Compacted { wanted, compact_revision }))
    };
    assert_eq!(harness.run(compact(0)), compacted(0, 0));
    assert_eq!(
        harness.run(compact(5)),
        Err(Refusal::Query(QueryError::Future { wanted: 5, revision: 4 }))
    );
    harness.compact(3);
    assert_eq!(harness.run(compact(3)), compacted(3, 3));
    assert_eq!(harness.run(compact(2)), compacted(2, 3));
    harness.compact(4);
    assert_eq!((harness.store.revision(), harness.store.compact_revision()), (4, 4));
}

#[test]
fn only_unreadable_versions_are_freed() {
    let mut harness = TestStore::new();
    harness.put("old", "1"); // 2
    harness.put("old", "2"); // 3
    harness.put("gone", "1"); // 4
    harness.delete("gone"); // 5
    harness.put("back", "1"); // 6
    harness.delete("back"); // 7
    harness.put("old", "3"); // 8
    harness.put("back", "2"); // 9
    harness.put("old", "4"); // 10
    assert_eq!(harness.store.version_count(), 9);
    let at_8 = harness.keys_at(8);
    harness.compact(8);
    assert_eq!(harness.store.version_count(), 9, "freeing follows");
    harness.settle();
    // Kept: old at 8 and 10, back at 9. Freed: old at 2 and 3, and the versions and tombstones
    // below 8.
    assert_eq!(harness.store.version_count(), 3);
    assert_eq!(harness.keys_at(8), at_8);
    assert_eq!(harness.keys_at(9), ["back", "old"]);
    let bytes: u64 = [("old", "3"), ("back", "2"), ("old", "4")]
        .iter()
        .map(|(key, value)| (key.len() + value.len()) as u64 + 64)
        .sum();
    assert_eq!(harness.store.space().bytes, bytes);
}

#[test]
fn a_tombstone_at_the_compaction_revision_stays_until_the_next_compaction() {
    let mut harness = TestStore::new();
    harness.put("a", "1");
    harness.put("b", "1");
    harness.delete("a"); // 4
    harness.compact(4);
    harness.settle();
    assert_eq!(harness.store.version_count(), 2, "b and the tombstone of a");
    harness.put("b", "2"); // 5
    harness.compact(5);
    harness.settle();
    assert_eq!(harness.store.version_count(), 1, "b");
    assert_eq!(harness.store.changes(5, usize::MAX).expect("readable").revisions.len(), 1);
}

#[test]
fn an_emptied_store_keeps_nothing() {
    let mut harness = TestStore::new();
    for number in 0..200 {
        harness.put(&format!("k{number}"), "v");
    }
    let revision = harness.done(delete(KeyRange::all()));
    harness.compact(revision);
    harness.settle();
    assert_eq!(harness.store.version_count(), 200, "tombstones at the compaction revision");
    let revision = harness.put("other", "");
    harness.compact(revision);
    harness.settle();
    assert_eq!(harness.store.version_count(), 1);
    assert_eq!((harness.store.key_count(), harness.store.space().bytes), (1, 69));
}

#[test]
fn freeing_is_bounded_for_each_entry_and_ticks_do_more() {
    let mut harness = TestStore::new();
    for number in 0..10_000 {
        harness.put("k", &number.to_string());
    }
    let revision = harness.store.revision();
    harness.compact(revision);
    assert_eq!(harness.store.next_deadline_ms(), Some(0));
    let mut counts = vec![harness.store.version_count()];
    harness.put("k", "a");
    counts.push(harness.store.version_count());
    harness.done(Command::Tick);
    counts.push(harness.store.version_count());
    // The first version visited has no predecessor; the put adds one.
    assert_eq!(counts, [10_000, 9_938, 5_842]);
    harness.settle();
    assert_eq!(harness.store.version_count(), 2);
    assert_eq!(harness.store.next_deadline_ms(), None);
}

#[test]
fn freeing_large_values_uses_more_of_the_budget() {
    let mut harness = TestStore::new();
    let large = "x".repeat(1_000_000);
    for _ in 0..8 {
        harness.put("k", &large);
    }
    let revision = harness.store.revision();
    harness.compact(revision);
    harness.put("other", "");
    assert_eq!(harness.store.version_count(), 8, "the first of eight is freed, one is new");
}

#[test]
fn a_compaction_may_follow_while_the_last_one_is_not_done() {
    let mut harness = TestStore::new();
    for number in 0..300 {
        // Some keys are not written again after the first compaction.
        let key = if number < 200 { format!("early{}", number % 60) } else { "late".to_owned() };
        harness.put(&key, &number.to_string());
        if number % 5 == 0 {
            harness.delete(&key);
        }
    }
    let half = harness.store.revision() * 3 / 4;
    harness.compact(half);
    harness.done(put("late", "x"));
    let revision = harness.store.revision();
    harness.compact(revision);
    harness.settle();
    assert_eq!(harness.store.version_count(), harness.store.key_count());
}
