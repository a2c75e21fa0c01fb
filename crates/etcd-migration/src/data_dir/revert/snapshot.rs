//! Writes the store of a stopped node as `etcdctl snapshot save` would get it.

use std::io::{self, Write};

use mainstay_kv::{HistoryIterator, HistoryVersion, LoadedValues, Store};
use mainstay_replica::values::load::load_values;
use sha2::{Digest as _, Sha256};

use crate::db_file::writer::{DatabaseLayoutPlanner, DatabaseMetadata, DatabaseWriter};

/// The logical bytes of the versions that are in memory at a time.
const SLICE_BYTES: u64 = 1024 * 1024;

/// Writes the database and its hash to `file`, and returns the hash. Members with the same keys,
/// history, leases and users write the same bytes, wherever their logs end.
///
/// # Errors
/// A value cannot be read, or the file cannot be written.
pub async fn write_snapshot(store: &mut Store, file: &mut dyn Write) -> io::Result<[u8; 32]> {
    let (mut first, mut second) = (store.history_begin(), store.history_begin());
    // A restore replaces the position in the log.
    let mut planner = DatabaseLayoutPlanner::new(DatabaseMetadata::new(&first, 1, 1));
    while next(store, &mut first, |version| planner.version(version)).await? {}
    let (plan, metadata) = planner.finish();

    let (mut writer, mut hash) = (DatabaseWriter::new(plan, metadata), Sha256::new());
    let mut write = |bytes: Vec<u8>| {
        hash.update(&bytes);
        file.write_all(&bytes)
    };
    while next(store, &mut second, |version| writer.version(version)).await? {
        write(writer.take())?;
    }
    while writer.some_leases() {
        write(writer.take())?;
    }
    let unplanned = |_mismatch| io::Error::other("the snapshot came out other than planned");
    write(writer.finish().map_err(unplanned)?)?;
    let hash: [u8; 32] = hash.finalize().into();
    file.write_all(&hash)?;
    Ok(hash)
}

/// Visits the next versions; returns whether there were any.
async fn next(
    store: &Store,
    walk: &mut HistoryIterator,
    mut visit: impl FnMut(HistoryVersion<'_>),
) -> io::Result<bool> {
    let mut loaded = LoadedValues::new();
    loop {
        match store.history_next_with(walk, SLICE_BYTES, &loaded, &mut visit) {
            Ok(visited) => return visited.map_err(io::Error::other),
            Err(missing) => loaded.merge(load_values(&missing).await.map_err(io::Error::other)?),
        }
    }
}
