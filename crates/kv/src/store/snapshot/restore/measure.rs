//! Estimates the memory of a store from the chunks of its snapshot, without building it.

use super::{RestoreError, RowReader, StoreRestorer};
use crate::{store::snapshot::format::SnapshotChunkKind, version_log::value_totals::COLD_LEN_MIN};

/// The memory of a row beyond its encoding.
const ROW_EXTRA_BYTES: u64 = 80;

/// What remains in memory of the encoding of a version whose value is moved out.
const MOVED_ROW_BYTES: usize = 128;

/// Sums the memory that the rows of a snapshot take when all values are cold that can be.
#[derive(Debug, Default)]
pub struct SnapshotMeasure {
    has_header: bool,
    bytes: u64,
}

impl SnapshotMeasure {
    /// Adds the next chunk, of a portable snapshot or of a node's own.
    ///
    /// # Errors
    /// [`RestoreError`] if the chunk is damaged.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        if !std::mem::replace(&mut self.has_header, true) {
            return StoreRestorer::new().push(chunk);
        }
        let (kind, mut rows) = RowReader::of(chunk, None)?;
        let has_versions = kind == SnapshotChunkKind::Versions as u8
            || kind == SnapshotChunkKind::StoredVersions as u8;
        while let Some(row) = rows.next()? {
            let is_moved = has_versions && row.len() > COLD_LEN_MIN + MOVED_ROW_BYTES;
            let len = if is_moved { MOVED_ROW_BYTES } else { row.len() };
            self.bytes += len as u64 + ROW_EXTRA_BYTES;
        }
        Ok(())
    }

    /// The estimate for the chunks so far, as [`Store::fixed_memory_bytes`](crate::Store::fixed_memory_bytes).
    #[must_use]
    pub const fn fixed_memory_bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{ClockStamp, Command, ENVELOPE_FORMAT, Envelope, Proposal, Put, Store};

    /// The estimates from the snapshot and from the store, for 1,000 values of `len` bytes.
    fn estimates(len: usize) -> [u64; 2] {
        let put = |number: u32| {
            let (key, value) = (format!("key/{number}").into(), Some(Bytes::from(vec![7; len])));
            Command::Put(Put { key, value, lease: Some(0), want_previous: false })
        };
        let mut store = Store::new();
        for command in (0..1_000).map(put) {
            let envelope = Envelope {
                format: ENVELOPE_FORMAT,
                epoch: 1,
                stamp: ClockStamp { term: 1, time_ms: 1 },
                wall_ms: 1,
                proposal: Proposal::unattributed(command),
            };
            store.apply(envelope, 1);
        }
        let (mut walk, mut measure) = (store.snapshot_begin(), SnapshotMeasure::default());
        while let Some(chunk) = store.snapshot_next(&mut walk, 4_096) {
            measure.push(&chunk).expect("is sound");
        }
        [measure.fixed_memory_bytes(), store.fixed_memory_bytes()]
    }

    #[test]
    fn only_values_that_cannot_become_cold_count() {
        for (len, expected) in
            [(16, 100_000..200_000), (400, 480_000..600_000), (4_000, 100_000..250_000)]
        {
            let found = estimates(len);
            assert!(found.iter().all(|it| expected.contains(it)), "{len}: {found:?}");
        }
    }
}
