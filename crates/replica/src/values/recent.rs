//! The compressed form of the values that the newest entries have brought.
//!
//! The node that received a value has compressed it already. This keeps that form until the value
//! becomes cold, so that no node compresses it again. One that is missing here only costs that time.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    sync::Arc,
};

use bytes::Bytes;
use mainstay_kv::{CompressedValue, ValueReference};
use parking_lot::Mutex;

/// The memory of this is at most that part of the values that it covers.
const MEMORY_PART: u64 = 4;

/// Compressed values by their digest; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentCompressed(Arc<Mutex<Kept>>);

#[derive(Debug, Default)]
struct Kept {
    by_digest: BTreeMap<u128, Bytes>,
    /// The bytes in `by_digest`.
    compressed_bytes: u64,
    /// The digests and plain lengths of the covered values, the oldest first.
    order: VecDeque<(u128, u64)>,
    /// The sum of those lengths.
    plain_bytes: u64,
}

impl Kept {
    fn remove(&mut self, digest: u128) -> Option<Bytes> {
        let compressed = self.by_digest.remove(&digest)?;
        self.compressed_bytes -= compressed.len() as u64;
        Some(compressed)
    }
}

impl RecentCompressed {
    /// Forgets the values before the newest `covered_bytes` of plain ones, and adds `value` if there
    /// is room. It displaces no other, because the oldest are needed next.
    pub(crate) fn add(&self, value: CompressedValue, covered_bytes: u64) {
        let digest = ValueReference::to(&value.plain, 0, 0).digest;
        let (plain_len, len) = (value.plain.len() as u64, value.compressed.len() as u64);
        let mut kept = self.0.lock();
        kept.plain_bytes += plain_len;
        while kept.plain_bytes > covered_bytes
            && let Some((oldest, plain_len)) = kept.order.pop_front()
        {
            kept.remove(oldest);
            kept.plain_bytes -= plain_len;
        }
        kept.order.push_back((digest, plain_len));
        if kept.compressed_bytes + len <= covered_bytes / MEMORY_PART
            && let Entry::Vacant(entry) = kept.by_digest.entry(digest)
        {
            entry.insert(value.compressed);
            kept.compressed_bytes += len;
        }
    }

    /// Takes out the compressed form of the value with this digest.
    pub(crate) fn take(&self, digest: u128) -> Option<Bytes> {
        self.0.lock().remove(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(recent: &RecentCompressed, byte: u8, compressed_len: usize, covered_bytes: u64) {
        let (plain, compressed) = (vec![byte; 100].into(), vec![byte; compressed_len].into());
        recent.add(CompressedValue { plain, compressed }, covered_bytes);
    }

    fn take(recent: &RecentCompressed, byte: u8) -> Option<u8> {
        Some(recent.take(ValueReference::to(&[byte; 100], 0, 0).digest)?[0])
    }

    #[test]
    fn the_newest_values_are_found_by_their_digest_and_older_ones_are_forgotten() {
        let recent = RecentCompressed::default();
        (0..5).for_each(|byte| add(&recent, byte, 20, 300));
        let found = [0, 1, 2, 3, 4].map(|byte| take(&recent, byte));
        assert_eq!(found, [None, None, Some(2), Some(3), Some(4)]);
    }

    #[test]
    fn a_backlog_that_exceeds_the_memory_by_a_fifth_loses_only_that_part() {
        let recent = RecentCompressed::default();
        let mut found = 0;
        // Six values wait, and there is room for five.
        for byte in 0..65 {
            add(&recent, byte, 50, 1_000);
            found += usize::from(byte >= 5 && take(&recent, byte - 5).is_some());
        }
        assert_eq!(found, 50);
    }
}
