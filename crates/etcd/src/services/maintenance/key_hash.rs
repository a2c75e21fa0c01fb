//! A hash over all versions of keys up to a revision, to compare members.
//!
//! It covers the keys at the compaction revision and all changes since. So members with the same
//! compaction revision have the same hash, even if one has not freed all compacted versions yet.
//! The value differs from that of an etcd, which hashes the bytes of its database file.

use mainstay_kv::{
    EventKind, KeyRange, KeyValue, PartlyReadRevision, RangeQuery, SortOrder, StoredPair,
    StoredRange,
};
use mainstay_replica::values::load::{ValueError, load_pairs, load_values};
use mainstay_service::Authorized;
use tonic::Status;

use crate::error;

/// The keys, and the bytes of changes, that are read under one lock.
const SLICE_KEYS: u64 = 1_024;
const SLICE_BYTES: usize = 256 * 1024;

/// The hash of a store without versions, as in etcd. Tools take 0 for a missing hash.
const EMPTY_HASH: u32 = 1_084_519_789;

/// A hash and the revisions that it covers.
pub(crate) struct HashKvResult {
    pub(crate) hash: u32,
    pub(crate) revision: u64,
    pub(crate) compact_revision: u64,
}

/// Hashes this node's store up to `revision`, 0 for the present one. It takes as long as the store
/// is large, so only the client's own deadline ends it.
///
/// # Errors
/// The revision is compacted or in the future, or a value cannot be read.
pub(crate) async fn key_hash(
    authorized: &Authorized<'_>,
    revision: u64,
) -> Result<HashKvResult, Status> {
    let (present, compact_revision) =
        authorized.store(|store| (store.revision(), store.compact_revision()));
    let revision = if revision == 0 { present } else { revision };
    if revision > present {
        return Err(error::future_revision());
    }
    if revision < compact_revision {
        return Err(error::compacted());
    }
    let mut hash = 0;
    if compact_revision > 0 {
        let mut query = RangeQuery {
            revision: compact_revision,
            limit: SLICE_KEYS,
            order: SortOrder::Ascend,
            ..RangeQuery::new(KeyRange::all())
        };
        loop {
            let slice = authorized.store(|store| store.stored_page(&query));
            let StoredRange { mut pairs, more, .. } = slice.map_err(error::from_query_error)?;
            let mut bytes = 0;
            let fits = |pair: &&StoredPair| {
                let has_room = bytes < SLICE_BYTES;
                bytes += pair.value.bytes();
                has_room
            };
            let stays = pairs.iter().take_while(fits).count();
            let has_more = more || stays < pairs.len();
            pairs.truncate(stays);
            let pairs = load_pairs(pairs).await.map_err(unreadable)?;
            pairs.iter().for_each(|pair| add(&mut hash, EventKind::Put, pair));
            let Some(last) = pairs.last().filter(|_| has_more) else { break };
            query.range.start_after(&last.key);
            query.limit = SLICE_KEYS.min(2 * stays as u64);
            tokio::task::yield_now().await;
        }
    }
    let mut next_revision = compact_revision + 1;
    let (all, mut unfinished) = (KeyRange::all(), PartlyReadRevision::default());
    while next_revision <= revision {
        let changes = authorized
            .store(|store| store.stored_changes(&all, next_revision, SLICE_BYTES, &mut unfinished));
        let changes = changes.map_err(error::from_query_error)?;
        for mut change in changes.revisions.into_iter().filter(|it| it.revision() <= revision) {
            change.omit_cold_previous(|_key| false);
            let missing = change.cold_values().collect();
            let loaded = load_values(&missing).await.map_err(unreadable)?;
            let change = change.complete(&loaded).expect("its values were loaded");
            change.events.iter().for_each(|event| add(&mut hash, event.kind, &event.pair));
        }
        next_revision = changes.next_revision;
        tokio::task::yield_now().await;
    }
    let hash = if hash == 0 { EMPTY_HASH } else { hash };
    Ok(HashKvResult { hash, revision, compact_revision })
}

fn unreadable(error: ValueError) -> Status {
    error::from_service(error.into())
}

fn add(hash: &mut u32, kind: EventKind, pair: &KeyValue) {
    let numbers = [
        pair.key.len() as u64,
        pair.value.len() as u64,
        pair.create_revision,
        pair.mod_revision,
        pair.version,
        pair.lease,
        u64::from(kind == EventKind::Delete),
    ];
    for number in numbers {
        *hash = crc32c::crc32c_append(*hash, &number.to_le_bytes());
    }
    *hash = crc32c::crc32c_append(*hash, &pair.key);
    *hash = crc32c::crc32c_append(*hash, &pair.value);
}
