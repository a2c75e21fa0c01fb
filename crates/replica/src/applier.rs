//! Applies committed entries in batches, so that readers never wait long.
//!
//! Applying holds the store's write lock, and readers that wait for it block threads that
//! heartbeats and votes need too. So a batch ends after a bounded number of changes, and before an
//! entry that deletes many keys: such a deletion is prepared first, while others read (see
//! [`PreparedDeletes`]). Between two batches the store is in the state after some entry; only then
//! is it published and do proposers get their outcomes, so nobody sees half an entry.

use std::collections::VecDeque;

use mainstay_kv::{
    Envelope, MissingValues, PreparedDeletes, Proposal, Store,
    outcome::{Applied, Outcome},
};
use mainstay_storage::LogPosition;
use mainstay_world::{Buggify, EntryMark, Instant, NodeEvent, StoreFault};

use crate::{
    feed::AppliedBatch,
    shared_store::SharedStore,
    value_cache::{ValueBytes, ValueCache},
    values::load::{ValueError, load_values},
};

/// By what factor preparation speeds up a change.
const PREPARED_IS_FASTER: u64 = 1_000;

/// Keys processed in one step of long work: about a quarter of a millisecond. A heartbeat passes
/// several tasks on each node, and waits for one step before each of them.
const STEP_KEYS: usize = 1_024;

/// The cold values of later entries are loaded with those of the next one, up to this many bytes.
const LOAD_AHEAD_BYTES: usize = 4 * 1024 * 1024;

/// Waits on this node for the outcome of an entry that it has proposed.
pub trait Responder {
    /// Hands the outcome over, once it is published.
    fn respond(self, applied: Applied);
}

/// Applies committed entries; nothing else changes the store.
pub struct Applier {
    /// The store.
    pub store: SharedStore,
    /// Shows the entries to a simulation.
    pub buggify: Buggify,
    /// The bounds of one batch.
    pub limits: BatchLimits,
    /// `None` in tests without storage.
    pub cache: Option<ValueCache>,
}

/// The bounds of one batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchLimits {
    /// Versions written and freed after which it ends: a millisecond or two of work.
    pub changes: u64,
    /// Keys that an entry may delete without preparation.
    pub unprepared_keys: usize,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self { changes: 2 * 1_024, unprepared_keys: 1_024 }
    }
}

/// A decoded committed entry.
pub struct CommittedEntry<R> {
    /// Its index and term.
    pub position: LogPosition,
    /// `None` for Raft's own entries.
    pub envelope: Option<Envelope>,
    /// Receives the outcome, if the proposer waits on this node.
    pub responder: Option<R>,
    /// Identifies the entry in a simulation.
    pub mark: Option<EntryMark>,
}

/// The result of a batch.
#[derive(Default)]
struct ApplyBatch {
    last: Option<LogPosition>,
    /// Pending preparation for the next entry, a large delete.
    preparation: Option<PreparedDeletes>,
    /// Whether the last entry replaced the store by a base of the primary.
    has_replaced: bool,
    /// The cold values to load before the next entry.
    missing: MissingValues,
    /// Those and the ones that the entries after it would lack.
    missing_ahead: MissingValues,
    /// The bytes of values to move out before the next entry.
    owed_bytes: u64,
}

impl Applier {
    /// Applies the decoded entries.
    ///
    /// # Errors
    /// A value that one of them needs cannot be read; those that were not applied are left.
    pub async fn apply<R: Responder>(
        &self,
        commands: &mut VecDeque<CommittedEntry<R>>,
    ) -> Result<(), ValueError> {
        let (mut preparation, mut responses) = (None, Vec::new());
        while !commands.is_empty() {
            let batch = self.apply_locked(commands, preparation.take(), &mut responses);
            let published = batch
                .last
                .map(|last| self.store.publish(last.term, last.index, batch.has_replaced));
            for (responder, applied) in responses.drain(..) {
                responder.respond(applied);
            }
            match published {
                Some(published) if batch.has_replaced => self.store.feed().publish(published),
                Some(published) => self.publish(published).await,
                None => {}
            }
            self.tidy().await;
            if let Some(cache) = self.cache.as_ref().filter(|_| batch.owed_bytes > 0) {
                Box::pin(cache.make_room(batch.owed_bytes)).await;
            }
            if !batch.missing.is_empty() {
                // A later entry may not need a value any more when its turn comes.
                let loaded = match load_values(&batch.missing_ahead).await {
                    Ok(loaded) => loaded,
                    Err(_reported) => load_values(&batch.missing).await?,
                };
                self.store.lock_mut().provide_values(loaded);
            }
            if let Some(begun) = batch.preparation {
                preparation = Some(self.prepare(begun).await);
            } else if !commands.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Publishes a batch in the feed; the changes of many keys are collected while others read.
    async fn publish(&self, batch: AppliedBatch) {
        let feed = self.store.feed();
        while feed.wants_changes() && self.store.read(|store| feed.collect(store)) {
            self.note_work(STEP_KEYS as u64);
            tokio::task::yield_now().await;
        }
        feed.publish(batch);
    }

    /// Applies some entries under one hold of the lock.
    fn apply_locked<R>(
        &self,
        commands: &mut VecDeque<CommittedEntry<R>>,
        mut preparation: Option<PreparedDeletes>,
        responses: &mut Vec<(R, Applied)>,
    ) -> ApplyBatch {
        let started = Instant::now();
        let mut batch = ApplyBatch::default();
        let mut store = self.store.lock_mut();
        let mut authors = self.store.authors();
        let mut hashes = self.store.hashes();
        flip_bit(&self.buggify, &mut store);
        let envelopes = commands.iter().filter_map(|command| command.envelope.as_ref());
        store.read_ahead(envelopes.map(|envelope| &envelope.proposal.command));
        let values_before = ValueBytes::of(&store);
        let changes_before = store.version_work_count();
        let changes = |store: &Store| store.version_work_count().saturating_sub(changes_before);
        let mut prepared = 0;
        // A standby's entries show the size of their values only when they are applied.
        let cached_max =
            store.cached_value_bytes() + self.store.memory_limit().decoded_entry_bytes() as u64;
        while changes(&store) < self.limits.changes
            && store.cached_value_bytes() <= cached_max
            && !batch.has_replaced
        {
            if let Some(missing) = missing_values(&mut store, commands, batch.last.is_some()) {
                ((batch.missing, batch.missing_ahead), batch.preparation) = (missing, preparation);
                break;
            }
            let Some(command) = commands.pop_front() else { break };
            if let Some(envelope) = &command.envelope {
                // At a standby, the primary's envelope says what happens and who asked for it.
                let replicated = store.next_replicated(&envelope.proposal.command);
                let source = replicated.as_ref().map_or(envelope, |(source, _term)| source);
                if preparation.is_none() {
                    let few_keys = self.limits.unprepared_keys;
                    batch.preparation = store.prepare(envelope, command.position.term, few_keys);
                    // A compaction may free changes of this batch, so these are collected first.
                    let frees_changes = batch.last.is_some()
                        && source.proposal.command.compacts()
                        && self.store.feed().wants_changes();
                    if batch.preparation.is_some() || frees_changes {
                        commands.push_front(command);
                        break;
                    }
                }
                let source_term =
                    replicated.as_ref().map_or(command.position.term, |(_, term)| *term);
                let expiring = store.revisions_before(source, source_term);
                if expiring > 0 {
                    authors.note(store.revision(), Proposal::SYSTEM, source.wall_ms);
                }
                authors.note(
                    store.revision() + expiring,
                    &source.proposal.principal,
                    source.wall_ms,
                );
            }
            let (term, sequence_before) = (command.position.term, store.sequence());
            let applied = match command.envelope {
                Some(envelope) => match preparation.take() {
                    Some(preparation) => {
                        let before = changes(&store);
                        let applied = store.apply_prepared(envelope, term, preparation);
                        prepared += changes(&store) - before;
                        applied
                    }
                    None => store.apply(envelope, term),
                },
                None => Applied {
                    sequence: store.sequence(),
                    revision: store.revision(),
                    repeated: false,
                    result: Ok(Outcome::Ticked),
                },
            };
            store.record_entry_position(command.position.index, term);
            hashes.record(command.position.index, &store, commands.len());
            if let Some(old) = store.take_replaced() {
                batch.has_replaced = true;
                authors.clear();
                free_in_steps(*old);
            } else {
                assert!(store.sequence() >= sequence_before, "an entry never undoes earlier ones");
            }
            if let Some(entry) = command.mark {
                let (sequence, revision, hash) = (store.sequence(), store.revision(), store.hash());
                self.buggify.note(|| NodeEvent::Applied { entry, sequence, revision, hash });
            }
            batch.last = Some(command.position);
            if let Some(responder) = command.responder {
                responses.push((responder, applied));
            }
        }
        if commands.is_empty() {
            store.take_provided_values();
        }
        batch.owed_bytes = self.cache.as_ref().map_or(0, |it| it.note(values_before, &mut store));
        self.note_work(changes(&store).saturating_sub(prepared) + prepared / PREPARED_IS_FASTER);
        drop((hashes, authors, store));
        self.store.note_apply(started.elapsed());
        batch
    }

    /// Replaces the store, and frees the old one in steps.
    pub fn replace(&self, mut next: Store) {
        self.store.authors().clear();
        self.store.hashes().clear();
        if let Some(cache) = &self.cache {
            cache.note(ValueBytes::of(&next), &mut next);
        }
        let old = std::mem::replace(&mut *self.store.lock_mut(), next);
        if old.sequence() > 0 {
            free_in_steps(old);
        }
    }

    /// Prepares a deletion in steps; others read and write between them.
    async fn prepare(&self, mut preparation: PreparedDeletes) -> PreparedDeletes {
        while self.store.read(|store| store.prepare_next(&mut preparation, STEP_KEYS)) {
            self.note_work(STEP_KEYS as u64);
            tokio::task::yield_now().await;
        }
        preparation
    }

    /// Finishes the work that large deletions postponed, also in steps.
    async fn tidy(&self) {
        while self.store.read(Store::has_deferred_cleanup) {
            self.store.lock_mut().clean_up(STEP_KEYS);
            self.note_work(STEP_KEYS as u64);
            tokio::task::yield_now().await;
        }
    }

    /// Reports the amount of work since the last batch: a simulation, in which computing takes no
    /// time, derives a duration from it.
    fn note_work(&self, changes: u64) {
        self.buggify.note(|| NodeEvent::Worked { changes });
    }
}

/// The cold values that the first of `commands` lacks, if any; and these with those that the
/// following ones would lack if they were applied now. After `has_applied` others, their values are
/// dropped.
fn missing_values<R>(
    store: &mut Store,
    commands: &VecDeque<CommittedEntry<R>>,
    has_applied: bool,
) -> Option<(MissingValues, MissingValues)> {
    let lacks = |store: &Store, command: &CommittedEntry<R>| {
        let envelope = command.envelope.as_ref();
        envelope.map(|it| store.missing_values(it, command.position.term)).unwrap_or_default()
    };
    if store.cold_value_bytes() == 0 || lacks(store, commands.front()?).is_empty() {
        return None;
    }
    if has_applied {
        store.take_provided_values();
    }
    let first = lacks(store, commands.front()?);
    let (mut ahead, mut bytes): (MissingValues, _) = (first.iter().collect(), first.bytes());
    for command in commands.iter().skip(1) {
        let lacking = lacks(store, command);
        bytes += lacking.bytes();
        if bytes > LOAD_AHEAD_BYTES {
            break;
        }
        ahead.extend(lacking.iter());
    }
    Some((first, ahead))
}

/// Lets a pending [`StoreFault::FlippedBit`] strike.
fn flip_bit(buggify: &Buggify, store: &mut Store) {
    if store.version_count() > 0
        && buggify.take_fault(StoreFault::FlippedBit).is_some()
        && store.flip_bit()
    {
        buggify.note(|| NodeEvent::StoreWentWrong { from: 0 });
    }
}

fn free_in_steps(store: Store) {
    let mut remains = store.into_deferred_drop();
    #[expect(clippy::disallowed_methods, reason = "a task for freeing one store")]
    mainstay_world::spawn(async move {
        while remains.free_next(STEP_KEYS) {
            tokio::task::yield_now().await;
        }
    });
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bytes::Bytes;
    use mainstay_kv::{
        ClockStamp, Command, Delete, ENVELOPE_FORMAT, KeyRange, Operation, Proposal, Put, Txn,
        command::RangeEnd,
    };

    use super::*;

    const KEYS: u64 = 20_000;

    enum Nobody {}

    impl Responder for Nobody {
        fn respond(self, _applied: Applied) {}
    }

    /// Entries with these commands, the first at `index`.
    fn entries(
        index: u64,
        commands: impl Iterator<Item = Command>,
    ) -> VecDeque<CommittedEntry<Nobody>> {
        let entry = |(at, command)| CommittedEntry {
            position: LogPosition { term: 1, index: index + at },
            envelope: Some(Envelope {
                format: ENVELOPE_FORMAT,
                epoch: 1,
                stamp: ClockStamp { term: 1, time_ms: 1 },
                wall_ms: 1,
                proposal: Proposal::unattributed(command),
            }),
            responder: None,
            mark: None,
        };
        (0..).zip(commands).map(entry).collect()
    }

    fn put(number: u64) -> Put {
        let key = Bytes::from(format!("key{number:06}"));
        Put { key, value: Some(Bytes::new()), lease: Some(0), want_previous: false }
    }

    /// Applies entries while a concurrent reader reads at every yield; returns the values that it
    /// read.
    async fn apply_beside_a_reader<T>(
        applier: &Applier,
        mut entries: VecDeque<CommittedEntry<Nobody>>,
        read: impl Fn(&Store) -> T,
    ) -> Vec<T> {
        let (store, is_done) = (applier.store.clone(), Cell::new(false));
        let reader = async {
            let mut found = Vec::new();
            while !is_done.get() {
                found.push(store.read(&read));
                tokio::task::yield_now().await;
            }
            found
        };
        let apply = async {
            applier.apply(&mut entries).await.expect("no value is cold");
            is_done.set(true);
        };
        // `join` always polls the two in the same order.
        futures_util::future::join(apply, reader).await.1
    }

    fn applier() -> Applier {
        let (store, buggify) =
            (SharedStore::new(crate::write_gate::WriteGate::default()), Buggify::none());
        Applier { store, buggify, limits: BatchLimits::default(), cache: None }
    }

    #[tokio::test]
    async fn readers_run_during_a_large_deletion_and_see_all_keys_or_none() {
        let applier = applier();
        let mut puts = entries(1, (0..KEYS).map(|number| Command::Put(put(number))));
        applier.apply(&mut puts).await.expect("no value is cold");
        assert_eq!(applier.store.read(Store::key_count), KEYS);
        let range = KeyRange { start: Bytes::from("key"), end: RangeEnd::Unbounded };
        let delete = Command::Delete(Delete { range, want_previous: false });
        let entries = entries(KEYS + 1, std::iter::once(delete));
        let counts = apply_beside_a_reader(&applier, entries, Store::key_count).await;
        assert!(counts.iter().all(|count| [0, KEYS].contains(count)), "{counts:?}");
        assert!(counts.len() as u64 > KEYS / STEP_KEYS as u64, "{} turns", counts.len());
        assert_eq!(applier.store.read(Store::key_count), 0);
        assert_eq!(*applier.store.applied_index().borrow(), KEYS + 1);
    }

    #[tokio::test]
    async fn readers_run_while_many_large_transactions_are_applied() {
        const WRITES: u64 = 100;
        let applier = applier();
        let success = || (0..WRITES).map(|number| Operation::Put(put(number))).collect();
        let txn = |_| Command::Txn(Txn { compares: vec![], success: success(), failure: vec![] });
        let entries = entries(1, (0..1_000).map(txn));
        let changes = apply_beside_a_reader(&applier, entries, Store::version_work_count).await;
        let longest = changes.windows(2).map(|two| two[1] - two[0]).max();
        assert!(
            longest.is_some_and(|longest| longest <= applier.limits.changes + WRITES),
            "{longest:?}"
        );
        assert_eq!(applier.store.read(Store::version_work_count), 1_000 * WRITES);
    }

    #[tokio::test]
    async fn subscribers_receive_changes_that_the_same_batch_compacts_and_large_ones_as_a_whole() {
        let applier = applier();
        let batches = applier.store.read(|store| applier.store.feed().follow_changes(store));
        let compact = |revision| Command::Compact { revision };
        let puts = (0..KEYS).map(|number| Command::Put(put(number)));
        let range = KeyRange { start: Bytes::from("key"), end: RangeEnd::Unbounded };
        let delete = Command::Delete(Delete { range, want_previous: false });
        let tail = [compact(KEYS + 1), delete, Command::Put(put(0)), compact(KEYS + 3)];
        // What is compacted is freed with the entries that follow.
        let ticks = std::iter::repeat_n(Command::Tick, 100);
        applier
            .apply(&mut entries(1, puts.chain(tail).chain(ticks)))
            .await
            .expect("no value is cold");
        assert!(applier.store.read(|store| store.changes(KEYS + 2, 1)).is_err());
        let (mut next_revision, mut events) = (batches.changes_from(), Vec::new());
        while let Some(batch) = batches.take() {
            assert_eq!(batch.changes_from, next_revision);
            next_revision = batch.revision + 1;
            events.extend(batch.changes.into_iter().map(|changes| {
                changes
                    .complete(&mainstay_kv::LoadedValues::new())
                    .expect("none is cold")
                    .events
                    .len() as u64
            }));
        }
        assert_eq!(next_revision, KEYS + 4);
        let singles = (0..KEYS).map(|_put| 1);
        assert_eq!(events, singles.chain([KEYS, 1]).collect::<Vec<_>>());
    }
}
