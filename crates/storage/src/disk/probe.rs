//! The probe: a small file that is written when the disk is idle, to check that the disk responds.
//!
//! It only finds a fault before a write does: a write that hangs is noticed by its own age. So the
//! probe becomes rarer while the disk stays idle and well, and then mostly reads the file from the
//! device, which wears no flash memory.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{Disk, ErrorClass, FileId, Instant, aligned};

use crate::{disk::SECTOR_LEN, error::failure::StorageFailure};

/// The file's name.
pub(crate) const PROBE: &str = "probe";

/// After a probe that took this long, the next one is not put off.
const SLOW: Duration = Duration::from_millis(100);

/// At its longest pause the probe writes this often, to find a disk that has become read-only.
const WRITE_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The probe of a running node.
pub(crate) struct DiskProbe {
    disk: Arc<dyn Disk>,
    /// `None` after a failed write or sync: that file is not used again.
    file: Option<FileId>,
    /// The probes in a row that passed quickly, without another write in between.
    passed: u32,
    written_at: Instant,
}

impl DiskProbe {
    /// Opens the file, or creates it.
    pub(crate) async fn open(disk: Arc<dyn Disk>, exists: bool) -> io::Result<Self> {
        let file = if exists { disk.open(PROBE).await? } else { disk.create(PROBE).await? };
        if let Err(error) = disk.allocate(file, SECTOR_LEN as u64).await {
            drop(disk.close(file));
            return Err(error);
        }
        Ok(Self { disk, file: Some(file), passed: 0, written_at: Instant::now() })
    }

    /// The time without a write after which the next probe is due; `None` if the probe is off.
    pub(crate) fn pause(&self, shortest: Duration, longest: Option<Duration>) -> Option<Duration> {
        let pause = self.doubled(shortest);
        let longest = longest?;
        if pause < longest || longest <= shortest {
            return Some(pause.min(longest));
        }
        // All nodes probe together, so that a leader does not hand over to a node whose disk hangs
        // for the same reason but has not been probed yet.
        let now = Instant::now();
        Some(aligned(now + longest, longest).since(now))
    }

    fn doubled(&self, shortest: Duration) -> Duration {
        shortest.saturating_mul(2_u32.saturating_pow(self.passed))
    }

    /// Returns to the shortest pause, since something else is written.
    pub(crate) const fn note_write(&mut self) {
        self.passed = 0;
    }

    /// Checks the disk, after a [pause](Self::pause) between `shortest` and `longest`.
    ///
    /// # Errors
    /// If the disk fails. A full disk or a shortage of descriptors or memory is not an error.
    pub(crate) async fn check(
        &mut self,
        shortest: Duration,
        longest: Option<Duration>,
    ) -> Result<(), StorageFailure> {
        let is_resting =
            longest.is_some_and(|longest| shortest < longest && longest <= self.doubled(shortest));
        let started = Instant::now();
        // A read that fails or is slow is no verdict: the write decides.
        if is_resting
            && self.written_at.elapsed() < WRITE_INTERVAL
            && self.read().await.is_ok()
            && started.elapsed() < SLOW
        {
            return Ok(());
        }
        self.written_at = Instant::now();
        self.write().await
    }

    /// Reads the sector past the page cache.
    async fn read(&self) -> io::Result<()> {
        let file = self.disk.open(PROBE).await?;
        self.disk.bypass_cache(file);
        let read = self.disk.read_at(file, 0, SECTOR_LEN).await;
        drop(self.disk.close(file));
        read.map(drop)
    }

    /// Writes and syncs a sector.
    async fn write(&mut self) -> Result<(), StorageFailure> {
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
