//! Finds the files that were removed under a running storage.
//!
//! An open file can be written and read without a name, so no other call notices that a start would
//! not find it.

use std::{collections::BTreeSet, io};

use crate::{
    data_dir::inventory::NODE_RECORD_FILE, error::failure::StorageFailure, storage::Storage,
    values::value_file_name, wal::segment::segment_name,
};

/// A file that a start needs, by its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissingFile {
    /// A segment of the log.
    Segment(String),
    /// The newest snapshot.
    Snapshot(String),
    /// A value file.
    Values(String),
    /// The vote, or the record of the directory.
    Small(String),
}

impl MissingFile {
    fn name(&self) -> &str {
        let (Self::Segment(name) | Self::Snapshot(name) | Self::Values(name) | Self::Small(name)) =
            self;
        name
    }
}

impl Storage {
    /// The files that a start needs and the directory lacks. A spare segment that is missing is
    /// made again. If the whole directory is gone, nothing can be, and the storage fails.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn missing_files(&self) -> io::Result<Vec<MissingFile>> {
        self.drop_missing_spare().await;
        let mut missing = self.needed_files();
        let names = match self.shared().background_disk.list().await {
            Err(gone) if gone.kind() == io::ErrorKind::NotFound => {
                self.shared().fail(StorageFailure::file("list", "the directory", gone));
                return Ok(missing.into_iter().collect());
            }
            listed => listed?,
        };
        missing.retain(|file| names.iter().all(|name| name != file.name()));
        let mut confirmed = Vec::new();
        for file in missing {
            // A listing may overlook a file that is being replaced, and files go in the meantime.
            if self.is_missing(file.name()).await && self.needed_files().contains(&file) {
                confirmed.push(file);
            }
        }
        Ok(confirmed)
    }

    /// Gives up the spare segment if its file was removed.
    pub(super) async fn drop_missing_spare(&self) {
        let shared = self.shared();
        let Some(id) = shared.state().spare.as_ref().map(|spare| spare.id) else { return };
        if self.is_missing(&segment_name(id)).await {
            let spare = shared.state().spare.take_if(|spare| spare.id == id);
            drop(spare.map(|spare| shared.log_disk.close(spare.file)));
            shared.wake_preallocator.notify_one();
        }
    }

    async fn is_missing(&self, name: &str) -> bool {
        let disk = &self.shared().background_disk;
        let opened = disk.open(name).await.map(|file| drop(disk.close(file)));
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    fn needed_files(&self) -> BTreeSet<MissingFile> {
        let mut files = BTreeSet::from([MissingFile::Small(NODE_RECORD_FILE.to_owned())]);
        files.extend(self.snapshot().map(|info| MissingFile::Snapshot(info.file_name)));
        let value_files = self.value_files().all().into_iter().filter(|file| !file.is_retired());
        files.extend(value_files.map(|file| MissingFile::Values(value_file_name(file.id()))));
        let state = self.shared().state();
        files.extend(state.segments.iter().map(|it| MissingFile::Segment(segment_name(it.id))));
        files.insert(MissingFile::Small(state.vote_file_name.clone()));
        files
    }
}
