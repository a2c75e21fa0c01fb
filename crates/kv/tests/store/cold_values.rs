//! A store with cold values behaves like one without.

use bytes::Bytes;
use mainstay_kv::{
    Applied, COLD_FORMAT, ColdValue, Command, Compare, Envelope, KeyRange, LoadedValues,
    MissingValues, Operand, Operation, PartlyReadRevision, Proposal, RangeQuery, Refusal, Relation,
    Scrub, ScrubProgress, SortOrder, SortTarget, Store, StoreRestorer, StoredChunk, StoredValue,
    ValueBatch, ValueReference,
};
use proptest::{collection::vec, prelude::*, sample::select};

use crate::{
    harness::{
        TERM, TestStore, before, bytes, compare, envelope, op_delete, op_get, op_put, put,
        put_leased, txn,
    },
    random_histories::entries,
    strategies::{self, query, steps},
};

/// A store, and a file for its cold values.
struct ColdStore {
    store: Store,
    file: Vec<u8>,
}

impl ColdStore {
    fn new() -> Self {
        let mut cold = Self { store: Store::new(), file: Vec::new() };
        cold.run(Command::RaiseFormat { format: COLD_FORMAT });
        cold.store.placement().set_len_min(1);
        cold
    }

    /// Moves out about this many bytes of the oldest values.
    fn move_out(&mut self, bytes_max: usize) {
        let mut batch = ValueBatch::default();
        while self.store.placement().collect_cached(&mut batch, bytes_max) {}
        self.write(&batch);
    }

    fn write(&mut self, batch: &ValueBatch) {
        let write = |value: &StoredValue| {
            let StoredValue::InMemory(value) = value else { panic!("it is cold already") };
            let offset = u32::try_from(self.file.len()).expect("the file is small");
            self.file.extend_from_slice(value);
            StoredValue::Cold(ColdValue::new(ValueReference::to(value, 1, offset), ()))
        };
        let moved: Vec<_> = batch.values().map(write).collect();
        self.store.placement().replace(batch, &moved);
    }

    fn load<'a>(&self, references: impl Iterator<Item = &'a ValueReference>) -> LoadedValues {
        let mut loaded = LoadedValues::new();
        for reference in references {
            let bytes = &self.file[reference.offset as usize..][..reference.len as usize];
            assert!(loaded.insert(reference, Bytes::copy_from_slice(bytes)));
        }
        loaded
    }

    fn read<T>(&self, mut read: impl FnMut(&LoadedValues) -> Result<T, MissingValues>) -> T {
        let mut loaded = LoadedValues::new();
        for _round in 0..3 {
            match read(&loaded) {
                Ok(found) => return found,
                Err(missing) => loaded.merge(self.load(missing.iter().map(ColdValue::reference))),
            }
        }
        panic!("a read needs two rounds of loading at most");
    }

    fn apply(&mut self, envelope: Envelope, term: u64) -> Applied {
        for _round in 0..2 {
            let missing = self.store.missing_values(&envelope, term);
            self.store.provide_values(self.load(missing.iter().map(ColdValue::reference)));
        }
        let applied = self.store.apply(envelope, term);
        self.store.take_provided_values();
        applied
    }

    fn run(&mut self, command: Command) -> Applied {
        self.apply(envelope(0, Proposal::unattributed(command)), TERM)
    }

    fn missing(&self, command: Command) -> usize {
        self.store
            .missing_values(&envelope(0, Proposal::unattributed(command)), TERM)
            .iter()
            .count()
    }
}

fn twin() -> Store {
    let mut twin = TestStore::new();
    twin.done(Command::RaiseFormat { format: COLD_FORMAT });
    twin.store
}

fn chunks(store: &mut Store, budget: usize) -> Vec<Bytes> {
    let mut walk = store.snapshot_begin();
    std::iter::from_fn(|| store.snapshot_next(&mut walk, budget)).collect()
}

fn compare_reads(cold: &mut ColdStore, twin: &mut Store, queries: &[RangeQuery]) {
    for query in queries {
        assert_eq!(cold.read(|loaded| cold.store.range_with(query, loaded)), twin.range(query));
    }
    let (all, from) = (KeyRange::all(), twin.compact_revision());
    let stored =
        cold.store.stored_changes(&all, from, usize::MAX, &mut PartlyReadRevision::default());
    let complete = stored.expect("is readable").revisions.into_iter().map(|revision| {
        let loaded = cold.load(revision.cold_values().map(ColdValue::reference));
        (*revision.complete(&loaded).expect("is loaded")).clone()
    });
    let expected = twin.changes(from, usize::MAX).expect("is readable").revisions;
    assert_eq!(complete.collect::<Vec<_>>(), expected);

    let (mut walk, mut twin_walk) = (cold.store.history_begin(), twin.history_begin());
    let (mut found, mut expected) = (Vec::new(), Vec::new());
    let mut next = |loaded: &LoadedValues| {
        cold.store.history_next_with(&mut walk, 300, loaded, |it| found.push(format!("{it:?}")))
    };
    while cold.read(&mut next) == Ok(true) {}
    let visited =
        twin.history_next_with(&mut twin_walk, u64::MAX, &LoadedValues::new(), |version| {
            expected.push(format!("{version:?}"))
        });
    assert!(visited.expect("no value is cold").is_ok());
    assert_eq!(found, expected);
}

/// Restores the store from its own snapshot and from the portable form of that.
fn compare_snapshots(cold: &mut ColdStore) {
    let (mut own, mut portable) = (StoreRestorer::new(), StoreRestorer::new());
    for chunk in chunks(&mut cold.store, 100) {
        own.push_stored(&chunk, |reference| Some(ColdValue::new(*reference, ()))).expect("fits");
        let chunk = StoredChunk::decode(&chunk).expect("is sound").map_or(chunk, |stored| {
            let loaded = cold.load(stored.references());
            stored.into_portable(&loaded).expect("is loaded")
        });
        portable.push(&chunk).expect("fits");
    }
    let (own, portable) = (own.finish().expect("is whole"), portable.finish().expect("is whole"));
    assert_eq!((own.hash(), portable.hash()), (cold.store.hash(), cold.store.hash()));
    assert_eq!(
        (own.cold_value_bytes(), portable.cold_value_bytes()),
        (cold.store.cold_value_bytes(), 0)
    );
}

proptest! {
    #[test]
    #[ignore = "second tier"]
    fn a_store_whose_values_go_cold_at_random_agrees_with_one_in_memory(
        steps in steps(120),
        queries in vec(query(), 12),
        moves in vec(select(vec![0, 1, 30, usize::MAX]), 1..8),
    ) {
        let (mut cold, mut twin) = (ColdStore::new(), twin());
        for (at, (envelope, term)) in entries(&steps).into_iter().enumerate() {
            let command = &envelope.proposal.command;
            let dry_run = cold.read(|loaded| cold.store.dry_run_with(command, loaded));
            prop_assert_eq!(dry_run, twin.dry_run(command));
            // The entry is applied between the collection of a batch and its replacement.
            let mut batch = ValueBatch::default();
            while cold.store.placement().collect_cached(&mut batch, moves[at % moves.len()]) {}
            prop_assert_eq!(cold.apply(envelope.clone(), term), twin.apply(envelope, term));
            cold.write(&batch);
            prop_assert_eq!((cold.store.hash(), cold.store.space()), (twin.hash(), twin.space()));
        }
        compare_reads(&mut cold, &mut twin, &queries);
        compare_snapshots(&mut cold);
        cold.move_out(usize::MAX);
        prop_assert_eq!(cold.store.cached_value_bytes(), 0);
        let scrubbed = Scrub::begin(&cold.store).step(&cold.store, u64::MAX);
        prop_assert!(matches!(scrubbed, ScrubProgress::Sound { .. }), "{:?}", scrubbed);
    }

    #[test]
    fn no_value_is_overlooked_when_leases_end_with_a_transaction(
        leases in vec(0..4_u64, 6),
        txns in vec(strategies::txn(1), 12),
        time_ms in select(vec![0, 10_000, 20_000, 30_000]),
    ) {
        for txn in txns {
            let (mut cold, mut twin) = (ColdStore::new(), twin());
            let grants = (1..4).map(|id| Command::LeaseGrant { id, ttl_ms: id * 10_000 });
            let keys = ["a", "ab", "b", "ba", "c", "\u{7f}"].into_iter().zip(["z", "x", "y", "x", "w", "y"]);
            let puts = keys.zip(&leases).map(|((key, value), lease)| put_leased(key, value, *lease));
            for command in grants.chain(puts) {
                twin.apply(envelope(0, Proposal::unattributed(command.clone())), TERM);
                cold.run(command);
            }
            cold.move_out(usize::MAX);
            let read = cold.read(|loaded| cold.store.read_with(&txn, loaded));
            prop_assert_eq!(read, twin.read(&txn));
            let entry = envelope(time_ms, Proposal::unattributed(Command::Txn(txn)));
            prop_assert_eq!(cold.apply(entry.clone(), TERM), twin.apply(entry, TERM));
        }
    }
}

#[test]
fn a_compare_and_put_needs_the_value_only_when_it_fails() {
    let mut cold = ColdStore::new();
    let revision = cold.run(put("pod", "old")).revision.cast_signed();
    cold.move_out(usize::MAX);
    let update = |revision| {
        let unchanged = compare("pod", Relation::Equal, Operand::ModRevision(revision));
        Command::Txn(txn(vec![unchanged], vec![op_put("pod", "new")], vec![op_get("pod")]))
    };
    assert_eq!((cold.missing(update(revision)), cold.missing(update(1))), (0, 1));
}

#[test]
fn a_limited_read_after_a_deletion_needs_the_values_that_move_up() {
    for (order, target) in
        [(SortOrder::None, SortTarget::Key), (SortOrder::Ascend, SortTarget::ModRevision)]
    {
        let mut cold = ColdStore::new();
        for key in ["a", "b", "c", "d"] {
            cold.run(put(key, key));
        }
        cold.move_out(usize::MAX);
        let first = RangeQuery { limit: 1, order, target, ..RangeQuery::new(KeyRange::all()) };
        let operations = vec![op_delete(before("a", "c")), Operation::Range(first)];
        let command = Command::Txn(txn(vec![], operations, vec![]));
        assert_eq!(cold.missing(command.clone()), 1);
        assert!(format!("{:?}", cold.run(command)).contains("value: b\"c\""));
    }
}

#[test]
fn only_values_of_the_minimum_length_can_be_moved() {
    let mut harness = TestStore::new();
    harness.put("key", &"v".repeat(1_000));
    harness.put("short", &"v".repeat(511));
    assert_eq!(harness.store.cached_value_bytes(), 1_000);
}

#[test]
fn bytes_that_are_not_the_value_are_refused() {
    let (reference, mut loaded) = (ValueReference::to(b"value", 1, 0), LoadedValues::new());
    assert!(!loaded.insert(&reference, bytes("valve")) && !loaded.insert(&reference, bytes("val")));
    assert_eq!(loaded.get(&reference), None);
}

#[test]
fn a_transaction_that_compares_too_many_values_is_refused_without_loading_them() {
    let mut cold = ColdStore::new();
    cold.run(put("key", &"v".repeat(1_400_000)));
    cold.move_out(usize::MAX);
    let (range, operand) = (KeyRange::all(), Operand::Value(bytes("a")));
    let compares = vec![Compare { range, relation: Relation::Greater, operand }; 100];
    let command = Command::Txn(txn(compares, vec![], vec![]));
    assert_eq!(cold.missing(command.clone()), 0);
    let applied = cold.run(command);
    assert_eq!(applied.result, Err(Refusal::AnswerTooLarge { limit: 128 << 20 }));
}

#[test]
fn a_chunk_with_a_reference_has_its_golden_bytes_and_needs_its_file() {
    let mut cold = ColdStore::new();
    cold.run(put("a", "cold"));
    cold.move_out(usize::MAX);
    cold.run(put("b", "hot"));
    let chunks = chunks(&mut cold.store, 1_000);
    let hex: Vec<String> = chunks[1].iter().map(|byte| format!("{byte:02x}")).collect();
    let golden = [
        "1a30bf81010000000b",
        "1d000000016100020002010001010004febb19b26add4471ac19b7e825ddf0b44d",
        "0c000000016203686f74030003010000",
    ];
    assert_eq!(hex.concat(), golden.concat());
    let mut restorer = StoreRestorer::new();
    restorer.push(&chunks[0]).expect("the header");
    assert!(restorer.push(&chunks[1]).is_err());
}
