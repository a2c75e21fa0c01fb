//! The source of watches: the events of each revision, in order.
//!
//! The log of versions is the list of events. A reader of all changes scans the log; a reader of a
//! single key follows the links between its versions and skips everything else, and so does the
//! reader of a range that seldom changes. A watch may start at the compaction revision itself: all
//! events of that revision are retained, including tombstones; see `compaction`.
//!
//! Watchers, filters and slow readers are the concern of the watch hub, above the store.

use serde::{Deserialize, Serialize};

use crate::{
    Event, EventKind, KeyRange, RangeEnd, RevisionChanges,
    cold::{ColdValue, StoredValue},
    mvcc::{Keyspace, bounds},
    query::{KeyValue, QueryError},
    version_log::version::{ROW_OVERHEAD_BYTES, Version, VersionPosition},
};

/// Events of consecutive revisions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The revisions that wrote something, ascending, each with all its events.
    pub revisions: Vec<RevisionChanges>,
    /// The revision to continue from.
    pub next_revision: u64,
}

/// The part already read of a revision that changed more keys than one step reads; see
/// [`Store::stored_changes`](crate::Store::stored_changes).
#[derive(Debug, Default)]
pub struct PartlyReadRevision {
    /// The next version to read.
    next: VersionPosition,
    events: Vec<Event>,
    cold: Vec<ColdEventValue>,
}

impl PartlyReadRevision {
    /// The number of events that it holds.
    #[must_use]
    pub const fn events(&self) -> usize {
        self.events.len()
    }
}

/// Changes in which the cold values are left empty.
pub(crate) struct FoundChanges {
    pub(super) changes: Changes,
    /// These values, in the order of the events.
    pub(super) cold: Vec<ColdEventValue>,
}

/// A cold value, and the event that it belongs to.
#[derive(Debug, Clone)]
pub(super) struct ColdEventValue {
    pub(super) revision: u64,
    /// The index of the event in its revision.
    pub(super) event: usize,
    /// Whether it is the value of the replaced pair.
    pub(super) is_previous: bool,
    pub(super) value: ColdValue,
}

/// The most versions that one step reads for the changes of a range: a few milliseconds of work.
const STEPS_MAX: usize = 8_192;

/// The size, in ordinals, of the windows in which the versions of a single key are collected.
const WINDOW: u64 = 4_096;

/// The most windows that one step reads.
const WINDOWS_MAX: usize = 256;

/// A range is quiet if a step finds at most this many of its versions.
const QUIET_VERSIONS_MAX: usize = STEPS_MAX / 32;

/// The most keys of a quiet range whose links one step follows. They cost about as much as a scan.
const QUIET_KEYS_MAX: usize = 2 * STEPS_MAX;

/// The most versions that one step collects that way.
const COLLECTED_MAX: usize = 1_024;

impl Keyspace {
    pub(crate) fn changes(
        &self,
        from_revision: u64,
        bytes_max: usize,
    ) -> Result<FoundChanges, QueryError> {
        self.check_changes_from(from_revision)?;
        let mut found = ChangeCollector::new(bytes_max);
        if from_revision <= self.revision {
            for (_, version) in self.log.from(self.log.first_at((from_revision, 0))) {
                let revision = version.mod_revision;
                if found.is_full()
                    && found.revisions.last().is_some_and(|last| last.revision != revision)
                {
                    return Ok(found.until(revision));
                }
                found.add(self, version);
            }
        }
        Ok(found.until(from_revision.max(self.revision + 1)))
    }

    /// The changes of a range of keys. They may be empty although `next_revision` is not past the
    /// present: a step reads a bounded part of the log, and a revision that changed very many keys
    /// is read in several steps.
    pub(crate) fn changes_in_parts(
        &self,
        range: &KeyRange,
        from_revision: u64,
        bytes_max: usize,
        unfinished: &mut PartlyReadRevision,
    ) -> Result<FoundChanges, QueryError> {
        let PartlyReadRevision { next, events, cold } = std::mem::take(unfinished);
        self.check_changes_from(from_revision)?;
        let mut found = ChangeCollector::new(bytes_max);
        if from_revision > self.revision {
            return Ok(found.until(from_revision));
        }
        if range.end == RangeEnd::Single {
            let next_revision = self.changes_of_key(&range.start, from_revision, &mut found);
            return Ok(found.until(next_revision));
        }
        let continues = next.0 == from_revision;
        if continues && !events.is_empty() {
            found.revisions.push(RevisionChanges { revision: from_revision, events });
            found.cold = cold;
        }
        let from = if continues { next } else { (from_revision, 0) };
        let next = self.changes_of_range(range, from, &mut found);
        if next.1 > 0 {
            let begun = found.revisions.pop_if(|last| last.revision == next.0);
            let events = begun.map_or_else(Vec::new, |it| it.events);
            let cold = found.cold.split_off(found.cold.partition_point(|it| it.revision < next.0));
            *unfinished = PartlyReadRevision { next, events, cold };
        }
        Ok(found.until(next.0))
    }

    /// Scans the log for changes of the range; returns the position to continue from.
    fn changes_of_range(
        &self,
        range: &KeyRange,
        from: VersionPosition,
        found: &mut ChangeCollector,
    ) -> VersionPosition {
        let (mut current, mut matches) = (from.0, 0);
        let versions = self.log.from(self.log.first_at(from));
        for (steps, (ordinal, version)) in versions.enumerate() {
            let position = version.position();
            let is_next = position.0 != current;
            if is_next && found.is_full() {
                return position;
            }
            if steps >= STEPS_MAX {
                let is_quiet = matches <= QUIET_VERSIONS_MAX;
                let next = is_quiet.then(|| self.changes_of_quiet_range(range, ordinal, found));
                return next.flatten().unwrap_or(position);
            }
            current = position.0;
            if range.contains(version.key.as_slice()) {
                matches += 1;
                found.add(self, version);
            }
        }
        (self.revision + 1, 0)
    }

    /// Finds the changes of the range from the ordinal `begin` on by the links of its keys, so that
    /// the versions of other keys cost nothing. Returns the position to continue from; `None` if
    /// the range has too many keys.
    fn changes_of_quiet_range(
        &self,
        range: &KeyRange,
        begin: u64,
        found: &mut ChangeCollector,
    ) -> Option<VersionPosition> {
        let (mut ordinals, mut end) = (Vec::new(), self.log.next_ordinal());
        let keys = bounds(range).into_iter().flat_map(|bounds| self.index.range(bounds, &self.log));
        for (count, newest) in keys.enumerate() {
            if count >= QUIET_KEYS_MAX {
                return None;
            }
            let mut at = self.log.newest_before(newest, end);
            while let Some(reference) = at.filter(|reference| reference.ordinal() >= begin) {
                let Some(version) = self.log.get(reference.ordinal()) else { break };
                ordinals.push(reference.ordinal());
                // The links lead from new to old, so the later part is left for the next step.
                while ordinals.len() > COLLECTED_MAX {
                    end = begin.midpoint(end);
                    ordinals.retain(|ordinal| *ordinal < end);
                }
                at = self.log.newest_before(version.previous, end);
            }
        }
        ordinals.sort_unstable();
        for version in ordinals.into_iter().filter_map(|ordinal| self.log.get(ordinal)) {
            let is_next =
                found.revisions.last().is_none_or(|last| last.revision != version.mod_revision);
            if is_next && found.is_full() {
                return Some((version.mod_revision, 0));
            }
            found.add(self, version);
        }
        let next = self.log.from(end).next();
        Some(next.map_or((self.revision + 1, 0), |(_, version)| version.position()))
    }

    /// Follows the links between the key's versions. They lead from new to old, so this goes
    /// forward window by window and backwards inside each window. Returns the revision to continue
    /// from.
    fn changes_of_key(&self, key: &[u8], from_revision: u64, found: &mut ChangeCollector) -> u64 {
        let Some(newest) = self.newest(key) else { return self.revision + 1 };
        let mut revision = from_revision;
        let mut ordinals = Vec::new();
        for _ in 0..WINDOWS_MAX {
            let begin = self.log.first_at((revision, 0));
            let next = match self.log.from(begin + WINDOW).next() {
                // Windows end at the border of a revision.
                Some((_, version)) => version.mod_revision.max(revision + 1),
                None => self.revision + 1,
            };
            let end = self.log.first_at((next, 0));
            ordinals.clear();
            let mut at = self.log.newest_before(newest, end);
            while let Some(reference) = at.filter(|reference| reference.ordinal() >= begin) {
                let Some(version) = self.log.get(reference.ordinal()) else { break };
                ordinals.push(reference.ordinal());
                at = Some(version.previous);
            }
            for version in ordinals.iter().rev().filter_map(|ordinal| self.log.get(*ordinal)) {
                if found.is_full() {
                    return version.mod_revision;
                }
                found.add(self, version);
            }
            revision = next;
            if revision > self.revision {
                break;
            }
        }
        revision
    }

    const fn check_changes_from(&self, from_revision: u64) -> Result<(), QueryError> {
        if from_revision < self.compact_revision {
            let (wanted, compact_revision) = (from_revision, self.compact_revision);
            return Err(QueryError::Compacted { wanted, compact_revision });
        }
        Ok(())
    }
}

/// The changes found so far.
struct ChangeCollector {
    revisions: Vec<RevisionChanges>,
    cold: Vec<ColdEventValue>,
    bytes: u64,
    bytes_max: u64,
}

impl ChangeCollector {
    const fn new(bytes_max: usize) -> Self {
        Self { revisions: Vec::new(), cold: Vec::new(), bytes: 0, bytes_max: bytes_max as u64 }
    }

    fn is_full(&self) -> bool {
        !self.revisions.is_empty() && self.bytes >= self.bytes_max
    }

    fn until(self, next_revision: u64) -> FoundChanges {
        FoundChanges {
            changes: Changes { revisions: self.revisions, next_revision },
            cold: self.cold,
        }
    }

    /// The pair of `version` for the next event of `revision`; a cold value is noted and left empty.
    fn pair(&mut self, version: &Version, revision: u64, is_previous: bool) -> KeyValue {
        match version.value.to_stored() {
            StoredValue::InMemory(value) => KeyValue { value, ..version.pair_without_value() },
            StoredValue::Cold(value) => {
                let last = self.revisions.last().filter(|last| last.revision == revision);
                let event = last.map_or(0, |last| last.events.len());
                self.bytes += value.bytes() as u64;
                self.cold.push(ColdEventValue { revision, event, is_previous, value });
                version.pair_without_value()
            }
        }
    }

    fn add(&mut self, keyspace: &Keyspace, version: &Version) {
        let revision = version.mod_revision;
        let event = Event {
            kind: if version.is_tombstone() { EventKind::Delete } else { EventKind::Put },
            pair: self.pair(version, revision, false),
            previous: keyspace.previous(version).map(|before| self.pair(before, revision, true)),
        };
        self.bytes += logical_bytes(&event);
        match self.revisions.last_mut() {
            Some(last) if last.revision == revision => last.events.push(event),
            _ => self.revisions.push(RevisionChanges { revision, events: vec![event] }),
        }
    }
}

/// The size of an event in logical bytes.
pub(super) fn logical_bytes(event: &Event) -> u64 {
    let pair = |pair: &KeyValue| (pair.key.len() + pair.value.len()) as u64;
    ROW_OVERHEAD_BYTES + pair(&event.pair) + event.previous.as_ref().map_or(0, pair)
}
