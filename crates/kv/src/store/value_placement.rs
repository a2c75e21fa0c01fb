//! Moving values between memory and the owner's files, and providing cold ones for an entry.
//!
//! A move has three steps, of which only the first and the last hold the store: collect a
//! [`ValueBatch`], write or read its values, and replace them. The store may change or be replaced
//! in between: a version gets its new value only if it still has the collected one. A move changes
//! neither the hash nor any outcome.

use std::collections::BTreeMap;

use crate::{
    cold::{ColdValue, LoadedValues, MissingValues, StoredValue},
    command::{Command, envelope::Envelope},
    store::{ENDED_LEASES_MAX, Store},
    version_log::{
        VersionLog,
        value::{Value, ValueAccess},
        value_totals::COLD_LEN_MIN,
    },
};

/// The versions that one step of a collection reads: a fraction of a millisecond.
const STEPS_MAX: usize = 8_192;

/// The memory of a version and its index entry beyond its logical bytes.
const VERSION_EXTRA_BYTES: u64 = 64;

/// The memory of the reference to a cold value.
const COLD_VALUE_BYTES: u64 = 80;

/// Values in the order in which they were written, and the position of the walk that found them.
#[derive(Debug, Default)]
pub struct ValueBatch {
    /// Whether the walk is over the base that a standby is being filled with.
    is_of_fill: Option<bool>,
    /// The ordinal at which the walk continues.
    next: u64,
    /// The ordinal at which a walk over cold values ends, so that it does not chase new ones.
    end: Option<u64>,
    values: Vec<(u64, StoredValue)>,
    bytes: usize,
    is_at_end: bool,
}

/// Access to where the values of a store are, and to nothing else.
#[derive(Debug)]
pub struct ValuePlacement<'a>(pub(crate) &'a mut Store);

impl ValueBatch {
    /// The values.
    pub fn values(&self) -> impl Iterator<Item = &StoredValue> {
        self.values.iter().map(|(_ordinal, value)| value)
    }

    /// The sum of their lengths.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the walk has reached its end.
    #[must_use]
    pub const fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Drops the values; the walk goes on after them.
    pub fn clear(&mut self) {
        self.values.clear();
        self.bytes = 0;
    }

    /// Takes one step; returns whether another one may add values.
    fn collect(
        &mut self,
        log: &VersionLog,
        bytes_max: usize,
        wanted: impl Fn(&Value) -> bool,
    ) -> bool {
        let end = self.end.unwrap_or(u64::MAX);
        let versions = log.from(self.next).take_while(|(ordinal, _version)| *ordinal < end);
        for (step, (ordinal, version)) in versions.enumerate() {
            if self.bytes >= bytes_max || step == STEPS_MAX {
                self.is_at_end = false;
                return self.bytes < bytes_max;
            }
            self.next = ordinal + 1;
            if wanted(&version.value) {
                self.bytes += version.value.len();
                self.values.push((ordinal, version.value.to_stored()));
            }
        }
        self.is_at_end = true;
        false
    }
}

impl Store {
    /// The bytes of the values in memory that may be moved out, also of a base that is arriving.
    #[must_use]
    pub fn cached_value_bytes(&self) -> u64 {
        self.own_cached_bytes() + self.filled().map_or(0, Self::own_cached_bytes)
    }

    /// The bytes of the cold values.
    #[must_use]
    pub const fn cold_value_bytes(&self) -> u64 {
        self.keyspace.log.values.cold_bytes
    }

    /// Whether it has had a cold value that is compressed.
    #[must_use]
    pub const fn has_compressed_values(&self) -> bool {
        self.keyspace.log.values.was_compressed
    }

    /// An estimate of the memory that moving values cannot free: keys, the index, small values and
    /// kept outcomes. With [`Self::cached_value_bytes`], it is the memory of the store.
    #[must_use]
    pub fn fixed_memory_bytes(&self) -> u64 {
        let (cold_bytes, versions) = (self.cold_value_bytes(), self.version_count());
        let cold_values_max = versions.min(cold_bytes / COLD_LEN_MIN as u64);
        self.space().bytes.saturating_sub(cold_bytes + self.own_cached_bytes())
            + versions * VERSION_EXTRA_BYTES
            + cold_values_max * COLD_VALUE_BYTES
    }

    /// Access to move values.
    pub const fn placement(&mut self) -> ValuePlacement<'_> {
        ValuePlacement(self)
    }

    /// Adds the next cold values that are `wanted` to `batch`, until it has `bytes_max`. Returns
    /// whether to call again: one call reads a bounded number of versions. The walk leaves out the
    /// versions that are written after its first call.
    pub fn collect_cold(
        &self,
        batch: &mut ValueBatch,
        bytes_max: usize,
        wanted: impl Fn(&ColdValue) -> bool,
    ) -> bool {
        batch.end.get_or_insert(self.keyspace.log.next_ordinal());
        batch.collect(&self.keyspace.log, bytes_max, |value| value.as_cold().is_some_and(&wanted))
    }

    /// The revision and sub-revision of the version that has the value `index` of `batch`, by which
    /// all replicas know it; `None` if it was freed.
    #[must_use]
    pub fn position_in(&self, batch: &ValueBatch, index: usize) -> Option<(u64, u32)> {
        Some(self.keyspace.log.get(batch.values.get(index)?.0)?.position())
    }

    /// The key of the version that has the value `index` of `batch`; `None` if it was freed.
    #[must_use]
    pub fn key_in(&self, batch: &ValueBatch, index: usize) -> Option<bytes::Bytes> {
        Some(self.keyspace.log.get(batch.values.get(index)?.0)?.key.to_bytes())
    }

    /// The value of the version with this revision and sub-revision, if the store has it.
    #[must_use]
    pub fn value_at(&self, position: (u64, u32)) -> Option<StoredValue> {
        let log = &self.keyspace.log;
        let (_ordinal, version) = log.from(log.first_at(position)).next()?;
        (version.position() == position).then(|| version.value.to_stored())
    }

    /// The cold values that `command` would need if it were applied now.
    #[must_use]
    pub fn values_needed_by(&self, command: &Command) -> MissingValues {
        if self.cold_value_bytes() == 0 || !may_read_values(command) {
            return MissingValues::default();
        }
        let check = self.check_with(ValueAccess::recording(&self.provided));
        check.require_values(command);
        check.values.finish(()).err().unwrap_or_default()
    }

    /// The cold values that the next entry, written in `entry_term`, needs and that were not
    /// [provided](Self::provide_values). Ask again after providing them, and after values were
    /// moved: the entry can be applied when none is missing.
    #[must_use]
    pub fn missing_values(&self, envelope: &Envelope, entry_term: u64) -> MissingValues {
        if self.cold_value_bytes() == 0 {
            return MissingValues::default();
        }
        if self.site.is_primary() {
            return self.missing_in_sequence(envelope, entry_term);
        }
        let source = self.next_replicated(&envelope.proposal.command);
        source.map(|(source, term)| self.missing_in_sequence(&source, term)).unwrap_or_default()
    }

    /// Keeps cold values for the next entries, until [`Self::take_provided_values`].
    pub fn provide_values(&mut self, loaded: LoadedValues) {
        self.provided.merge(loaded);
    }

    /// Removes the values that were provided.
    pub fn take_provided_values(&mut self) -> LoadedValues {
        std::mem::take(&mut self.provided)
    }

    fn missing_in_sequence(&self, envelope: &Envelope, entry_term: u64) -> MissingValues {
        let command = &envelope.proposal.command;
        if !may_read_values(command) {
            return MissingValues::default();
        }
        let mut check = self.check_with(ValueAccess::recording(&self.provided));
        check.ending = self.ending_leases(self.clock_after(envelope, entry_term));
        check.require_values(command);
        check.values.finish(()).err().unwrap_or_default()
    }

    /// The leases with keys that end at `clock_ms`, each with the revision that deletes them.
    fn ending_leases(&self, clock_ms: u64) -> BTreeMap<u64, u64> {
        // After a large deletion, a lease may still list keys that are gone.
        let has_keys = |id: &u64| {
            self.lease_keys(*id).any(|key| self.keyspace.get(key).is_some_and(|it| it.lease == *id))
        };
        let ending = self.leases.due(clock_ms).take(ENDED_LEASES_MAX).filter(has_keys);
        ending.zip(self.revision() + 1..).collect()
    }

    const fn own_cached_bytes(&self) -> u64 {
        self.keyspace.log.values.cached_bytes
    }

    fn filled(&self) -> Option<&Self> {
        self.fill.as_ref().map(|fill| &fill.restore.store)
    }

    fn filled_mut(&mut self) -> Option<&mut Self> {
        self.fill.as_mut().map(|fill| &mut fill.restore.store)
    }
}

const fn may_read_values(command: &Command) -> bool {
    match command {
        Command::Put(put) => put.want_previous,
        Command::Delete(delete) => delete.want_previous,
        other => matches!(other, Command::Txn(_)),
    }
}

impl ValuePlacement<'_> {
    /// As [`Store::cached_value_bytes`].
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.0.cached_value_bytes()
    }

    /// As [`Store::cold_value_bytes`].
    #[must_use]
    pub const fn cold_bytes(&self) -> u64 {
        self.0.cold_value_bytes()
    }

    /// Sets the length from which values may be moved out, instead of
    /// [`COLD_LEN_MIN`](crate::COLD_LEN_MIN). A change reads every version.
    pub fn set_len_min(&mut self, len_min: usize) {
        self.0.keyspace.log.set_cold_len_min(len_min.max(1));
        if let Some(filled) = self.0.filled_mut() {
            filled.placement().set_len_min(len_min);
        }
    }

    /// Adds the oldest values that may be moved out to `batch`, until it has `bytes_max`. Returns
    /// whether to call again: one call reads a bounded number of versions.
    pub fn collect_cached(&mut self, batch: &mut ValueBatch, bytes_max: usize) -> bool {
        let own_bytes = self.0.own_cached_bytes();
        let is_fill_larger = self.0.filled().is_some_and(|it| it.own_cached_bytes() > own_bytes);
        let is_of_fill = *batch.is_of_fill.get_or_insert(is_fill_larger);
        let store = if is_of_fill { self.0.filled_mut() } else { Some(&mut *self.0) };
        let Some(store) = store.filter(|store| store.own_cached_bytes() > 0) else { return false };
        let log = &mut store.keyspace.log;
        batch.next = batch.next.max(log.values.cached_from);
        let is_at_front = batch.values.is_empty() && batch.next == log.values.cached_from;
        let has_more = batch.collect(log, bytes_max, |value| log.values.is_cached(value));
        if is_at_front {
            log.values.cached_from = batch.values.first().map_or(batch.next, |(first, _)| *first);
        }
        has_more
    }

    /// As [`Store::collect_cold`].
    pub fn collect_cold(
        &self,
        batch: &mut ValueBatch,
        bytes_max: usize,
        wanted: impl Fn(&ColdValue) -> bool,
    ) -> bool {
        self.0.collect_cold(batch, bytes_max, wanted)
    }

    /// Replaces each value of `batch` by the one of `moved` with the same index: the same bytes in
    /// another place. The old ones are freed with the batch.
    ///
    /// # Panics
    /// If the lengths differ.
    pub fn replace(&mut self, batch: &ValueBatch, moved: &[StoredValue]) {
        for ((ordinal, earlier), next) in batch.values.iter().zip(moved) {
            assert_eq!(earlier.bytes(), next.bytes(), "a move keeps the value");
            // The fill may have become the store since the batch was collected.
            let store = match batch.is_of_fill {
                Some(true) if self.0.fill.is_some() => self.0.filled_mut(),
                _ => Some(&mut *self.0),
            };
            if let Some(store) = store {
                store.keyspace.log.replace_value(*ordinal, earlier, next);
            }
        }
    }
}
