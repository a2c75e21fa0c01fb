//! Ranges that are handed out in parts, so that a response is encoded as it is sent.
//!
//! A range in key order is scanned once to measure it. Its first pairs are kept from that scan; the
//! others are read again at the same revision when their turn comes, which fails if that revision
//! has been compacted by then. So the memory of a response does not depend on its size, and a
//! client that stops reading keeps few compacted values alive. A sorted or filtered range is kept
//! whole. Cold values are measured by their length, and loaded when their part is taken.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use mainstay_kv::{
    KeyValue, QueryError, RangeEnd, RangeOutcome, RangeQuery, StoredPair, StoredRange,
};
use mainstay_world::Instant;

use crate::{
    accounts::Account,
    admission::limits::{InFlightCounters, ResponseMemoryPermit},
    error::{ServiceError, limit::Limit},
    store_reader::{
        RESTARTS_MAX, RangeRead, SLICE_KEYS, StoreReader,
        values::{complete, pair_bytes, pairs_bytes},
    },
};

/// The most bytes of pairs that a response keeps from the scan of ranges in key order.
const KEPT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The keys in a part that is read again. Few, because no limit counts them.
const PART_KEYS: u64 = 256;

/// A part ends after this many bytes of cold values.
const PART_COLD_BYTES: usize = 1024 * 1024;

/// The longest wait for the cold values of a part. The request's deadline may have passed while
/// its client received the earlier ones.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of bytes that a pair takes in a response, given the pair without its value and the
/// length of that.
pub type PairSize = fn(&KeyValue, usize) -> usize;

type ReadPage = Box<dyn Fn(&RangeQuery) -> Result<StoredRange, QueryError> + Send + Sync>;

/// The result of a range read whose pairs are taken part by part.
pub struct ChunkedRange {
    /// Whether the limit left out pairs.
    pub more: bool,
    /// The number of keys in the range, regardless of limit and filters.
    pub count: u64,
    /// The sum of the [`PairSize`] of all pairs.
    pub bytes: u64,
    kept: VecDeque<StoredPair>,
    permit: ResponseMemoryPermit,
    /// The query for the pairs after the kept ones; its limit is their number.
    rest: Option<(RangeQuery, ReadPage)>,
}

impl ChunkedRange {
    /// Waits until more of the pairs may be encoded. Clients take turns, however many responses
    /// each has.
    pub async fn take_turn(&mut self) {
        self.permit.take_sending_turn().await;
    }

    /// The next pairs; `None` after the last ones.
    ///
    /// # Errors
    /// The revision of the read has been compacted, or a cold value cannot be read.
    pub async fn next_part(&mut self) -> Result<Option<Vec<KeyValue>>, ServiceError> {
        if self.kept.is_empty() {
            self.read_again()?;
        }
        let mut cold_bytes = 0;
        let fits = |pair: &&StoredPair| {
            let has_room = cold_bytes < PART_COLD_BYTES;
            cold_bytes += pair.value.as_cold().map_or(0, mainstay_kv::ColdValue::bytes);
            has_room
        };
        let len =
            self.kept.iter().zip(0..SLICE_KEYS).map(|(pair, _)| pair).take_while(fits).count();

        let pairs = self.kept.drain(..len).collect();
        let pairs = complete(pairs, Instant::now() + PART_TIMEOUT).await?;
        Ok(Some(pairs).filter(|pairs| !pairs.is_empty()))
    }

    /// Reads the next pairs of those that were not kept, if there are any.
    fn read_again(&mut self) -> Result<(), ServiceError> {
        self.permit.release(self.permit.bytes());
        let Some((rest, read)) = self.rest.as_mut().filter(|(rest, _read)| rest.limit > 0) else {
            return Ok(());
        };
        let pairs = read(&RangeQuery { limit: rest.limit.min(PART_KEYS), ..rest.clone() })?.pairs;
        if let Some(last) = pairs.last() {
            rest.range.start_after(&last.without_value.key);
            rest.limit -= pairs.len() as u64;
        }
        self.kept = pairs.into();
        Ok(())
    }
}

/// Reads the ranges of one response.
pub(crate) struct ChunkedRangeReader<'a> {
    in_flight: &'a Arc<InFlightCounters>,
    account: &'a Arc<Account>,
    deadline: Instant,
    size: PairSize,
    /// The bytes that further ranges in key order may keep.
    keepable_bytes: usize,
}

impl<'a> ChunkedRangeReader<'a> {
    pub(crate) const fn new(
        in_flight: &'a Arc<InFlightCounters>,
        account: &'a Arc<Account>,
        deadline: Instant,
        size: PairSize,
    ) -> Self {
        Self { in_flight, account, deadline, size, keepable_bytes: KEPT_BYTES_MAX }
    }

    /// Runs a query; also returns the store's revision at that time.
    pub(crate) async fn read(
        &mut self,
        store_reader: &(impl StoreReader + Clone + Send + 'static),
        query: &RangeQuery,
    ) -> Result<(ChunkedRange, u64), ServiceError> {
        let (in_flight, deadline) = (&**self.in_flight, self.deadline);
        let read = RangeRead { query, in_flight, account: self.account, deadline, page: None };
        if !query.is_plain() || query.count_only || query.range.end == RangeEnd::Single {
            let (result, revision) = read.run(store_reader).await?;
            return Ok((self.keep_whole(result).await?, revision));
        }
        read.wait_for_first_slice(store_reader).await?;
        let mut restarts = 0;
        loop {
            match self.scan(store_reader, &read).await {
                Err(ServiceError::Query(QueryError::Compacted { .. }))
                    if query.revision == 0 && restarts < RESTARTS_MAX =>
                {
                    restarts += 1;
                }
                scanned => return scanned,
            }
        }
    }

    async fn keep_whole(&self, result: RangeOutcome) -> Result<ChunkedRange, ServiceError> {
        let RangeOutcome { pairs, more, count } = result;
        let (kept, permit) = (
            VecDeque::with_capacity(pairs.len()),
            ResponseMemoryPermit::new(self.in_flight, self.account),
        );
        let mut parts = ChunkedRange { more, count, bytes: 0, kept, permit, rest: None };
        let mut left = pairs.into_iter();
        loop {
            let slice: Vec<_> =
                (0..SLICE_KEYS).zip(&mut left).map(|(_, pair)| StoredPair::from(pair)).collect();
            if !parts.permit.try_grow(pairs_bytes(&slice)) {
                return Err(self.in_flight.stats.refuse(Limit::ResponseBytes));
            }
            parts.bytes += self.measure(&slice);
            parts.kept.extend(slice);
            if left.len() == 0 {
                return Ok(parts);
            }
            self.in_flight.take_turn(self.account, 0).await;
        }
    }

    async fn scan(
        &mut self,
        store_reader: &(impl StoreReader + Clone + Send + 'static),
        read: &RangeRead<'_>,
    ) -> Result<(ChunkedRange, u64), ServiceError> {
        let limit = if read.query.limit == 0 { u64::MAX } else { read.query.limit };
        let (kept, permit) =
            (VecDeque::new(), ResponseMemoryPermit::new(self.in_flight, self.account));
        let mut parts = ChunkedRange { more: false, count: 0, bytes: 0, kept, permit, rest: None };
        let (mut slice, mut first_revision) = (read.query.clone(), None);
        loop {
            slice.limit = SLICE_KEYS.min(limit - parts.count);
            let (page, now) =
                store_reader.read(|store| (store.stored_page(&slice), store.revision()));
            let StoredRange { mut pairs, more, .. } = page?;
            // The first slice fixes the revision.
            let revision = *first_revision.get_or_insert(now);
            if slice.revision == 0 {
                slice.revision = revision;
            }
            parts.count += pairs.len() as u64;
            parts.bytes += self.measure(&pairs);
            let last = pairs.last().filter(|_last| more).map(|last| last.without_value.key.clone());
            if let Some((rest, _read)) = &mut parts.rest {
                rest.limit += pairs.len() as u64;
            } else {
                let stays = self.keepable(&pairs, &mut parts.permit);
                if let Some(first) = pairs.get(stays) {
                    let mut rest = slice.clone();
                    rest.range.start = first.without_value.key.clone();
                    rest.limit = (pairs.len() - stays) as u64;
                    let store_reader = store_reader.clone();
                    let page = move |query: &_| store_reader.read(|store| store.stored_page(query));
                    parts.rest = Some((rest, Box::new(page)));
                    pairs.truncate(stays);
                }
                parts.kept.extend(pairs);
            }
            if let Some(last) = last {
                slice.range.start_after(&last);
                if parts.count < limit {
                    read.yield_between_slices().await?;
                    continue;
                }
                parts.more = true;
                parts.count += read.count(store_reader, slice.range, slice.revision).await?;
            }
            self.keepable_bytes -= parts.permit.bytes();
            return Ok((parts, revision));
        }
    }

    /// How many of the first `pairs` may be kept; they are added to `permit`.
    fn keepable(&self, pairs: &[StoredPair], permit: &mut ResponseMemoryPermit) -> usize {
        let mut left = self.keepable_bytes - permit.bytes();
        let fits = |pair: &&StoredPair| {
            let after = left.checked_sub(pair_bytes(pair));
            after.inspect(|after| left = *after).is_some()
        };
        let stays = pairs.iter().take_while(fits).count();
        if permit.try_grow(pairs_bytes(&pairs[..stays])) { stays } else { 0 }
    }

    fn measure(&self, pairs: &[StoredPair]) -> u64 {
        pairs.iter().map(|pair| (self.size)(&pair.without_value, pair.value.bytes()) as u64).sum()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::disallowed_methods, reason = "these stores have no cold values")]

    use std::assert_matches;

    use mainstay_kv::{KeyRange, SortOrder};

    use super::*;
    use crate::{admission::limits::InFlightLimits, tests::store::TestStore};

    const KEYS: u64 = SLICE_KEYS + 1_000;
    const ALL: RangeQuery = RangeQuery::new(KeyRange::all());

    fn filled() -> TestStore {
        let store = TestStore::new();
        for number in 0..KEYS {
            store.put(&format!("k{number:06}"), &number.to_string());
        }
        store
    }

    fn in_flight(responses_bytes_max: usize) -> Arc<InFlightCounters> {
        Arc::new(InFlightCounters::new(InFlightLimits {
            responses_bytes_max,
            ..InFlightLimits::default()
        }))
    }

    async fn read(
        store: &TestStore,
        query: &RangeQuery,
        in_flight: &Arc<InFlightCounters>,
        keepable_bytes: usize,
    ) -> Result<ChunkedRange, ServiceError> {
        let deadline = Instant::now() + Duration::from_secs(60);
        let size: PairSize = |pair, _value_len| pair.key.len();
        let account = &Account::unlisted();
        let mut reader = ChunkedRangeReader { in_flight, account, deadline, size, keepable_bytes };
        Ok(reader.read(store, query).await?.0)
    }

    async fn joined(mut parts: ChunkedRange) -> Result<RangeOutcome, ServiceError> {
        let mut pairs = Vec::new();
        while let Some(part) = parts.next_part().await? {
            pairs.extend(part);
        }
        assert_eq!(parts.bytes, pairs.iter().map(|pair| pair.key.len() as u64).sum::<u64>());
        Ok(RangeOutcome { pairs, more: parts.more, count: parts.count })
    }

    fn at_once(store: &TestStore, query: &RangeQuery) -> RangeOutcome {
        store.read(|store| store.range(query)).expect("can be read")
    }

    #[tokio::test]
    async fn the_parts_equal_a_single_read_however_many_are_kept() {
        let (store, in_flight) = (filled(), in_flight(usize::MAX));
        for limit in [0, 1, SLICE_KEYS, SLICE_KEYS + 1, KEYS, KEYS + 1] {
            for query in [
                RangeQuery { limit, ..ALL },
                RangeQuery { limit, keys_only: true, revision: 4_500, ..ALL },
                RangeQuery { limit, order: SortOrder::Descend, ..ALL },
            ] {
                for kept in [0, 10_000, 500_000, KEPT_BYTES_MAX] {
                    let parts = read(&store, &query, &in_flight, kept).await.expect("is read");
                    assert_eq!(
                        joined(parts).await,
                        Ok(at_once(&store, &query)),
                        "{query:?} {kept}"
                    );
                }
            }
        }
        assert_eq!(in_flight.bytes_in_use(), 0);
    }

    #[tokio::test]
    async fn later_writes_do_not_show_and_a_compaction_fails_only_what_was_not_kept() {
        let (store, in_flight) = (filled(), in_flight(usize::MAX));
        let before = at_once(&store, &ALL);
        let first = read(&store, &ALL, &in_flight, 10_000).await.expect("is read");
        let second = read(&store, &ALL, &in_flight, 10_000).await.expect("is read");
        assert!((1..=20_000).contains(&in_flight.bytes_in_use()));
        let kept = read(&store, &ALL, &in_flight, KEPT_BYTES_MAX).await.expect("is read");
        store.delete("k004000");
        let revision = store.put("k004001", "later");
        assert_eq!(joined(first).await.as_ref(), Ok(&before));
        store.compact(revision);
        assert_matches!(
            joined(second).await,
            Err(ServiceError::Query(QueryError::Compacted { .. }))
        );
        assert_eq!(joined(kept).await, Ok(before));
    }

    #[tokio::test]
    async fn responses_that_are_not_received_get_only_large_sorted_ranges_refused() {
        let (store, in_flight) = (filled(), in_flight(600_000));
        let _unsent = read(&store, &ALL, &in_flight, KEPT_BYTES_MAX).await.expect("is read");
        let sorted = RangeQuery { order: SortOrder::Descend, ..ALL };
        for query in [ALL, RangeQuery { limit: 1_000, ..sorted.clone() }] {
            let parts = read(&store, &query, &in_flight, KEPT_BYTES_MAX).await.expect("is read");
            assert!(in_flight.bytes_in_use() < 700_000);
            assert_eq!(joined(parts).await, Ok(at_once(&store, &query)));
        }
        let refused = read(&store, &sorted, &in_flight, KEPT_BYTES_MAX).await.err();
        assert_matches!(
            refused,
            Some(ServiceError::Overloaded { limit: Limit::ResponseBytes, .. })
        );
    }
}
