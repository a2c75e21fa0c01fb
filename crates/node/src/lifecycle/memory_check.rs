//! Refuses a start whose store cannot fit into the memory limit, before the system ends the process.

use std::{fs, path::Path, sync::Arc};

use mainstay_consensus::StartError;
use mainstay_kv::SnapshotMeasure;
use mainstay_service::FIXED_MEMORY_PERCENT;
use mainstay_storage::{OfflineReader, is_snapshot_file};
use mainstay_world::ReadOnlyDisk;

const MIB: u64 = 1024 * 1024;

/// The memory of a node with an empty store.
const PROCESS_BYTES: u64 = 32 * MIB;

/// No store takes more than this multiple of its snapshot, so most starts need not measure it.
const SNAPSHOT_FACTOR_MAX: u64 = 8;

#[derive(Debug, thiserror::Error)]
#[error(
    "the keys, index and small values of its store need about {store_mib} MiB of memory, and the \
     process may use {limit_mib} MiB; nothing was changed: give it at least {start_mib} MiB to \
     start, and {write_mib} MiB to accept writes"
)]
struct TooLittleMemory {
    store_mib: u64,
    limit_mib: u64,
    start_mib: u64,
    write_mib: u64,
}

/// Compares the newest snapshot in `data_dir` with `limit`, and changes nothing.
pub(super) async fn check(data_dir: &Path, limit: Option<u64>) -> Result<(), StartError> {
    let at_most = largest_snapshot_bytes(data_dir).saturating_mul(SNAPSHOT_FACTOR_MAX);
    let Some(limit) = limit.filter(|limit| at_most > limit.saturating_sub(PROCESS_BYTES)) else {
        return Ok(());
    };
    match measure(data_dir).await.and_then(|bytes| shortage(bytes, limit)) {
        Some(shortage) => Err(StartError::Preparation(Box::new(shortage))),
        None => Ok(()),
    }
}

fn largest_snapshot_bytes(data_dir: &Path) -> u64 {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let snapshots = entries.filter(|entry| is_snapshot_file(&entry.file_name().to_string_lossy()));
    snapshots.filter_map(|entry| Some(entry.metadata().ok()?.len())).max().unwrap_or(0)
}

/// `None` if the directory cannot be read: the start then reports or repairs that.
async fn measure(data_dir: &Path) -> Option<u64> {
    let disk = ReadOnlyDisk::start(data_dir, "memory-check", Arc::new(|_bytes| ())).ok()?;
    let directory = OfflineReader::open(Arc::new(disk)).await.ok()?;
    let mut reader = directory.snapshot_reader().await.ok()??;
    let mut measure = SnapshotMeasure::default();
    while let Some(chunk) = reader.next().await.ok()? {
        measure.push(&chunk).ok()?;
    }
    Some(measure.fixed_memory_bytes())
}

fn shortage(store_bytes: u64, limit: u64) -> Option<TooLittleMemory> {
    let start_bytes = store_bytes + PROCESS_BYTES;
    (start_bytes > limit).then(|| TooLittleMemory {
        store_mib: store_bytes.div_ceil(MIB),
        limit_mib: limit / MIB,
        start_mib: start_bytes.div_ceil(MIB),
        write_mib: (start_bytes * 100 / FIXED_MEMORY_PERCENT).div_ceil(MIB),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_below_the_index_is_refused_with_the_size_that_is_needed() {
        assert!(shortage(200 * MIB, 256 * MIB).is_none());
        let refusal = shortage(368 * MIB, 256 * MIB).expect("does not fit").to_string();
        for words in ["368 MiB", "256 MiB", "nothing was changed", "400 MiB to start", "1000 MiB"] {
            assert!(refusal.contains(words), "{refusal}");
        }
    }
}
