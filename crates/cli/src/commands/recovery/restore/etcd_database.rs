//! Reads a database file of etcd as the state to restore.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path, sync::Arc};

use mainstay_disaster_recovery::{
    ProgressReporter, SavedFileError, SavedFileKind, SnapshotFileContent, TrimValues,
};
use mainstay_etcd_migration::{DatabaseSource, SavedDatabase};
use mainstay_node::LogPosition;

pub(super) fn read(
    path: &Path,
    file: File,
    len: u64,
    trim: TrimValues<'_>,
    progress: &Arc<dyn ProgressReporter>,
) -> Result<SnapshotFileContent, SavedFileError> {
    let source = &mut EtcdDatabaseFile { file, progress: Arc::clone(progress) };
    let (database, omitted) = SavedDatabase::read_trimming(source, len, trim).map_err(|fault| {
        let path = path.to_path_buf();
        if fault.is_of_another_file() {
            SavedFileError::Foreign { path }
        } else {
            SavedFileError::Etcd { path, fault: fault.into() }
        }
    })?;
    let SavedDatabase { store, index, term, had_authentication, had_hash } = database;
    Ok(SnapshotFileContent {
        store,
        last: LogPosition { index, term },
        kind: SavedFileKind::Etcd { had_hash, had_authentication },
        cluster_id: 0,
        epoch: 0,
        omitted,
    })
}

/// A database file that reports the progress of reading it.
struct EtcdDatabaseFile {
    file: File,
    progress: Arc<dyn ProgressReporter>,
}

impl DatabaseSource for EtcdDatabaseFile {
    type Error = io::Error;

    fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)?;
        self.progress.advance(buffer.len() as u64);
        Ok(())
    }
}
