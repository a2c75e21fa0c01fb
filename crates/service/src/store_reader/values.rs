//! Loads the cold values of a read, outside the store's lock and within the request's deadline.

use mainstay_kv::{KeyValue, LoadedValues, MissingValues, Settings, Store, StoredPair};
use mainstay_replica::values::load::{load_pairs, load_values};
use mainstay_world::{self as world, Instant};

use crate::{admission::limits::InFlightCounters, error::ServiceError, store_reader::StoreReader};

/// Runs `attempt` under the lock until it has all the cold values that it needs.
pub(crate) async fn read_with_values<T>(
    reader: &impl StoreReader,
    in_flight: &InFlightCounters,
    deadline: Instant,
    mut attempt: impl FnMut(&Store, &LoadedValues) -> Result<T, MissingValues>,
) -> Result<T, ServiceError> {
    let mut missing = match reader.read(|store| attempt(store, &LoadedValues::new())) {
        Ok(found) => return Ok(found),
        Err(missing) => missing,
    };
    // Boxed: it keeps the futures of reads small.
    Box::pin(async move {
        let (mut loaded, mut reservation) = (LoadedValues::new(), in_flight.reserve_response());
        let mut bytes = 0;
        loop {
            bytes += missing.bytes();
            // Large reads must not get that of a single key refused.
            if bytes as u64 > Settings::VALUE_BYTES_MAX {
                reservation.hold(bytes)?;
            }
            loaded.merge(within(deadline, load_values(&missing)).await??);
            match reader.read(|store| attempt(store, &loaded)) {
                Ok(found) => return Ok(found),
                Err(_) if Instant::now() >= deadline => return Err(ServiceError::ReadTimeout),
                Err(next) => missing = next,
            }
        }
    })
    .await
}

/// Completes pairs whose bytes the caller has counted.
pub(crate) async fn complete(
    pairs: Vec<StoredPair>,
    deadline: Instant,
) -> Result<Vec<KeyValue>, ServiceError> {
    if pairs.iter().all(|pair| pair.value.as_cold().is_none()) {
        return Ok(load_pairs(pairs).await?);
    }
    Ok(Box::pin(within(deadline, load_pairs(pairs))).await??)
}

async fn within<T>(deadline: Instant, load: impl Future<Output = T>) -> Result<T, ServiceError> {
    let left = deadline.since(Instant::now());
    world::timeout(left, load).await.map_err(|_elapsed| ServiceError::ReadTimeout)
}

/// The bytes that a pair counts for in the limits on responses.
pub(crate) fn pair_bytes(pair: &StoredPair) -> usize {
    size_of::<KeyValue>() + pair.without_value.key.len() + pair.value.bytes()
}

pub(crate) fn pairs_bytes(pairs: &[StoredPair]) -> usize {
    pairs.iter().map(pair_bytes).sum()
}
