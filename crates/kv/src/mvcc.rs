//! The keys and all their versions: an ordered index over a log.
//!
//! ```text
//! index   key -> its newest version             ranges; older versions are linked from newer ones
//! log     (revision, sub-revision) -> version   watches, snapshots, the hash
//! ```
//!
//! A write appends a version to the log, links it to the key's previous version and makes it the
//! key's newest. Writes of one transaction share a revision and differ in their sub-revision; see
//! [`WriteTxn`]. The store's revision rises when the transaction ends. So a read inside the
//! transaction sees its earlier writes if it reads the present, and does not if it names a
//! revision.
//!
//! Leases, quotas and admission of writes are the callers' concern.

pub(crate) mod bulk_delete;
pub(crate) mod changes;
pub(crate) mod compaction;
mod import;
pub(crate) mod range;
pub(crate) mod stored_changes;

use std::ops::Bound;

use bytes::Bytes;

use crate::{
    KeyRange, RangeEnd,
    index::KeyTrie,
    key::Key,
    query::QueryError,
    version_log::{
        VersionLog,
        value::Value,
        version::{Version, VersionPosition, VersionRef},
    },
};

/// The keys and their history.
pub(crate) struct Keyspace {
    /// The newest version of every key that has any, tombstones included.
    pub(crate) index: KeyTrie,
    pub(crate) log: VersionLog,
    /// The revision of the newest finished transaction; it only grows.
    pub(crate) revision: u64,
    /// The lowest readable revision; 0 while nothing was compacted. It only grows, and never passes
    /// `revision`.
    pub(crate) compact_revision: u64,
    /// The position where freeing compacted versions continues; `None` when nothing is left to
    /// free.
    pub(crate) sweep: Option<VersionPosition>,
    /// Keys that exist now.
    pub(crate) live_count: u64,
    /// Logical bytes of all versions.
    pub(crate) bytes: u64,
}

/// A running write transaction: the revision of its writes, and their number so far.
#[derive(Debug)]
pub(crate) struct WriteTxn {
    revision: u64,
    count: u32,
}

/// A deleted key, and the lease that it was attached to.
pub(crate) struct DeletedKey {
    pub(crate) key: Key,
    pub(crate) lease: u64,
}

/// What a put changed.
pub(crate) struct PutEffect {
    /// The key, as the store holds it.
    pub(crate) key: Key,
    /// Whether the key did not exist.
    pub(crate) created: bool,
    /// The lease before the put, 0 for none.
    pub(crate) lease_before: u64,
    /// The lease after the put, 0 for none.
    pub(crate) lease: u64,
}

impl WriteTxn {
    fn next(&mut self) -> VersionPosition {
        let position = (self.revision, self.count);
        self.count += 1;
        position
    }

    /// The position of the next write.
    pub(crate) const fn position(&self) -> VersionPosition {
        (self.revision, self.count)
    }

    /// Counts versions that were appended as a prepared run.
    pub(crate) fn skip(&mut self, writes: u64) {
        self.count += u32::try_from(writes).expect("a transaction writes fewer versions");
    }
}

impl Default for Keyspace {
    /// No keys, at revision 1.
    fn default() -> Self {
        Self {
            index: KeyTrie::default(),
            log: VersionLog::default(),
            revision: 1,
            compact_revision: 0,
            sweep: None,
            live_count: 0,
            bytes: 0,
        }
    }
}

impl Keyspace {
    /// Begins a transaction; nothing changes until it writes.
    pub(crate) const fn begin(&self) -> WriteTxn {
        WriteTxn { revision: self.revision + 1, count: 0 }
    }

    /// Ends a transaction: the store's revision rises if it wrote.
    #[expect(clippy::needless_pass_by_value, reason = "an ended transaction must not write again")]
    pub(crate) const fn end(&mut self, write_txn: WriteTxn) {
        assert!(write_txn.revision == self.revision + 1, "one transaction writes at a time");
        if write_txn.count > 0 {
            self.revision = write_txn.revision;
        }
    }

    /// Writes a key. `None` keeps the present value or lease; a new key gets an empty value or no
    /// lease.
    pub(crate) fn put(
        &mut self,
        write_txn: &mut WriteTxn,
        key: &Bytes,
        value: Option<Bytes>,
        lease: Option<u64>,
    ) -> PutEffect {
        let (mod_revision, sub_revision) = write_txn.next();
        let reference = VersionRef::new(self.log.next_ordinal(), false);
        let previous = self.index.insert(key, reference, &self.log);
        let before = previous.map(|(_, before)| before);
        let present = before.filter(|before| !before.is_tombstone());
        let links = self.log.links_after(previous);
        let version = Version {
            // Versions of a key share its bytes.
            key: before.map_or_else(|| Key::new(key), |before| before.key.clone()),
            value: match (value, present) {
                (Some(value), _) => Value::new(value),
                (None, Some(present)) => present.value.clone(),
                (None, None) => Value::EMPTY,
            },
            mod_revision,
            sub_revision,
            create_revision: present.map_or(mod_revision, |present| present.create_revision),
            version: present.map_or(1, |present| present.version + 1),
            lease: lease.unwrap_or(present.map_or(0, |present| present.lease)),
            previous: links.previous,
            skip: links.skip,
            chain_number: links.chain_number,
        };
        let replaced = PutEffect {
            key: version.key.clone(),
            created: present.is_none(),
            lease_before: present.map_or(0, |present| present.lease),
            lease: version.lease,
        };
        self.bytes += version.logical_bytes();
        self.live_count += u64::from(replaced.created);
        self.log.push(version);
        replaced
    }

    /// Deletes every key of a range and returns the deleted keys, in order.
    pub(crate) fn delete(&mut self, write_txn: &mut WriteTxn, range: &KeyRange) -> Vec<DeletedKey> {
        let removed: Vec<DeletedKey> = self
            .present(range)
            .map(|present| DeletedKey { key: present.key.clone(), lease: present.lease })
            .collect();
        removed.iter().for_each(|gone| self.delete_key(write_txn, &gone.key));
        removed
    }

    /// Deletes one key that exists.
    pub(crate) fn delete_key(&mut self, write_txn: &mut WriteTxn, key: &Key) {
        let reference = VersionRef::new(self.log.next_ordinal(), true);
        let previous = self.index.insert(key.as_slice(), reference, &self.log);
        assert!(previous.is_some(), "the caller knows that it exists");
        let links = self.log.links_after(previous);
        let tombstone = Version::tombstone(key.clone(), write_txn.next(), links);
        self.bytes += tombstone.logical_bytes();
        self.log.push(tombstone);
        self.live_count -= 1;
    }

    /// Prefetches the newest versions of many keys into the processor's caches.
    pub(crate) fn read_ahead(&self, keys: &[&[u8]]) {
        self.prefetch(&self.index.closest_to_each(keys));
    }

    /// As [`Self::read_ahead`], with the beginnings of their values.
    pub(crate) fn read_ahead_with_values(&self, keys: &[&[u8]]) {
        let newest = self.index.closest_to_each(keys);
        self.prefetch(&newest);
        let versions = newest.iter().filter_map(|newest| self.log.get(newest.ordinal()));
        let values: Vec<_> =
            versions.filter_map(|version| version.value.in_memory().ok()).collect();
        // One byte of each cache line; the processor follows longer values by itself.
        let lines = values.iter().flat_map(|value| value.iter().step_by(64).take(4));
        std::hint::black_box(lines.fold(0, |sum, byte| sum ^ byte));
    }

    /// Prefetches versions into the processor's caches.
    pub(crate) fn prefetch(&self, newest: &[VersionRef]) {
        // The slots are found without reading the versions. The loop below does nothing but read
        // them, so the CPU has many cache misses in flight at once.
        let slots: Vec<_> = newest.iter().filter_map(|it| self.log.slot(it.ordinal())).collect();
        // A version lies in up to three cache lines, so its three parts are read.
        let sum = slots.iter().filter_map(|slot| slot.as_ref()).fold(0, |sum, version| {
            sum ^ (version.key.len() ^ version.value.len()) as u64 ^ u64::from(version.chain_number)
        });
        std::hint::black_box(sum);
    }

    /// The newest versions of existing keys.
    pub(crate) fn newest_of_each(&self, keys: &[&[u8]]) -> Vec<VersionRef> {
        let newest = self.index.closest_to_each(keys);
        if newest.len() == keys.len() {
            return newest;
        }
        // Some keys are too deep for the batched lookup: look each one up by itself.
        keys.iter().filter_map(|key| self.newest(key)).collect()
    }

    /// The newest version of a key, which may be a tombstone.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<VersionRef> {
        self.index.get(key, &self.log).map(|(newest, _)| newest)
    }

    /// The present version of a key, if it exists.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Version> {
        self.get_before(key, None)
    }

    /// The keys of a range that exist now, with their present versions.
    pub(crate) fn present(&self, range: &KeyRange) -> impl DoubleEndedIterator<Item = &Version> {
        self.references(range, None).filter_map(|ordinal| self.log.get(ordinal))
    }

    /// The newest versions of the existing keys of a range that is not a single key.
    pub(crate) fn present_references(&self, range: &KeyRange) -> impl Iterator<Item = VersionRef> {
        bounds(range)
            .map(|bounds| self.index.range(bounds, &self.log).without_deleted(true))
            .into_iter()
            .flatten()
    }

    /// The ordinals of the existing keys' versions in a range, in key order: the newest before the
    /// ordinal `end`, or the newest of all.
    pub(crate) fn references(
        &self,
        range: &KeyRange,
        end: Option<u64>,
    ) -> impl DoubleEndedIterator<Item = u64> {
        let is_single = range.end == RangeEnd::Single;
        let one = if is_single { self.newest(&range.start) } else { None };
        let bounds = if is_single { None } else { bounds(range) };
        let many =
            bounds.map(|bounds| self.index.range(bounds, &self.log).without_deleted(end.is_none()));
        one.into_iter().chain(many.into_iter().flatten()).filter_map(move |newest| match end {
            None => newest.live(),
            Some(end) => self.log.newest_before(newest, end)?.live(),
        })
    }

    /// The version of a key: the newest before the ordinal `end`, or the newest of all; `None` for
    /// a tombstone.
    pub(crate) fn get_before(&self, key: &[u8], end: Option<u64>) -> Option<&Version> {
        let (newest, version) = self.index.get(key, &self.log)?;
        match end {
            None => Some(version).filter(|version| !version.is_tombstone()),
            Some(end) => self.log.get(self.log.newest_before(newest, end)?.live()?),
        }
    }

    /// The version that a version replaced; `None` if the version created the key, or if the previous
    /// revision is compacted.
    pub(crate) fn previous(&self, version: &Version) -> Option<&Version> {
        // The pair at revision R - 1 is readable only if R - 1 is, even if it was not freed yet.
        if version.mod_revision <= self.compact_revision || version.version == 1 {
            return None;
        }
        self.log.get(version.previous.live()?)
    }

    /// The ordinal up to which a read at `revision` sees versions; `None` if it sees all.
    ///
    /// # Errors
    /// [`QueryError`] if the revision is compacted or does not exist yet.
    pub(crate) fn end_of(&self, revision: u64) -> Result<Option<u64>, QueryError> {
        if revision == 0 {
            return Ok(None);
        }
        if revision > self.revision {
            return Err(QueryError::Future { wanted: revision, revision: self.revision });
        }
        if revision < self.compact_revision {
            let compact_revision = self.compact_revision;
            return Err(QueryError::Compacted { wanted: revision, compact_revision });
        }
        if self.log.last_position().is_none_or(|(last, _)| last <= revision) {
            return Ok(None);
        }
        Ok(Some(self.log.first_at((revision + 1, 0))))
    }
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The range as bounds of the index; `None` if it is empty.
pub(crate) fn bounds(range: &KeyRange) -> Option<Bounds<'_>> {
    let start = Bound::Included(&range.start[..]);
    match &range.end {
        RangeEnd::Single => Some((start, start)),
        RangeEnd::Before(end) if range.start < end => Some((start, Bound::Excluded(&end[..]))),
        RangeEnd::Before(_) => None,
        RangeEnd::Unbounded => Some((start, Bound::Unbounded)),
    }
}
