//! All versions of all keys, in the order in which they were written.
//!
//! Each version gets an ordinal, its index in this log. Ordinals are local to a process and differ
//! between replicas. Versions are stored in chunks, see [`VersionChunk`]. A freed version leaves a
//! gap, and a chunk with more gaps than versions is compacted, so memory is proportional to the
//! live versions.
//!
//! ```text
//! closed chunks, by first ordinal             open chunk
//! [0: v v . v v] [512: v . . v] [1024: v]     [1536: v v v v ->
//! ```
//!
//! The log is append-only and ordered by revision, so it also serves as the index by revision for
//! watches and as the source of snapshots: a consistent view is everything below the next ordinal
//! at that time. While such walks run, versions that compaction frees are retained for them; the
//! hash and the count no longer include them.
//!
//! The versions of a key form a linked list from newest to oldest, see [`VersionLinks`]. Which
//! version is a key's newest, and which versions may be freed, is decided by the callers.

pub(crate) mod chunk;
pub(crate) mod range_totals;
pub(crate) mod rank_bitmap;
pub(crate) mod staged_versions;
pub(crate) mod value;
pub(crate) mod value_totals;
pub(crate) mod version;

use std::collections::BTreeMap;

use self::{
    chunk::{CHUNK_SPAN, VersionChunk},
    range_totals::RangeTotals,
    staged_versions::StagedVersions,
    value_totals::ValueTotals,
    version::{Version, VersionLinks, VersionPosition, VersionRef},
};
use crate::{cold::StoredValue, state_hash::StateHash};

/// The log of versions.
#[derive(Debug, Default)]
pub(crate) struct VersionLog {
    /// Full chunks, ascending. Empty ones are dropped once they are more than half.
    closed: Vec<VersionChunk>,
    /// The first ordinal of each closed chunk, in an array of its own: a binary search stays in the
    /// cache.
    starts: Vec<u64>,
    /// How many closed chunks are empty.
    closed_empty: usize,
    /// The chunk that new versions are appended to.
    open: VersionChunk,
    /// The ordinal of the next version.
    next: u64,
    count: u64,
    hash: StateHash,
    /// The running walks, oldest first.
    pins: Vec<VersionLogPin>,
    /// The number of the next walk.
    next_pin: u64,
    /// Freed versions that running walks still read, by ordinal.
    retained: BTreeMap<u64, RetainedVersion>,
    /// Logical bytes of the retained versions.
    retained_bytes: u64,
    pub(crate) values: ValueTotals,
    pub(crate) ranges: RangeTotals,
}

/// A consistent view of the log, which a walk reads while the log changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VersionLogPin {
    number: u64,
    /// The walk sees ordinals below this one.
    end: u64,
}

/// A version that was freed while a walk was running.
#[derive(Debug)]
struct RetainedVersion {
    version: Version,
    /// Walks with this number or a higher one began after the version was freed.
    freed_before: u64,
}

/// Versions that were retained for a walk that has ended. Dropping many of them takes long, so drop
/// this value after releasing the store's lock.
#[derive(Debug)]
pub struct ReleasedVersions {
    _versions: BTreeMap<u64, RetainedVersion>,
}

impl VersionLogPin {
    /// Whether a freed version belongs to this view.
    const fn has(self, ordinal: u64, retained: &RetainedVersion) -> bool {
        ordinal < self.end && self.number < retained.freed_before
    }
}

impl VersionLog {
    /// Appends a version, newer than all before, and returns its ordinal.
    pub(crate) fn push(&mut self, version: Version) -> u64 {
        debug_assert!(self.last_position().is_none_or(|last| last < version.position()));
        let hash = version.hash();
        self.push_hashed(version, hash)
    }

    /// Appends versions that were prepared for this position of the log.
    pub(crate) fn append(&mut self, staged: StagedVersions) {
        let (first, head, chunks) = staged.into_parts();
        assert_eq!(first, self.next, "the caller knows that nothing was written since");
        for (version, hash) in head {
            self.push_hashed(version, hash);
        }
        for chunk in chunks {
            self.close_chunk();
            self.hash += chunk.hash;
            if !self.ranges.is_empty() {
                chunk.from(0).for_each(|(_ordinal, version)| self.ranges.add(version));
            }
            self.count += chunk.live as u64;
            self.next = chunk.end();
            self.open = chunk;
        }
    }

    /// An empty run of versions, to be filled and then passed to [`Self::append`] at the ordinal
    /// `first`.
    pub(crate) fn stage_at(&self, first: u64) -> StagedVersions {
        StagedVersions::new(first, self.open.start)
    }

    fn push_hashed(&mut self, version: Version, hash: StateHash) -> u64 {
        let ordinal = self.next;
        if self.open.is_full(ordinal) {
            self.close_chunk();
        }
        self.hash += hash;
        self.count += 1;
        self.next += 1;
        self.values.add(&version.value);
        self.ranges.add(&version);
        self.open.push(ordinal, version, hash);
        ordinal
    }

    /// The links of the next version of a key, given the key's newest version, if there is one.
    pub(crate) fn links_after(&self, previous: Option<(VersionRef, &Version)>) -> VersionLinks {
        let Some((previous, before)) = previous else { return VersionLinks::NONE };
        let chain_number = before.chain_number.wrapping_add(1);
        let zeros = chain_number.trailing_zeros() / VersionLinks::DIGIT_BITS;
        let digit_is_one =
            chain_number >> (zeros * VersionLinks::DIGIT_BITS) & VersionLinks::DIGIT_MAX == 1;
        // Each skip link followed from the previous version clears one more digit of its number.
        let skips = zeros + u32::from(!digit_is_one);
        let mut skip = if skips == 0 { previous } else { before.skip };
        for _ in 1..skips {
            let Some(skipped) = self.get(skip.ordinal()) else { break };
            skip = skipped.skip;
        }
        VersionLinks { previous, skip, chain_number }
    }

    /// The newest version of a key below the ordinal `end`, given the key's newest version. It may
    /// be a tombstone.
    pub(crate) fn newest_before(&self, newest: VersionRef, end: u64) -> Option<VersionRef> {
        let mut reference = newest;
        while reference.ordinal() >= end {
            reference = self.get(reference.ordinal())?.older_towards(end);
        }
        Some(reference)
    }

    /// Frees a version; returns what the caller needs to update its totals and links.
    pub(crate) fn free(&mut self, ordinal: u64) -> Option<FreedVersion> {
        let in_open = ordinal >= self.open.start;
        let at = if in_open { None } else { Some(self.closed_at(ordinal)?) };
        let chunk = match at {
            Some(at) => &mut self.closed[at],
            None => &mut self.open,
        };
        let (version, hash) = chunk.remove(ordinal)?;
        if !in_open && chunk.live == 0 {
            self.closed_empty += 1;
            if self.closed_empty * 2 > self.closed.len() {
                self.closed.retain(|chunk| chunk.live > 0);
                self.starts.clear();
                self.starts.extend(self.closed.iter().map(|chunk| chunk.start));
                self.closed_empty = 0;
            }
        }
        self.hash -= hash;
        self.count -= 1;
        self.values.remove(&version.value);
        self.ranges.remove(&version);
        let freed = FreedVersion { bytes: version.logical_bytes(), previous: version.previous };
        // The newest walk has the highest end.
        if self.pins.last().is_some_and(|pin| ordinal < pin.end) {
            self.retained_bytes += freed.bytes;
            self.retained.insert(ordinal, RetainedVersion { version, freed_before: self.next_pin });
        }
        Some(freed)
    }

    /// Puts `next`, the same value in another place, into the version at `ordinal`, if that still has
    /// the value `earlier`.
    pub(crate) fn replace_value(
        &mut self,
        ordinal: u64,
        earlier: &StoredValue,
        next: &StoredValue,
    ) {
        let chunk = match self.closed_at(ordinal).filter(|_| ordinal < self.open.start) {
            Some(at) => &mut self.closed[at],
            None => &mut self.open,
        };
        let version = chunk.slot(ordinal).and_then(|slot| chunk.slots[slot].as_mut());
        let Some(version) = version.filter(|version| version.value.is(earlier)) else { return };
        self.values.remove(&version.value);
        version.value = next.clone().into();
        self.values.add(&version.value);
        if self.values.is_cached(&version.value) {
            self.values.cached_from = self.values.cached_from.min(ordinal);
        }
    }

    /// Sets the length from which values count as cached; a change reads every version.
    pub(crate) fn set_cold_len_min(&mut self, len_min: usize) {
        if self.values.len_min != len_min {
            let mut values = ValueTotals {
                len_min,
                was_cold: self.values.was_cold,
                was_compressed: self.values.was_compressed,
                ..ValueTotals::default()
            };
            self.from(0).for_each(|(_ordinal, version)| values.add(&version.value));
            self.values = values;
        }
    }

    /// Keeps the bytes of other ranges from now on; a change reads every version.
    pub(crate) fn track_ranges(&mut self, mut ranges: RangeTotals) {
        if self.ranges.has_same_segments(&ranges) {
            return;
        }
        if !ranges.is_empty() {
            self.from(0).for_each(|(_ordinal, version)| ranges.add(version));
        }
        self.ranges = ranges;
    }

    /// Begins a walk: every version that exists now stays readable by [`Self::pinned_from`].
    pub(crate) fn pin(&mut self) -> VersionLogPin {
        let pin = VersionLogPin { number: self.next_pin, end: self.next };
        self.next_pin += 1;
        self.pins.push(pin);
        pin
    }

    /// Ends a walk and returns the versions that no other walk needs, for the caller to drop.
    pub(crate) fn unpin(&mut self, pin: VersionLogPin) -> ReleasedVersions {
        let Self { pins, retained, retained_bytes, .. } = self;
        pins.retain(|other| *other != pin);
        if pins.is_empty() {
            *retained_bytes = 0;
            return ReleasedVersions { _versions: std::mem::take(retained) };
        }
        let unwanted = retained.extract_if(.., |ordinal, kept| {
            let wanted = pins.iter().any(|pin| pin.has(*ordinal, kept));
            if !wanted {
                *retained_bytes -= kept.version.logical_bytes();
            }
            !wanted
        });
        ReleasedVersions { _versions: unwanted.collect() }
    }

    /// Logical bytes of freed versions that are retained for walks.
    pub(crate) const fn retained_bytes(&self) -> u64 {
        self.retained_bytes
    }

    /// The version at an ordinal, unless it was freed.
    pub(crate) fn get(&self, ordinal: u64) -> Option<&Version> {
        self.slot(ordinal)?.as_ref()
    }

    /// The slot of an ordinal, found without reading the version itself.
    pub(crate) fn slot(&self, ordinal: u64) -> Option<&Option<Version>> {
        let in_open = ordinal >= self.open.start;
        let chunk = if in_open { &self.open } else { &self.closed[self.closed_at(ordinal)?] };
        chunk.slot(ordinal).map(|slot| &chunk.slots[slot])
    }

    /// The versions at and above an ordinal, in order.
    pub(crate) fn from(&self, ordinal: u64) -> impl Iterator<Item = (u64, &Version)> {
        let first = self.closed_at(ordinal).unwrap_or(0);
        let chunks = self.closed[first..].iter().chain(std::iter::once(&self.open));
        chunks.flat_map(move |chunk| chunk.from(ordinal))
    }

    /// The versions at and above an ordinal as they were at [`Self::pin`].
    pub(crate) fn pinned_from(
        &self,
        pin: VersionLogPin,
        ordinal: u64,
    ) -> impl Iterator<Item = (u64, &Version)> {
        let mut live = self.from(ordinal).take_while(move |(at, _)| *at < pin.end).peekable();
        let retained = self.retained.range(ordinal..pin.end.max(ordinal));
        let retained = retained.filter(move |(at, kept)| pin.has(**at, kept));
        let mut retained = retained.map(|(at, kept)| (*at, &kept.version)).peekable();
        std::iter::from_fn(move || {
            let Some((next_retained, _)) = retained.peek() else { return live.next() };
            let retained_first = live.peek().is_none_or(|(next_live, _)| next_retained < next_live);
            if retained_first { retained.next() } else { live.next() }
        })
    }

    /// The first of [`Self::pinned_from`]: about `bytes_budget` logical bytes, and at least one.
    pub(crate) fn pinned_slice(
        &self,
        pin: VersionLogPin,
        ordinal: u64,
        bytes_budget: u64,
    ) -> impl Iterator<Item = (u64, &Version)> {
        let mut bytes = 0;
        self.pinned_from(pin, ordinal).take_while(move |(_ordinal, version)| {
            let has_room = bytes < bytes_budget.max(1);
            bytes += version.logical_bytes();
            has_room
        })
    }

    /// The first ordinal whose version is at or after a position.
    pub(crate) fn first_at(&self, position: VersionPosition) -> u64 {
        if self.open.live > 0 && position >= self.open.first_position {
            return self.open.first_at(position);
        }
        let chunks = self.closed.partition_point(|chunk| chunk.first_position <= position);
        chunks.checked_sub(1).map_or(0, |at| self.closed[at].first_at(position))
    }

    /// The position of the newest version that was not freed.
    pub(crate) fn last_position(&self) -> Option<VersionPosition> {
        let last_closed = || self.closed.iter().rev().find_map(VersionChunk::last);
        self.open.last().or_else(last_closed).map(Version::position)
    }

    /// The ordinal that the next version will get.
    pub(crate) const fn next_ordinal(&self) -> u64 {
        self.next
    }

    /// How many versions there are.
    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    /// The sum of all versions' hashes.
    pub(crate) const fn hash(&self) -> StateHash {
        self.hash
    }

    /// The chunk that holds the first version at or after an ordinal, for verification.
    pub(crate) fn chunk_from(&self, ordinal: u64) -> Option<&VersionChunk> {
        let first = self.closed_at(ordinal).unwrap_or(0);
        let mut chunks = self.closed[first..].iter().chain(std::iter::once(&self.open));
        chunks.find(|chunk| chunk.from(ordinal).next().is_some())
    }

    /// The sum of the chunks' hashes, which must equal [`Self::hash`].
    pub(crate) fn hash_of_chunks(&self) -> StateHash {
        let mut sum = self.open.hash;
        self.closed.iter().for_each(|chunk| sum += chunk.hash);
        sum
    }

    /// Frees the last closed chunk of a log that is being discarded; returns its number of
    /// versions, at least 1, or 0 when no closed chunk is left.
    pub(crate) fn drop_chunk(&mut self) -> usize {
        self.closed.pop().map_or(0, |chunk| chunk.live.max(1))
    }

    /// Flips a bit of the last version in the open chunk; returns whether there is one.
    pub(crate) fn flip_bit(&mut self) -> bool {
        let last = self.open.slots.iter_mut().flatten().next_back();
        last.map(|version| version.sub_revision ^= 1 << 30).is_some()
    }

    /// Changes a version without updating the hash, as a memory error would.
    #[cfg(test)]
    pub(crate) fn damage(&mut self, ordinal: u64, damage: impl FnOnce(&mut Version)) {
        let slot = self.open.slot(ordinal).expect("it is in the open chunk");
        damage(self.open.slots[slot].as_mut().expect("it is there"));
    }

    /// The index of the closed chunk that covers an ordinal.
    fn closed_at(&self, ordinal: u64) -> Option<usize> {
        let first = self.starts.first()?;
        // The right index if no earlier chunk was closed early or dropped.
        let guess = usize::try_from(ordinal.checked_sub(*first)? / CHUNK_SPAN).ok()?;
        let start = |at: usize| self.starts.get(at).copied();
        if start(guess).is_some_and(|start| start <= ordinal)
            && start(guess + 1).is_none_or(|next| ordinal < next)
        {
            return Some(guess);
        }
        self.starts.partition_point(|start| *start <= ordinal).checked_sub(1)
    }

    fn close_chunk(&mut self) {
        let mut chunk = std::mem::replace(&mut self.open, VersionChunk::starting_at(self.next));
        if chunk.live > 0 {
            chunk.pack();
            self.starts.push(chunk.start);
            self.closed.push(chunk);
        }
    }
}

/// What the caller has to know about a freed version.
pub(crate) struct FreedVersion {
    /// Its logical bytes.
    pub(crate) bytes: u64,
    /// The previous version of its key.
    pub(crate) previous: VersionRef,
}

#[cfg(test)]
mod tests {
    use self::value::Value;
    use super::*;
    use crate::key::Key;

    fn version(number: u64) -> Version {
        Version {
            key: Key::new(&number.to_le_bytes()),
            value: Value::EMPTY,
            mod_revision: number / 3,
            sub_revision: u32::try_from(number % 3).unwrap(),
            create_revision: 1,
            version: 1,
            lease: 0,
            previous: VersionRef::NONE,
            skip: VersionRef::NONE,
            chain_number: 0,
        }
    }

    /// A log of 2,000 versions, three in each revision, without the ordinals that `freed` selects.
    fn log(freed: impl Fn(u64) -> bool) -> VersionLog {
        let mut log = VersionLog::default();
        for number in 0..2_000 {
            assert_eq!(log.push(version(number)), number);
        }
        for number in (0..2_000).filter(|number| freed(*number)) {
            assert!(log.free(number).is_some());
        }
        log
    }

    #[test]
    fn versions_are_found_whatever_was_freed_around_them() {
        let patterns: [fn(u64) -> bool; 6] = [
            |_| false,
            |number| !number.is_multiple_of(7),
            |number| number < 1_100,
            |number| number > 400,
            |number| (300..1_800).contains(&number),
            |_| true,
        ];
        for freed in patterns {
            let log = log(freed);
            let kept: Vec<u64> = (0..2_000).filter(|number| !freed(*number)).collect();
            assert_eq!(log.count(), kept.len() as u64);
            for number in 0..2_000 {
                assert_eq!(log.get(number).is_some(), !freed(number), "{number}");
            }
            for from in [0, 1, 511, 512, 513, 700, 1_999, 2_000] {
                let found: Vec<u64> = log.from(from).map(|(ordinal, _)| ordinal).collect();
                let expected: Vec<u64> = kept.iter().copied().filter(|at| *at >= from).collect();
                assert_eq!(found, expected, "from {from}");
            }
            for revision in 0..700 {
                let ordinal = log.first_at((revision, 1));
                let expected = kept.iter().copied().find(|number| *number > revision * 3);
                let found = log.from(ordinal).next().map(|(found, _)| found);
                assert_eq!(found, expected, "revision {revision}");
                let before = log.from(0).take_while(|(at, _)| *at < ordinal).last();
                assert!(before.is_none_or(|(_, version)| version.position() < (revision, 1)));
            }
        }
    }

    #[test]
    fn a_log_accepts_appends_after_all_its_versions_were_freed() {
        let mut log = log(|_| true);
        assert_eq!(log.push(version(2_000)), 2_000);
        assert_eq!(log.push(version(2_001)), 2_001);
        assert!(log.free(2_000).is_some() && log.free(2_000).is_none());
        assert_eq!(log.from(0).map(|(ordinal, _)| ordinal).collect::<Vec<_>>(), [2_001]);
        assert_eq!(log.from(log.first_at((1, 0))).count(), 1);
    }

    #[test]
    fn hash_and_chunks_add_up_after_every_kind_of_change() {
        let log = log(|number| number % 3 == 1 || number < 600);
        let mut sum = StateHash::default();
        log.from(0).for_each(|(_, version)| sum += version.hash());
        assert_eq!(log.hash(), sum);
        assert_eq!(log.hash_of_chunks(), sum);
        let mut next = 0;
        let mut count = 0;
        while let Some(chunk) = log.chunk_from(next) {
            let mut sum = StateHash::default();
            chunk.from(0).for_each(|(_, version)| sum += version.hash());
            assert_eq!(chunk.hash, sum);
            count += chunk.from(0).count() as u64;
            next = chunk.from(0).last().map_or(next, |(ordinal, _)| ordinal + 1);
        }
        assert_eq!(count, log.count());
    }

    #[test]
    fn a_pinned_walk_sees_versions_freed_meanwhile_and_nothing_newer() {
        let mut log = log(|number| number % 5 == 0);
        let pin = log.pin();
        let before: Vec<u64> = log.from(0).map(|(ordinal, _)| ordinal).collect();
        log.push(version(2_000));
        for number in (0..2_000).filter(|number| number % 5 == 1 || number % 5 == 3) {
            log.free(number);
        }
        log.free(2_000);
        let walked: Vec<u64> = log.pinned_from(pin, 0).map(|(ordinal, _)| ordinal).collect();
        assert_eq!(walked, before);
        let later: Vec<u64> = log.pinned_from(pin, 801).map(|(ordinal, _)| ordinal).collect();
        assert_eq!(later, before.iter().copied().filter(|at| *at >= 801).collect::<Vec<_>>());
        log.unpin(pin);
        assert_eq!(log.get(1), None);
        assert!(log.retained.is_empty());
    }

    #[test]
    fn concurrent_walks_each_see_and_retain_only_their_own_point_in_time() {
        let mut log = log(|_| false);
        let bytes = version(0).logical_bytes();
        let mut walks = Vec::new();
        let ordinals = |log: &VersionLog| -> Vec<u64> { log.from(0).map(|(at, _)| at).collect() };
        // Each walk begins in another state: more versions written, more freed.
        for round in 0..4 {
            walks.push((log.pin(), ordinals(&log)));
            for at in 0..50 {
                assert!(log.free(round * 300 + at * 3).is_some());
                log.push(version(2_000 + round * 50 + at));
            }
        }
        assert_eq!(log.retained_bytes(), 200 * bytes);
        // The walks end in another order than they began.
        for ended in [1, 2, 0, 0] {
            for (pin, before) in &walks {
                let walked: Vec<u64> = log.pinned_from(*pin, 0).map(|(at, _)| at).collect();
                assert_eq!(&walked, before);
            }
            let (pin, _before) = walks.remove(ended);
            log.unpin(pin);
            let wanted = log
                .retained
                .iter()
                .filter(|(at, kept)| walks.iter().any(|(pin, _before)| pin.has(**at, kept)));
            assert_eq!(wanted.count(), log.retained.len(), "what nobody wants is freed");
            assert_eq!(log.retained_bytes(), log.retained.len() as u64 * bytes);
        }
        assert!(log.retained.is_empty() && log.pins.is_empty());
    }

    #[test]
    fn large_versions_close_a_chunk_early() {
        let mut log = VersionLog::default();
        for number in 0..8 {
            let value = Value::new(bytes::Bytes::from(vec![0; 600_000]));
            log.push(Version { value, ..version(number) });
        }
        assert_eq!(log.closed.len(), 3);
        assert_eq!(log.from(0).count(), 8);
        assert!((0..8).all(|ordinal| log.get(ordinal).is_some()));
    }

    #[test]
    fn any_version_of_a_long_chain_is_found_in_few_steps() {
        let mut log = VersionLog::default();
        let mut newest = VersionRef::NONE;
        for number in 0..10_000 {
            let before = log.get(newest.ordinal()).map(|before| (newest, before));
            let links = log.links_after(before);
            newest = VersionRef::new(log.push(version(number).linked(links)), false);
        }
        for end in (0..10_000).step_by(7) {
            let found = log.newest_before(newest, end);
            assert_eq!(found.map(VersionRef::ordinal), end.checked_sub(1), "before {end}");
            let mut steps = 0;
            let mut reference = newest;
            while reference.ordinal() >= end {
                reference = log.get(reference.ordinal()).unwrap().older_towards(end);
                steps += 1;
                if reference == VersionRef::NONE {
                    break;
                }
            }
            assert!(steps < 110, "{steps} steps to {end}");
        }
    }
}
