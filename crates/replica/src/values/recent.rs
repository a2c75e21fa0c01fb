//! The compressed form of the values that the newest entries have brought.
//!
//! The node that received a value has compressed it already. This keeps that form until the value
//! becomes cold, so that no node compresses it again. One that is missing here only costs that time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use mainstay_kv::{CompressedValue, ValueReference};

/// The memory of this is at most that part of the values that it covers.
const MEMORY_PART: u64 = 4;

/// Compressed values by their digest; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentCompressed(Arc<Mutex<Kept>>);

#[derive(Debug, Default)]
struct Kept {
    by_digest: BTreeMap<u128, Bytes>,
    /// The digests with the bytes that each counts for, the oldest first.
    order: VecDeque<(u128, u64)>,
    bytes: u64,
}

impl RecentCompressed {
    /// Adds a value, and forgets those before the newest `covered_bytes` of plain values.
    pub(crate) fn add(&self, value: CompressedValue, covered_bytes: u64) {
        let digest = ValueReference::to(&value.plain, 0, 0).digest;
        let bytes = (value.plain.len() as u64).max(value.compressed.len() as u64 * MEMORY_PART);
        let mut kept = self.lock();
        kept.by_digest.insert(digest, value.compressed);
        kept.order.push_back((digest, bytes));
        kept.bytes += bytes;
        while kept.bytes > covered_bytes
            && let Some((oldest, bytes)) = kept.order.pop_front()
        {
            kept.by_digest.remove(&oldest);
            kept.bytes -= bytes;
        }
    }

    /// Takes out the compressed form of the value with this digest.
    pub(crate) fn take(&self, digest: u128) -> Option<Bytes> {
        self.lock().by_digest.remove(&digest)
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_values_are_found_by_their_digest_and_older_ones_are_forgotten() {
        let recent = RecentCompressed::default();
        for byte in 0..5 {
            let (plain, compressed) = (vec![byte; 100].into(), vec![byte; 20].into());
            recent.add(CompressedValue { plain, compressed }, 300);
        }
        let first_byte =
            |byte| Some(recent.take(ValueReference::to(&[byte; 100], 0, 0).digest)?[0]);
        assert_eq!([0, 1, 2, 3, 4].map(first_byte), [None, None, Some(2), Some(3), Some(4)]);
    }
}
