//! The probe: a small file that is written when the disk is idle, to check that the disk responds.

use std::{io, sync::Arc};

use bytes::Bytes;
use mainstay_world::{Disk, ErrorClass, FileId};

use crate::{disk::SECTOR_LEN, error::failure::StorageFailure};

/// The file's name.
pub(crate) const PROBE: &str = "probe";

/// The probe of a running node.
pub(crate) struct DiskProbe {
    disk: Arc<dyn Disk>,
    /// `None` after a failed write or sync: that file is not used again.
    file: Option<FileId>,
}

impl DiskProbe {
    /// Opens the file, or creates it.
    pub(crate) async fn open(disk: Arc<dyn Disk>, exists: bool) -> io::Result<Self> {
        let file = if exists { disk.open(PROBE).await? } else { disk.create(PROBE).await? };
        if let Err(error) = disk.allocate(file, SECTOR_LEN as u64).await {
            drop(disk.close(file));
            return Err(error);
        }
        Ok(Self { disk, file: Some(file) })
    }

    /// Writes and syncs a sector.
    ///
    /// # Errors
    /// If the disk fails. A full disk or a shortage of descriptors or memory is not an error.
    pub(crate) async fn check(&mut self) -> Result<(), StorageFailure> {
        let Some(file) = self.file else { return self.replace().await };
        let written = self.disk.write_at(file, 0, Bytes::from_static(&[0; SECTOR_LEN]));
        let synced = self.disk.sync_data(file).await;
        let outcome = match (written.await, synced) {
            (Ok(()), Ok(())) => return Ok(()),
            (Err(error), _) => ignore_retryable(error, |e| StorageFailure::write(PROBE, 0, e)),
            (Ok(()), Err(error)) => ignore_retryable(error, |e| StorageFailure::sync(PROBE, e)),
        };
        self.file = None;
        drop(self.disk.close(file));
        outcome
    }

    /// Creates a new file in place of one that failed.
    async fn replace(&mut self) -> Result<(), StorageFailure> {
        // The file may be missing if an earlier attempt got this far.
        let _removed = self.disk.remove(PROBE).await;
        match Self::open(Arc::clone(&self.disk), false).await {
            Ok(probe) => {
                *self = probe;
                Ok(())
            }
            Err(error) => ignore_retryable(error, |e| StorageFailure::file("make", PROBE, e)),
        }
    }
}

fn ignore_retryable(
    error: io::Error,
    failure: impl FnOnce(io::Error) -> StorageFailure,
) -> Result<(), StorageFailure> {
    match ErrorClass::of(&error) {
        ErrorClass::Full | ErrorClass::Transient => Ok(()),
        ErrorClass::Permanent => Err(failure(error)),
    }
}
