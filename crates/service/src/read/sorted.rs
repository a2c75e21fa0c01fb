//! Range reads in another order than that of the keys, or filtered by revision.
//!
//! All keys of the range have to be read to know the response. A small range, as in etcd's lock
//! recipes, is read under one lock. A large one is read in slices of one revision and sorted
//! without the lock. The response is the same as that of [`Store::range`].

use mainstay_kv::{KeyValue, RangeOutcome, RangeQuery, SortOrder, SortTarget, Store};

use crate::{
    admission::limits::ResponseReservation,
    error::ServiceError,
    read::{RangeRead, SLICE_KEYS, StoreReader, pairs_bytes},
};

/// The most keys that are read under one lock.
const FEW_KEYS: usize = 8_192;

/// The most pairs that are sorted on the thread that serves other requests.
const SORTED_IN_PLACE_MAX: usize = 2 * FEW_KEYS;

impl RangeRead<'_> {
    /// Runs the query; also returns the store's revision at that time.
    pub(crate) async fn read_sorted(
        &self,
        reader: &impl StoreReader,
        reservation: &mut ResponseReservation<'_>,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
        let query = self.query;
        let few = |store: &Store| {
            let is_large = store.has_more_than(&query.range, FEW_KEYS);
            (!is_large).then(|| (store.range(query), store.revision()))
        };
        let (result, revision) = match reader.read(few) {
            Some((result, revision)) => (result?, revision),
            None => self.sorted_in_slices(reader, reservation).await?,
        };
        reservation.hold(pairs_bytes(&result.pairs))?;
        Ok((result, revision))
    }

    async fn sorted_in_slices(
        &self,
        reader: &impl StoreReader,
        reservation: &mut ResponseReservation<'_>,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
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
        let mut result = RangeOutcome::default();
        let mut first_revision = None;
        loop {
            let (next, now) = reader.read(|store| (store.page(&slice), store.revision()));
            let next = next?;
            // The first slice fixes the revision.
            let revision = *first_revision.get_or_insert(now);
            if slice.revision == 0 {
                slice.revision = revision;
            }
            result.count += next.count;
            let last = next.pairs.last().filter(|_last| next.more).map(|last| last.key.clone());
            let before = result.pairs.len();
            result.pairs.extend(next.pairs.into_iter().filter(|pair| query.admits(pair)));
            let gathered = result.pairs.len();
            if limit_is_first {
                result.pairs.truncate(with_one_more);
            } else if result.pairs.len() / 2 > limit.max(FEW_KEYS) {
                self.sort(&mut result.pairs).await?;
                result.pairs.truncate(with_one_more);
            }
            // Long values are shared with the store, not copied.
            if result.pairs.len() == gathered {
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
        if query.keys_only {
            result.pairs.iter_mut().for_each(|pair| pair.value.clear());
        }
        Ok((result, first_revision.unwrap_or_default()))
    }

    /// Sorts pairs, many of them on another thread.
    async fn sort(&self, pairs: &mut Vec<KeyValue>) -> Result<(), ServiceError> {
        if pairs.len() <= SORTED_IN_PLACE_MAX {
            self.query.sort(pairs);
            return Ok(());
        }
        let (query, mut unsorted) = (self.query.clone(), std::mem::take(pairs));
        *pairs = mainstay_world::offload(move || {
            query.sort(&mut unsorted);
            unsorted
        })
        .await;
        self.yield_between_slices().await
    }
}

const fn key_bytes(pair: &KeyValue) -> usize {
    size_of::<KeyValue>() + pair.key.len()
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

    use mainstay_kv::KeyRange;
    use mainstay_world::Instant;

    use super::*;
    use crate::{
        admission::limits::{InFlightCounters, InFlightLimits},
        test_store::TestStore,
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
        let read = RangeRead { query: &query, in_flight: &in_flight, deadline, page: None };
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
            assert_eq!(holds(100, query.clone()).await, 1);
            assert!(holds(20_000, query).await > 4);
        }
    }
}
