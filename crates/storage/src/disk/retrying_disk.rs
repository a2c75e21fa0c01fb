//! Waiting out a shortage of descriptors or memory.
//!
//! Such an error is temporary and says nothing about the disk. [`RetryingDisk`] retries calls that
//! only read and those that open or create a file. It never retries a write, a sync, a rename or a
//! removal: the effect of a failed one is unknown, so its caller starts over with a new file.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_resilience::Backoff;
use mainstay_world::{Disk, DiskFuture, ErrorClass, FileId, Instant, sleep};

/// How long a shortage is tolerated; after that, a restart has to free the resources.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
/// The first and the longest pause between retries; the pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Backoff and time limit for transient errors, from the first failed call to the next success.
#[derive(Debug)]
pub(crate) struct TransientRetry {
    since: Option<Instant>,
    backoff: Backoff,
    was_logged: bool,
}

impl Default for TransientRetry {
    fn default() -> Self {
        Self { since: None, backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX), was_logged: false }
    }
}

impl TransientRetry {
    /// Starts the time limit now, even if no call has failed yet.
    pub(crate) fn from_now() -> Self {
        Self { since: Some(Instant::now()), ..Self::default() }
    }

    /// Whether to retry after `error`: it is temporary, and the shortage has not lasted too long.
    pub(crate) fn should_retry(&mut self, error: &io::Error) -> bool {
        if ErrorClass::of(error) != ErrorClass::Transient {
            return false;
        }
        if !std::mem::replace(&mut self.was_logged, true) {
            tracing::warn!(%error, "the process lacks descriptors or memory; trying again");
        }
        self.since.get_or_insert_with(Instant::now).elapsed() < RETRY_TIME_MAX
    }

    /// As [`Self::should_retry`], but first pauses before the next attempt.
    pub(crate) async fn pause_for_retry(&mut self, error: &io::Error) -> bool {
        let allows = self.should_retry(error);
        if allows {
            sleep(self.backoff.advance()).await;
        }
        allows
    }
}

/// A disk that retries reading, opening and creating files while descriptors or memory are short.
pub(crate) struct RetryingDisk(Arc<dyn Disk>);

impl RetryingDisk {
    pub(crate) fn over(disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Self(disk))
    }

    /// Submits a call at once, and retries it while a shortage makes it fail.
    fn repeat<T: Send + 'static>(
        &self,
        call: impl Fn(&dyn Disk) -> DiskFuture<T> + Send + Sync + 'static,
    ) -> DiskFuture<T> {
        let disk = Arc::clone(&self.0);
        let first = call(disk.as_ref());
        Box::pin(async move {
            let mut outcome = first.await;
            let mut retry = TransientRetry::default();
            while let Err(error) = &outcome
                && retry.pause_for_retry(error).await
            {
                outcome = call(disk.as_ref()).await;
            }
            outcome
        })
    }
}

impl Disk for RetryingDisk {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        let (disk, name) = (Arc::clone(&self.0), name.to_owned());
        let first = disk.create(&name);
        Box::pin(async move {
            let mut created = first.await;
            let mut retry = TransientRetry::default();
            while let Err(error) = &created
                && retry.pause_for_retry(error).await
            {
                created = match disk.create(&name).await {
                    // A failed attempt created the file: nobody else creates files with these
                    // names.
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                        disk.open(&name).await
                    }
                    created => created,
                };
            }
            created
        })
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.repeat(move |disk| disk.open(&name))
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.0.close(file)
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.0.write_at(file, offset, data)
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.repeat(move |disk| disk.read_at(file, offset, len))
    }

    fn bypass_cache(&self, file: FileId) {
        self.0.bypass_cache(file);
    }

    fn read_unordered(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.repeat(move |disk| disk.read_unordered(file, offset, len))
    }

    fn read_cached(&self, file: FileId, offset: u64, len: usize) -> Option<Bytes> {
        self.0.read_cached(file, offset, len)
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.repeat(move |disk| disk.length(file))
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.0.allocate(file, len)
    }

    fn reserve(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.0.reserve(file, len)
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.0.sync_data(file)
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.0.sync_directory()
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        self.0.remove(name)
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.repeat(Disk::list)
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        self.repeat(Disk::free_bytes)
    }
}
