//! The probe: a small file that is written when the disk is idle, to check that the disk responds.
//!
//! It only finds a fault before a write does: a write that hangs is noticed by its own age. So the
//! probe becomes rarer while the disk stays idle and well.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{Disk, ErrorClass, FileId, Instant, aligned};

use crate::{disk::SECTOR_LEN, error::failure::StorageFailure};

/// The file's name.
pub(crate) const PROBE: &str = "probe";

/// After a probe that took this long, the next one is not put off.
const SLOW: Duration = Duration::from_millis(100);

/// The probe of a running node.
pub(crate) struct DiskProbe {
    disk: Arc<dyn Disk>,
    /// `None` after a failed write or sync: that file is not used again.
    file: Option<FileId>,
    /// The probes in a row that passed quickly, without another write in between.
    passed: u32,
}

impl DiskProbe {
    /// Opens the file, or creates it.
    pub(crate) async fn open(disk: Arc<dyn Disk>, exists: bool) -> io::Result<Self> {
        let file = if exists { disk.open(PROBE).await? } else { disk.create(PROBE).await? };
        if let Err(error) = disk.allocate(file, SECTOR_LEN as u64).await {
            drop(disk.close(file));
            return Err(error);
        }
        Ok(Self { disk, file: Some(file), passed: 0 })
    }

    /// The time without a write after which the next probe is due; `None` if the probe is off.
    pub(crate) fn pause(&self, shortest: Duration, longest: Option<Duration>) -> Option<Duration> {
        let pause = shortest.saturating_mul(2_u32.saturating_pow(self.passed));
        let longest = longest?;
        if pause < longest || longest <= shortest {
            return Some(pause.min(longest));
        }
        // All nodes probe together, so that a leader does not hand over to a node whose disk hangs
        // for the same reason but has not been probed yet.
        let now = Instant::now();
        Some(aligned(now + longest, longest).since(now))
    }

    /// Returns to the shortest pause, since something else is written.
    pub(crate) const fn note_write(&mut self) {
        self.passed = 0;
    }

    /// Writes and syncs a sector.
    ///
    /// # Errors
    /// If the disk fails. A full disk or a shortage of descriptors or memory is not an error.
    pub(crate) async fn check(&mut self) -> Result<(), StorageFailure> {
        let Some(file) = self.file else { return self.replace().await };
        let (started, passed) = (Instant::now(), std::mem::take(&mut self.passed));
        let written = self.disk.write_at(file, 0, Bytes::from_static(&[0; SECTOR_LEN]));
        let synced = self.disk.sync_data(file).await;
        let outcome = match (written.await, synced) {
            (Ok(()), Ok(())) => {
                self.passed = if started.elapsed() < SLOW { passed.saturating_add(1) } else { 0 };
                return Ok(());
            }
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
