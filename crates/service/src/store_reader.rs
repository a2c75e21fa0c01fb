//! Reads that hold the store's lock only for short times.
//!
//! Entries cannot be applied while the store is read. So a large range is read in slices, all at
//! the revision of the first slice, and other tasks run in between. If that revision is compacted
//! meanwhile, a read of the present revision starts again, and a read of an old one fails as
//! compacted. The keys beyond a limit are counted in slices, too. `txn` has the transactions
//! that only read, `sorted` the reads in another order than that of the keys, and `range_parts` and
//! `txn_plan` the responses that are encoded while they are sent.

pub(crate) mod history;
pub(crate) mod range_parts;
mod sorted;
pub(crate) mod txn;
pub(crate) mod txn_plan;
pub(crate) mod values;

use mainstay_consensus::Replica;
use mainstay_kv::{KeyRange, QueryError, RangeEnd, RangeOutcome, RangeQuery, Store, StoredRange};
use mainstay_world::Instant;

use self::values::{complete, pair_bytes, pairs_bytes, read_with_values};
use crate::{
    accounts::Account,
    admission::limits::{InFlightCounters, ResponseReservation},
    error::ServiceError,
};

/// The keys in one slice.
pub(crate) const SLICE_KEYS: u64 = 4_096;

/// A request that visits at most this many keys runs without waiting for a turn.
pub(crate) const FEW_VISITS: u16 = 256;

/// The keys in one slice that is only counted.
const COUNT_STEPS: usize = 8_192;

/// How often a read of the present revision starts again after a compaction.
pub(crate) const RESTARTS_MAX: u32 = 3;

/// Read access to this node's store; tests have an implementation without consensus.
pub(crate) trait StoreReader: Sync {
    /// Runs `read` on the store.
    fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T;
}

impl StoreReader for Replica {
    fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        Self::read(self, read)
    }
}

/// The limits of a page.
#[derive(Debug, Clone, Copy)]
pub struct PageBounds {
    /// The page ends after this many bytes, as with a limit on the number of keys. This works only
    /// for ranges in the order of their keys.
    pub bytes_max: usize,
    /// Whether to count all keys of the range, which may take longer than reading the page. If not,
    /// `count` is the number of returned pairs.
    pub counted: bool,
}

/// A range read with its limits.
pub(crate) struct RangeRead<'a> {
    pub(crate) query: &'a RangeQuery,
    pub(crate) in_flight: &'a InFlightCounters,
    pub(crate) account: &'a Account,
    /// The read fails after this time.
    pub(crate) deadline: Instant,
    /// The limits of a page; `None` to return everything that the query selects.
    pub(crate) page: Option<PageBounds>,
}

impl RangeRead<'_> {
    /// Runs the query; also returns the store's revision at that time.
    pub(crate) async fn run(
        &self,
        reader: &impl StoreReader,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
        if self.query.range.end != RangeEnd::Single {
            Box::pin(self.wait_for_first_slice(reader)).await?;
        }
        let mut restarts = 0;
        loop {
            let mut reservation = self.in_flight.reserve_response();
            // Scans are boxed to keep the future for a single key small.
            let result = if self.query.range.end == RangeEnd::Single {
                self.single_key(reader).await
            } else if self.query.count_only {
                Box::pin(self.count_only(reader)).await
            } else if self.query.is_plain() {
                Box::pin(self.in_slices(reader, &mut reservation)).await
            } else {
                Box::pin(self.read_sorted(reader, &mut reservation)).await
            };
            match result {
                Err(ServiceError::Query(QueryError::Compacted { .. }))
                    if self.query.revision == 0 && restarts < RESTARTS_MAX =>
                {
                    restarts += 1;
                }
                result => return result,
            }
        }
    }

    /// Reads one key. It takes no room: large reads must not get it refused.
    async fn single_key(
        &self,
        reader: &impl StoreReader,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
        let read = read_with_values(reader, self.in_flight, self.deadline, |store, loaded| {
            Ok((store.range_with(self.query, loaded)?, store.revision()))
        });
        let (result, revision) = read.await?;
        Ok((result?, revision))
    }

    async fn in_slices(
        &self,
        reader: &impl StoreReader,
        reservation: &mut ResponseReservation<'_>,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
        let limit = self.query.limit;
        let next_limit =
            |got: u64| if limit == 0 { SLICE_KEYS } else { SLICE_KEYS.min(limit - got) };
        let mut slice = RangeQuery { limit: next_limit(0), ..self.query.clone() };
        let mut whole: Option<(RangeOutcome, u64)> = None;
        loop {
            let (mut next, revision) =
                reader.read(|store| (store.stored_page(&slice), store.revision()));
            let next = next.as_mut().map_err(|error| ServiceError::Query(*error))?;
            let cut = self.cut(next, reservation.bytes());
            reservation.grow(pairs_bytes(&next.pairs))?;
            // The first slice fixes the revision.
            let (result, revision) = whole.get_or_insert_with(|| {
                (RangeOutcome { pairs: Vec::new(), more: false, count: 0 }, revision)
            });
            if slice.revision == 0 {
                slice.revision = *revision;
            }
            result
                .pairs
                .append(&mut complete(std::mem::take(&mut next.pairs), self.deadline).await?);
            result.more = next.more || cut;
            let got = result.pairs.len() as u64;
            let enough = cut || (limit > 0 && got >= limit);
            let last = result.pairs.last().filter(|_last| result.more && !enough);
            let Some(last) = last else {
                result.count = got + self.count_left_out(reader, result, slice.revision).await?;
                return Ok((std::mem::take(result), *revision));
            };
            slice.range.start_after(&last.key);
            slice.limit = next_limit(got);
            self.yield_between_slices().await?;
        }
    }

    async fn count_only(
        &self,
        reader: &impl StoreReader,
    ) -> Result<(RangeOutcome, u64), ServiceError> {
        let now = reader.read(Store::revision);
        let revision = if self.query.revision == 0 { now } else { self.query.revision };
        let count = self.count(reader, self.query.range.clone(), revision).await?;
        Ok((RangeOutcome { count, ..RangeOutcome::default() }, now))
    }

    /// Counts the keys of the range after the last one of a response, if they are to be counted.
    async fn count_left_out(
        &self,
        reader: &impl StoreReader,
        result: &RangeOutcome,
        revision: u64,
    ) -> Result<u64, ServiceError> {
        let counted = self.page.is_none_or(|page| page.counted);
        let Some(last) = result.pairs.last().filter(|_last| result.more && counted) else {
            return Ok(0);
        };
        let mut left_out = self.query.range.clone();
        left_out.start_after(&last.key);
        self.count(reader, left_out, revision).await
    }

    pub(crate) async fn count(
        &self,
        reader: &impl StoreReader,
        mut range: KeyRange,
        revision: u64,
    ) -> Result<u64, ServiceError> {
        let mut count = 0;
        loop {
            let part = reader.read(|store| store.count_part(&range, revision, COUNT_STEPS))?;
            count += part.count;
            let Some(last_key) = part.last_key else { return Ok(count) };
            range.start_after(&last_key);
            self.yield_between_slices().await?;
        }
    }

    /// Lets other tasks run before the first slice, unless the range is small.
    pub(crate) async fn wait_for_first_slice(
        &self,
        reader: &impl StoreReader,
    ) -> Result<(), ServiceError> {
        if !reader.read(|store| store.has_more_than(self.query, FEW_VISITS.into())) {
            return Ok(());
        }
        self.in_flight.take_turn_before(self.deadline, self.account, FEW_VISITS.into()).await
    }

    /// Lets other tasks run between two slices.
    pub(crate) async fn yield_between_slices(&self) -> Result<(), ServiceError> {
        self.in_flight.take_turn_before(self.deadline, self.account, SLICE_KEYS).await
    }

    /// Truncates `slice` where the page, which has `before` bytes so far, is full; returns whether
    /// it did. A page has at least one pair.
    fn cut(&self, slice: &mut StoredRange, before: usize) -> bool {
        let Some(cut_bytes) = self.page.map(|page| page.bytes_max) else { return false };
        let mut bytes = before;
        let stays = slice.pairs.iter().position(|pair| {
            let enough = bytes > 0 && bytes >= cut_bytes;
            bytes += pair_bytes(pair);
            enough
        });
        // `None` means that the whole slice fits.
        stays.inspect(|stays| slice.pairs.truncate(*stays)).is_some()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "these stores have no cold values")]

    use std::assert_matches;

    use super::*;
    use bytes::Bytes;
    use mainstay_kv::{SortOrder, SortTarget};

    use crate::{admission::limits::InFlightLimits, tests::store::TestStore};

    fn filled(keys: usize) -> TestStore {
        let store = TestStore::new();
        for number in 0..keys {
            store.put(&format!("k{number:06}"), &number.to_string());
        }
        store
    }

    /// A large read that is polled first has read one slice when this returns.
    async fn after_first_slice() {
        tokio::task::yield_now().await;
    }

    /// The response as the store gives it at once.
    fn naive(store: &TestStore, query: &RangeQuery) -> RangeOutcome {
        store.read(|store| store.range(query)).expect("can be read")
    }

    async fn sliced(store: &TestStore, query: &RangeQuery) -> Result<RangeOutcome, ServiceError> {
        bounded(store, query, InFlightLimits::default(), None).await
    }

    async fn bounded(
        store: &TestStore,
        query: &RangeQuery,
        limits: InFlightLimits,
        page: Option<PageBounds>,
    ) -> Result<RangeOutcome, ServiceError> {
        let in_flight = InFlightCounters::new(limits);
        let deadline = Instant::now() + std::time::Duration::from_secs(60);
        let read = RangeRead {
            query,
            in_flight: &in_flight,
            account: &Account::unlisted(),
            deadline,
            page,
        };
        read.run(store).await.map(|(result, _revision)| result)
    }

    #[tokio::test]
    async fn a_range_read_in_slices_equals_a_single_read() {
        let keys = usize::try_from(SLICE_KEYS).expect("fits") * 2 + 10;
        let store = filled(keys);
        let all = RangeQuery::new(KeyRange::all());
        let by_revision = SortTarget::ModRevision;
        let by_value = || RangeQuery { target: SortTarget::Value, ..all.clone() };
        let limits = [0, 1, SLICE_KEYS - 1, SLICE_KEYS, SLICE_KEYS + 1, SLICE_KEYS * 2, 1 << 40];
        for limit in limits {
            for query in [
                RangeQuery { limit, ..all.clone() },
                RangeQuery { limit, keys_only: true, order: SortOrder::Ascend, ..all.clone() },
                RangeQuery { limit, order: SortOrder::Descend, ..all.clone() },
                RangeQuery { limit, target: SortTarget::Value, ..all.clone() },
                RangeQuery { limit, min_mod_revision: 100, ..all.clone() },
                RangeQuery { limit, order: SortOrder::Descend, target: by_revision, ..all.clone() },
                RangeQuery { limit, max_mod_revision: 5_000, target: by_revision, ..all.clone() },
                RangeQuery { limit, keys_only: true, order: SortOrder::Ascend, ..by_value() },
                RangeQuery { limit, revision: 5_000, ..all.clone() },
                RangeQuery { limit, count_only: true, ..all.clone() },
            ] {
                assert_eq!(sliced(&store, &query).await, Ok(naive(&store, &query)), "{query:?}");
            }
        }
    }

    #[tokio::test]
    async fn all_slices_are_read_at_one_revision() {
        let store = filled(usize::try_from(SLICE_KEYS).expect("fits") + 10);
        let query = RangeQuery::new(KeyRange::all());
        let before = naive(&store, &query);
        let (result, ()) = tokio::join!(biased; sliced(&store, &query), async {
            after_first_slice().await;
            store.delete("k000001");
            store.put("k999999", "late");
        });
        assert_eq!(result, Ok(before));
    }

    #[tokio::test]
    async fn a_compaction_in_between_starts_a_read_of_the_present_again() {
        let store = filled(usize::try_from(SLICE_KEYS).expect("fits") + 10);
        let revision = store.read(Store::revision);
        let compact = async {
            after_first_slice().await;
            store.put("k999999", "late");
            store.compact(revision + 1);
        };
        let query = RangeQuery::new(KeyRange::all());
        let (result, ()) = tokio::join!(biased; sliced(&store, &query), compact);
        assert_eq!(result, Ok(naive(&store, &query)));
        let past = RangeQuery { revision, ..query };
        let result = sliced(&store, &past).await;
        assert_matches!(result, Err(ServiceError::Query(QueryError::Compacted { .. })));
    }

    #[tokio::test]
    async fn a_count_is_taken_at_one_revision() {
        let store = filled(COUNT_STEPS * 3);
        let revision = store.read(Store::revision);
        let limited = RangeQuery { limit: 10, ..RangeQuery::new(KeyRange::all()) };
        let count_only = RangeQuery { count_only: true, ..limited.clone() };
        for query in [limited, count_only] {
            // The count of the whole store is known without a scan; a range that starts in its
            // middle has to be scanned.
            let middle = KeyRange { start: Bytes::from("k012000"), end: RangeEnd::Unbounded };
            let query = RangeQuery { range: middle, ..query };
            let before = naive(&store, &query);
            let (result, ()) = tokio::join!(biased; sliced(&store, &query), async {
            after_first_slice().await;
                store.delete("k020000");
            });
            assert_eq!(result, Ok(before));
            let query = RangeQuery { revision, ..query };
            assert_eq!(sliced(&store, &query).await, Ok(naive(&store, &query)));
        }
    }

    #[tokio::test]
    async fn a_response_that_grows_too_large_is_refused() {
        let store = filled(100);
        let limits = InFlightLimits { response_bytes_max: 5_000, ..InFlightLimits::default() };
        let query = RangeQuery::new(KeyRange::all());
        let refused = bounded(&store, &query, limits.clone(), None).await;
        assert_eq!(refused, Err(ServiceError::ResponseTooLarge { limit: 5_000 }));
        let few = RangeQuery { limit: 10, ..query };
        bounded(&store, &few, limits, None).await.expect("fewer keys fit");
    }

    fn pairs_bytes(pairs: &[mainstay_kv::KeyValue]) -> usize {
        pairs.iter().map(|pair| pair_bytes(&pair.clone().into())).sum()
    }

    #[tokio::test]
    async fn a_page_is_cut_by_bytes_as_by_a_limit() {
        let keys = usize::try_from(SLICE_KEYS).expect("fits") + 100;
        let store = filled(keys);
        let query = RangeQuery::new(KeyRange::all());
        let all = naive(&store, &query);
        let mut cuts: Vec<usize> = vec![0, 1, 1_000, pairs_bytes(&all.pairs) - 1];
        cuts.push(pairs_bytes(&all.pairs[..keys - 50]));
        for cut_bytes in cuts {
            let bounds = PageBounds { bytes_max: cut_bytes, counted: true };
            let page = bounded(&store, &query, InFlightLimits::default(), Some(bounds)).await;
            let page = page.expect("is read");
            let bounds = PageBounds { counted: false, ..bounds };
            let uncounted = bounded(&store, &query, InFlightLimits::default(), Some(bounds)).await;
            let count = page.pairs.len() as u64;
            assert_eq!(uncounted, Ok(RangeOutcome { count, ..page.clone() }));
            let stays = page.pairs.len();
            assert_eq!(page.pairs, all.pairs[..stays]);
            assert_eq!((page.more, page.count), (stays < keys, all.count), "{cut_bytes}");
            assert!(stays == 1 || pairs_bytes(&page.pairs[..stays - 1]) < cut_bytes);
            assert!(pairs_bytes(&page.pairs) >= cut_bytes, "{cut_bytes}: {stays} pairs");
        }
        let bounds = PageBounds { bytes_max: 1 << 30, counted: true };
        let whole = bounded(&store, &query, InFlightLimits::default(), Some(bounds)).await;
        assert_eq!(whole, Ok(all));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_that_takes_too_long_times_out() {
        let store = filled(usize::try_from(SLICE_KEYS).expect("fits") + 1);
        let query = RangeQuery::new(KeyRange::all());
        let in_flight = InFlightCounters::new(InFlightLimits::default());
        let deadline = Instant::now();
        let read = RangeRead {
            query: &query,
            in_flight: &in_flight,
            account: &Account::unlisted(),
            deadline,
            page: None,
        };
        assert_eq!(read.run(&store).await, Err(ServiceError::ReadTimeout));
    }
}
