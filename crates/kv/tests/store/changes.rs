//! Changes, the source of watches.

use mainstay_kv::{
    Changes, Command, Event, EventKind, KeyRange, KeyValue, PartlyReadRevision, QueryError,
};

use crate::harness::{TestStore, bytes, changes_in_parts, delete, op_delete, op_put, single, txn};

fn changes(harness: &TestStore, from: u64) -> Changes {
    harness.store.changes(from, usize::MAX).expect("readable")
}

/// Events as text: revision, `+` or `-`, key, value, and the previous value.
fn lines(changes: &Changes) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let line = |revision: u64, event: &Event| {
        let sign = if event.kind == EventKind::Put { '+' } else { '-' };
        let before = event.previous.as_ref().map_or("nothing".to_owned(), |pair| text(&pair.value));
        let (key, value) = (text(&event.pair.key), text(&event.pair.value));
        format!("{revision} {sign}{key}={value} was {before}")
    };
    let revisions = changes.revisions.iter();
    revisions
        .flat_map(|revision| revision.events.iter().map(|event| line(revision.revision, event)))
        .collect()
}

#[test]
fn every_revision_reports_its_events_in_order() {
    let mut harness = TestStore::new();
    harness.put("a", "1");
    harness.put("a", "2");
    harness.done(Command::Txn(txn(
        vec![],
        vec![op_put("z", "1"), op_delete(single("a")), op_put("b", "1")],
        vec![],
    )));
    harness.done(delete(single("none")));
    harness.done(delete(KeyRange::all()));
    harness.put("a", "3");
    assert_eq!(
        lines(&changes(&harness, 1)),
        [
            "2 +a=1 was nothing",
            "3 +a=2 was 1",
            "4 +z=1 was nothing",
            "4 -a= was 2",
            "4 +b=1 was nothing",
            "5 -b= was 1",
            "5 -z= was 1",
            "6 +a=3 was nothing",
        ]
    );
    assert_eq!(changes(&harness, 1).next_revision, 7);
    assert_eq!(lines(&changes(&harness, 6)), ["6 +a=3 was nothing"]);
}

#[test]
fn a_deletion_carries_its_key_and_revision_and_nothing_else() {
    let mut harness = TestStore::new();
    harness.put("a", "1");
    harness.delete("a");
    let event = changes(&harness, 3).revisions.remove(0).events.remove(0);
    assert_eq!(
        event.pair,
        KeyValue {
            key: bytes("a"),
            value: bytes(""),
            create_revision: 0,
            mod_revision: 3,
            version: 0,
            lease: 0,
        }
    );
}

#[test]
fn pages_hold_whole_revisions_and_at_least_one() {
    let mut harness = TestStore::new();
    for _ in 0..3 {
        harness.done(Command::Txn(txn(vec![], vec![op_put("a", "1"), op_put("b", "1")], vec![])));
    }
    let mut next = 1;
    for revision in 2..5 {
        let page = harness.store.changes(next, 0).expect("readable");
        assert_eq!(page.revisions.len(), 1);
        assert_eq!((page.revisions[0].revision, page.revisions[0].events.len()), (revision, 2));
        next = page.next_revision;
    }
    assert_eq!(next, 5);
    let end = harness.store.changes(next, 0).expect("readable");
    assert_eq!(end, Changes { revisions: vec![], next_revision: 5 });
    // Each revision has two events, each of 64 bytes, key and value, and the previous value if any.
    assert_eq!(harness.store.changes(1, 133).expect("readable").revisions.len(), 2);
    assert_eq!(harness.store.changes(1, 132).expect("readable").revisions.len(), 1);
}

#[test]
fn a_future_start_revision_returns_nothing_and_stays_the_next_revision() {
    let mut harness = TestStore::new();
    harness.put("a", "1");
    assert_eq!(changes(&harness, 9), Changes { revisions: vec![], next_revision: 9 });
}

#[test]
fn a_watch_may_open_at_the_compaction_revision_and_not_before() {
    let mut harness = TestStore::new();
    harness.put("a", "1");
    harness.put("b", "1");
    harness.delete("a");
    harness.put("c", "1");
    harness.compact(4);
    harness.settle();
    let refused = harness.store.changes(3, usize::MAX);
    assert_eq!(refused, Err(QueryError::Compacted { wanted: 3, compact_revision: 4 }));
    // The deletion at the compaction revision is reported; its previous value is compacted.
    assert_eq!(lines(&changes(&harness, 4)), ["4 -a= was nothing", "5 +c=1 was nothing"]);
}

#[test]
fn previous_values_do_not_depend_on_the_progress_of_freeing() {
    let mut harness = TestStore::new();
    harness.put("a", "1");
    harness.put("a", "2");
    harness.put("a", "3");
    harness.compact(3);
    let expected = ["3 +a=2 was nothing", "4 +a=3 was 2"];
    assert_eq!(lines(&changes(&harness, 3)), expected);
    harness.settle();
    assert_eq!(lines(&changes(&harness, 3)), expected);
}

#[test]
fn a_revision_that_changed_very_many_keys_is_read_in_parts_and_returned_whole() {
    const KEYS: usize = 30_000;
    let mut harness = TestStore::new();
    for number in 0..KEYS {
        harness.put(&format!("k{number}"), "x");
    }
    let deleted = harness.done(delete(KeyRange::all()));
    harness.put("after", "x");
    for (range, from) in [(KeyRange::all(), deleted), (KeyRange::prefix(bytes("k1")), deleted - 9)]
    {
        let (mut unfinished, mut parts) = (PartlyReadRevision::default(), 0);
        let (mut found, mut next) = (vec![], from);
        while next <= harness.store.revision() {
            let read = changes_in_parts(&harness.store, &range, next, usize::MAX, &mut unfinished);
            let read = read.expect("nothing is compacted");
            assert!(read.next_revision >= next);
            next = read.next_revision;
            found.extend(read.revisions);
            parts += 1;
        }
        let mut expected = changes(&harness, from).revisions;
        for revision in &mut expected {
            revision.events.retain(|event| range.contains(&event.pair.key));
        }
        expected.retain(|revision| !revision.events.is_empty());
        assert!(found == expected, "what is read in parts is what is read at once");
        assert!(parts >= 3, "{parts} parts");
    }
}

#[test]
fn a_reader_can_abandon_a_partly_read_revision_and_read_another() {
    let mut harness = TestStore::new();
    for number in 0..20_000 {
        harness.put(&format!("k{number}"), "x");
    }
    let deleted = harness.done(delete(KeyRange::all()));
    let last = harness.put("after", "x");
    let mut unfinished = PartlyReadRevision::default();
    let mut read = |from| {
        let read = changes_in_parts(&harness.store, &KeyRange::all(), from, 1, &mut unfinished);
        read.expect("nothing is compacted")
    };
    let begun = read(deleted);
    assert_eq!((begun.revisions.len(), begun.next_revision), (0, deleted));
    let other = read(last);
    assert_eq!((other.revisions.len(), other.next_revision), (1, last + 1));
    assert_eq!(read(deleted).revisions.len(), 0, "from its beginning");
}

/// A long history in which `busy/` changes all the time, and `quiet/` seldom or in bursts.
#[test]
fn the_changes_of_a_quiet_range_are_complete_and_take_few_steps() {
    let mut harness = TestStore::new();
    for round in 0..900_u32 {
        let mut operations: Vec<_> =
            (0..100).map(|key| op_put(&format!("busy/{key}"), "")).collect();
        let quiet_keys = match round {
            0..5 | 600..660 => 0..25,
            _ if round % 97 == 0 => 7..8,
            _ => 0..0,
        };
        for key in quiet_keys.map(|key| format!("quiet/{key}")) {
            let operation =
                if round % 4 == 3 { op_delete(single(&key)) } else { op_put(&key, "v") };
            operations.insert(50, operation);
        }
        harness.done(Command::Txn(txn(vec![], operations, vec![])));
    }
    harness.compact(4);
    let all = lines(&changes(&harness, 4));
    for (prefix, bytes_max, steps_max) in [
        ("quiet/", usize::MAX, 4),
        ("quiet/", 1_000, 100),
        ("quiet/7", usize::MAX, 1),
        ("none/", 1, 1),
    ] {
        let (range, mut unfinished) =
            (KeyRange::prefix(bytes(prefix)), PartlyReadRevision::default());
        let (mut found, mut next, mut steps) = (Vec::new(), 4, 0);
        while next <= harness.store.revision() {
            let part = changes_in_parts(&harness.store, &range, next, bytes_max, &mut unfinished);
            let part = part.expect("readable");
            found.extend(lines(&part));
            (next, steps) = (part.next_revision, steps + 1);
        }
        let wanted: Vec<_> = all.iter().filter(|line| line.contains(prefix)).cloned().collect();
        assert_eq!(found, wanted, "{prefix}");
        assert!(steps <= steps_max, "{steps} steps for {prefix}");
    }
}
