//! Range reads in another order than that of the keys, or filtered by revision.
//!
//! All keys of the range have to be read to know the response. A small range, as in etcd's lock
//! recipes, is read under one lock. A large one is read in slices of one revision and sorted
//! without the lock. The response is the same as that of [`Store::range`].
//!
//! Cold values are loaded only for the pairs of the response, unless the order depends on them.

use mainstay_kv::{
    KeyValue, RangeOutcome, RangeQuery, SortOrder, SortTarget, Store, StoredPair, StoredRange,
};

use crate::{
    admission::limits::ResponseReservation,
    error::ServiceError,
    store_reader::{
        RangeRead, SLICE_KEYS, StoreReader,
        values::{complete, pairs_bytes},
    },
};

/// The most keys that are read under one lock.
const FEW_KEYS: usize = 8_192;

/// The most pairs that are sorted on the thread that serves other requests.
const SORTED_IN_PLACE_MAX: usize = 2 * FEW_KEYS;

/// To sort by value, about this many bytes of cold values are loaded at a time.
const LOADED_BYTES_MAX: usize = 8 * 1024 * 1024;

impl RangeRead<'_> {
    /// Runs the query; also returns the store's revision at that time.
    pub(crate) async fn read_sorted(
        &self,
        reader: &impl StoreReader,
        reservation: &mut ResponseReservation<'_>,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
        let query = self.query;
        let few = |store: &Store| {
            let is_large = store.has_more_than(query, FEW_KEYS);
            let must_load = query.target == SortTarget::Value && store.cold_value_bytes() > 0;
            (!is_large && !must_load).then(|| (store.stored_range(query), store.revision()))
        };
        let (result, revision) = match reader.read(few) {
            Some((result, revision)) => (result?, revision),
            None => self.sorted_in_slices(reader, reservation).await?,
        };
        let StoredRange { pairs, more, count } = result;
        let pairs = self.complete_in_slices(pairs, reservation).await?;
        Ok((RangeOutcome { pairs, more, count }, revision))
    }

    /// Gives the pairs of the response their values, if it has any.
    async fn complete_in_slices(
        &self,
        pairs: Vec<StoredPair>,
        reservation: &mut ResponseReservation<'_>,
    ) -> Result<Vec<KeyValue>, ServiceError> {
        let wanted =
            |pair: StoredPair| if self.query.keys_only { pair.without_value.into() } else { pair };
        let (mut completed, mut bytes) = (Vec::with_capacity(pairs.len()), 0);
        let mut left = pairs.into_iter();
        loop {
            let slice: Vec<_> = left.by_ref().take(FEW_KEYS).map(wanted).collect();
            bytes += pairs_bytes(&slice);
            reservation.hold(bytes)?;
            completed.extend(complete(slice, self.deadline).await?);
            if left.len() == 0 {
                return Ok(completed);
            }
            self.yield_between_slices().await?;
        }
    }

    async fn sorted_in_slices(
        &self,
        reader: &impl StoreReader,
        reservation: &mut ResponseReservation<'_>,
    ) -> Result<(StoredRange, u64), ServiceError> {
        let query = self.query;
        let limit = match usize::try_from(query.limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        let with_one_more = limit.saturating_add(1);
        // As in etcd: without an order, the limit is applied before sorting.
        let limit_is_first = query.order == SortOrder::None && !query.has_filters();
        let mut slice = RangeQuery {
            revision: query.revision,
            limit: SLICE_KEYS,
            keys_only: query.keys_only && query.target != SortTarget::Value,
            ..RangeQuery::new(query.range.clone())
        };
        let mut result = StoredRange::default();
        let mut has_loaded = false;
        let mut first_revision = None;
        loop {
            let (next, now) = reader.read(|store| (store.stored_page(&slice), store.revision()));
            let mut next = next?;
            if query.target == SortTarget::Value {
                has_loaded |= self.load_first(&mut next).await?;
            }
            // The first slice fixes the revision.
            let revision = *first_revision.get_or_insert(now);
            if slice.revision == 0 {
                slice.revision = revision;
            }
            result.count += next.count;
            let last = next
                .pairs
                .last()
                .filter(|_last| next.more)
                .map(|last| last.without_value.key.clone());
            let before = result.pairs.len();
            result
                .pairs
                .extend(next.pairs.into_iter().filter(|pair| query.admits(&pair.without_value)));
            let gathered = result.pairs.len();
            if limit_is_first {
                result.pairs.truncate(with_one_more);
            } else if result.pairs.len() / 2 > limit.max(if has_loaded { 0 } else { FEW_KEYS }) {
                self.sort(&mut result.pairs).await?;
                result.pairs.truncate(with_one_more);
            }
            // Long values are shared with the store, unless they were loaded.
            if has_loaded {
                reservation.hold(pairs_bytes(&result.pairs))?;
            } else if result.pairs.len() == gathered {
                reservation.grow(result.pairs[before..].iter().map(key_bytes).sum())?;
            } else {
                reservation.hold(result.pairs.iter().map(key_bytes).sum())?;
            }
            let Some(last) = last else { break };
            slice.range.start_after(&last);
            if limit_is_first && result.pairs.len() == with_one_more {
                result.count += self.count(reader, slice.range.clone(), slice.revision).await?;
                break;
            }
            self.yield_between_slices().await?;
        }
        self.sort(&mut result.pairs).await?;
        result.more = result.pairs.len() > limit;
        result.pairs.truncate(limit);
        Ok((result, first_revision.unwrap_or_default()))
    }

    /// Loads the first cold values of a slice, and ends it there; returns whether it has any.
    async fn load_first(&self, slice: &mut StoredRange) -> Result<bool, ServiceError> {
        let mut bytes = 0;
        let stays = slice.pairs.iter().position(|pair| {
            let is_full = bytes >= LOADED_BYTES_MAX;
            bytes += pair.value.as_cold().map_or(0, mainstay_kv::ColdValue::bytes);
            is_full
        });
        if let Some(stays) = stays {
            slice.pairs.truncate(stays);
            (slice.more, slice.count) = (true, stays as u64);
        }
        if bytes > 0 {
            let loaded = complete(std::mem::take(&mut slice.pairs), self.deadline).await?;
            slice.pairs = loaded.into_iter().map(StoredPair::from).collect();
        }
        Ok(bytes > 0)
    }

    /// Sorts pairs, many of them on another thread.
    async fn sort(&self, pairs: &mut Vec<StoredPair>) -> Result<(), ServiceError> {
        if pairs.len() <= SORTED_IN_PLACE_MAX {
            StoredPair::sort(pairs, self.query);
            return Ok(());
        }
        let (query, mut unsorted) = (self.query.clone(), std::mem::take(pairs));
        *pairs = mainstay_world::offload(move || {
            StoredPair::sort(&mut unsorted, &query);
            unsorted
        })
        .await;
        self.yield_between_slices().await
    }
}

const fn key_bytes(pair: &StoredPair) -> usize {
    size_of::<KeyValue>() + pair.without_value.key.len()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "these stores have no cold values")]

    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

    use mainstay_kv::KeyRange;
    use mainstay_world::Instant;

    use super::*;
    use crate::accounts::Account;
    use crate::{
        admission::limits::{InFlightCounters, InFlightLimits},
        tests::store::TestStore,
    };

    /// A store that counts how often it is locked.
    struct Counted(TestStore, AtomicUsize);

    impl StoreReader for Counted {
        fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.read(read)
        }
    }

    /// How often the store is locked to sort this many keys.
    async fn holds(keys: usize, query: RangeQuery) -> usize {
        let counted = Counted(TestStore::new(), AtomicUsize::new(0));
        for number in 0..keys {
            counted.0.put(&format!("k{number:06}"), "x");
        }
        let in_flight = InFlightCounters::new(InFlightLimits::default());
        let deadline = Instant::now() + Duration::from_secs(60);
        let read = RangeRead {
            query: &query,
            in_flight: &in_flight,
            account: &Account::unlisted(),
            deadline,
            page: None,
        };
        let (result, _revision) = read.run(&counted).await.expect("is read");
        assert_eq!(result, counted.0.read(|store| store.range(&query)).expect("the same"));
        counted.1.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn a_few_keys_are_read_under_one_lock_and_many_in_slices() {
        let oldest = RangeQuery {
            limit: 1,
            order: SortOrder::Ascend,
            target: SortTarget::CreateRevision,
            ..RangeQuery::new(KeyRange::all())
        };
        let filtered = RangeQuery { min_mod_revision: 9, ..RangeQuery::new(KeyRange::all()) };
        for query in [oldest, filtered] {
            assert_eq!(holds(100, query.clone()).await, 2, "one finds out that they are few");
            assert!(holds(20_000, query).await > 4);
        }
    }
}
