//! Range queries.
//!
//! The versions to return are selected by reference first, and only those are copied, so a sorted
//! query with a small limit over many keys copies little. Counting reads the index only, except for
//! the versions at the ends of the range.
//!
//! The semantics are etcd's (`server/etcdserver/txn/range.go`), including a quirk: with a sort
//! target other than the key but no sort order, the first `limit + 1` pairs are taken in key order,
//! then sorted, and the last one is cut off.

use std::ops::Bound;

use crate::{
    KeyRange, RangeEnd,
    cold::{StoredPair, StoredRange},
    mvcc::{Keyspace, bounds},
    query::{KeyValue, PartialCount, QueryError, RangeOutcome, RangeQuery, SortOrder, SortTarget},
    version_log::{
        value::ValueAccess,
        version::{Version, VersionRef},
    },
};

/// The versions that match a query.
pub(crate) struct RangeSelection<'a> {
    pub(crate) versions: Vec<&'a Version>,
    more: bool,
    count: u64,
}

/// What a response's `count` means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountMode {
    /// The number of keys in the range.
    All,
    /// The number of returned pairs.
    Returned,
}

impl Keyspace {
    /// Serves a query.
    ///
    /// # Errors
    /// [`QueryError`] if its revision cannot be read.
    pub(crate) fn range(
        &self,
        query: &RangeQuery,
        counting: CountMode,
        values: &ValueAccess<'_>,
    ) -> Result<RangeOutcome, QueryError> {
        let RangeSelection { versions, more, count } =
            self.select(query, counting, values, |_| true)?;
        let pair = |version: &&Version| -> KeyValue {
            if query.keys_only { version.pair_without_value() } else { version.pair(values) }
        };
        Ok(RangeOutcome { pairs: versions.iter().map(pair).collect(), more, count })
    }

    /// As [`Self::range`], with cold values by reference; `values` are needed only to sort by them.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub(crate) fn stored_range(
        &self,
        query: &RangeQuery,
        counting: CountMode,
        values: &ValueAccess<'_>,
    ) -> Result<StoredRange, QueryError> {
        let RangeSelection { versions, more, count } =
            self.select(query, counting, values, |_| true)?;
        let pair = |version: &&Version| -> StoredPair {
            if query.keys_only {
                version.pair_without_value().into()
            } else {
                version.stored_pair()
            }
        };
        Ok(StoredRange { pairs: versions.iter().map(pair).collect(), more, count })
    }

    /// Chooses the versions that match a query, among those that are `visible`; the count disregards
    /// that.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub(crate) fn select(
        &self,
        query: &RangeQuery,
        counting: CountMode,
        values: &ValueAccess<'_>,
        visible: impl Fn(&Version) -> bool,
    ) -> Result<RangeSelection<'_>, QueryError> {
        let end = self.end_of(query.revision)?;
        let references = || self.references(&query.range, end);
        let versions =
            || references().filter_map(|ordinal| self.log.get(ordinal)).filter(|it| visible(it));
        let count_all = || match end {
            None => self.present_count(&query.range),
            Some(_) => references().count() as u64,
        };
        // If fewer than the maximum were taken, the range has no more keys to count.
        let count = |taken: usize, most: usize| {
            if taken < most || counting == CountMode::Returned { taken as u64 } else { count_all() }
        };
        if query.count_only {
            return Ok(RangeSelection { versions: Vec::new(), more: false, count: count_all() });
        }
        if query.range.end == RangeEnd::Single {
            let found = self.get_before(&query.range.start, end).filter(|it| visible(it));
            let versions = found.into_iter().filter(|version| passes(query, version)).collect();
            return Ok(RangeSelection { versions, more: false, count: u64::from(found.is_some()) });
        }
        let limit = match usize::try_from(query.limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        let with_one_more = limit.saturating_add(1);
        let by_key = query.target == SortTarget::Key;
        let mut chosen: Vec<&Version>;
        let total;
        if query.has_filters() || !(by_key || query.order == SortOrder::None) {
            chosen = versions().collect();
            total = chosen.len() as u64;
            chosen.retain(|version| passes(query, version));
            if by_key && query.order == SortOrder::Descend {
                chosen.reverse();
            }
        } else if query.order == SortOrder::Descend {
            chosen = versions().rev().take(with_one_more).collect();
            total = count(chosen.len(), with_one_more);
        } else {
            chosen = versions().take(with_one_more).collect();
            total = count(chosen.len(), with_one_more);
        }
        if !by_key {
            sort(&mut chosen, query, limit, values);
        }
        let more = chosen.len() > limit;
        chosen.truncate(limit);
        let count = if counting == CountMode::All { total } else { chosen.len() as u64 };
        Ok(RangeSelection { versions: chosen, more, count })
    }

    /// Counts the existing keys of a range at `revision` (0 for the present) in at most `steps_max`
    /// steps. For the present, it first tries to count the keys outside the range in as many steps.
    ///
    /// # Errors
    /// As [`Self::range`].
    pub(crate) fn count_part(
        &self,
        range: &KeyRange,
        revision: u64,
        steps_max: usize,
    ) -> Result<PartialCount, QueryError> {
        let end = self.end_of(revision)?;
        if end.is_none()
            && let Some(outside) = self.count_around(range, steps_max)
        {
            return Ok(PartialCount { count: self.live_count - outside, last_key: None });
        }
        let mut count = 0;
        let newest = bounds(range).map(|bounds| self.index.range(bounds, &self.log));
        for (step, newest) in newest.into_iter().flatten().enumerate() {
            let then = match end {
                None => Some(newest),
                Some(end) => self.log.newest_before(newest, end),
            };
            count += u64::from(then.is_some_and(|then| then.live().is_some()));
            if step + 1 >= steps_max {
                let last_key = self.log.get(newest.ordinal()).map(|last| last.key.to_bytes());
                return Ok(PartialCount { count, last_key });
            }
        }
        Ok(PartialCount { count, last_key: None })
    }

    /// Whether a query passes more than `count` keys. A read of the past also passes deleted ones.
    pub(crate) fn has_more_than(&self, query: &RangeQuery, count: usize) -> bool {
        let keys = bounds(&query.range).map(|bounds| self.index.range(bounds, &self.log));
        keys.is_some_and(|keys| keys.without_deleted(query.revision == 0).nth(count).is_some())
    }

    /// The number of existing keys outside a range; `None` if counting them takes more than
    /// `steps_max` steps.
    fn count_around(&self, range: &KeyRange, steps_max: usize) -> Option<u64> {
        let mut count = 0;
        for (step, newest) in self.around(range)?.enumerate() {
            if step >= steps_max {
                return None;
            }
            count += u64::from(newest.live().is_some());
        }
        Some(count)
    }

    /// The newest versions of the keys outside a range; `None` if the range is empty.
    fn around(&self, range: &KeyRange) -> Option<impl Iterator<Item = VersionRef>> {
        let (start, end) = bounds(range)?;
        let before = beyond(start).map(|end| (Bound::Unbounded, end));
        let after = beyond(end).map(|start| (start, Bound::Unbounded));
        let around = [before, after].into_iter().flatten();
        Some(around.flat_map(|bounds| self.index.range(bounds, &self.log)))
    }

    /// The number of existing keys in a range.
    ///
    /// The total number of keys is known, so this iterates over the inside and the outside of the
    /// range in lockstep and stops at the end of the shorter one.
    fn present_count(&self, range: &KeyRange) -> u64 {
        let mut inside = self.references(range, None);
        let Some(around) = self.around(range) else { return 0 };
        let mut outside = around.filter_map(VersionRef::live);
        let mut count = 0;
        loop {
            if inside.next().is_none() {
                return count;
            }
            if outside.next().is_none() {
                return self.live_count - count;
            }
            count += 1;
        }
    }
}

/// The bound of the keys on the other side of a bound; `None` for an unbounded side.
const fn beyond(bound: Bound<&[u8]>) -> Option<Bound<&[u8]>> {
    match bound {
        Bound::Included(key) => Some(Bound::Excluded(key)),
        Bound::Excluded(key) => Some(Bound::Included(key)),
        Bound::Unbounded => None,
    }
}

/// Whether a version is within the query's bounds on revisions.
const fn passes(query: &RangeQuery, version: &Version) -> bool {
    query.admits_revisions(version.mod_revision, version.create_revision)
}

/// Sorts by the query's target; only the first `limit` are guaranteed to be in order.
fn sort(versions: &mut [&Version], query: &RangeQuery, limit: usize, values: &ValueAccess<'_>) {
    // Keys are distinct, so this is a total order and an unstable sort is deterministic.
    let compare = |left: &&Version, right: &&Version| {
        let by_target = match query.target {
            SortTarget::Key => std::cmp::Ordering::Equal,
            SortTarget::Version => left.version.cmp(&right.version),
            SortTarget::CreateRevision => left.create_revision.cmp(&right.create_revision),
            SortTarget::ModRevision => left.mod_revision.cmp(&right.mod_revision),
            SortTarget::Value => values.slice(&left.value).cmp(values.slice(&right.value)),
        };
        let by_target =
            if query.order == SortOrder::Descend { by_target.reverse() } else { by_target };
        by_target.then_with(|| left.key.cmp(&right.key))
    };
    let mut head = versions;
    if limit < head.len() {
        head.select_nth_unstable_by(limit, compare);
        head = &mut head[..limit];
    }
    head.sort_unstable_by(compare);
}
