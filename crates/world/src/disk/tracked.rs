//! A disk that knows which files are open through it, so that they can be closed when their users
//! are gone but the process goes on.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::disk::{Disk, DiskFuture, FileId};

/// Passes every call on to another disk.
pub struct TrackedDisk {
    disk: Arc<dyn Disk>,
    open: Arc<Mutex<BTreeSet<FileId>>>,
}

impl TrackedDisk {
    /// Tracks the files that are opened on `disk` through the result.
    #[must_use]
    pub fn over(disk: &Arc<dyn Disk>) -> Arc<Self> {
        Arc::new(Self { disk: Arc::clone(disk), open: Arc::default() })
    }

    /// Closes all files that are still open, and returns when every earlier call has been executed.
    pub async fn close_all(&self) {
        let open = std::mem::take(&mut *self.open.lock());
        for file in open {
            drop(self.disk.close(file));
        }
        // Calls are executed in order, so only the completion of this one matters.
        drop(self.disk.free_bytes().await);
    }

    fn track(&self, opening: DiskFuture<FileId>) -> DiskFuture<FileId> {
        let open = Arc::clone(&self.open);
        Box::pin(async move {
            let file = opening.await?;
            open.lock().insert(file);
            Ok(file)
        })
    }
}

impl Disk for TrackedDisk {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        self.track(self.disk.create(name))
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        self.track(self.disk.open(name))
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.open.lock().remove(&file);
        self.disk.close(file)
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.disk.write_at(file, offset, data)
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.disk.read_at(file, offset, len)
    }

    fn bypass_cache(&self, file: FileId) {
        self.disk.bypass_cache(file);
    }

    fn read_unordered(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.disk.read_unordered(file, offset, len)
    }

    fn read_cached(&self, file: FileId, offset: u64, len: usize) -> Option<Bytes> {
        self.disk.read_cached(file, offset, len)
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.disk.length(file)
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.disk.allocate(file, len)
    }

    fn reserve(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.disk.reserve(file, len)
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.disk.sync_data(file)
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.disk.sync_directory()
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        self.disk.remove(name)
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.disk.list()
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        self.disk.free_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::real::RealDisk;

    #[tokio::test]
    async fn only_its_own_files_are_closed_and_earlier_calls_are_done_by_then() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "disk").expect("starts"));
        let tracked = TrackedDisk::over(&disk);
        let other = disk.create("other").await.expect("creates");
        let own = tracked.create("own").await.expect("creates");
        drop(tracked.write_at(own, 0, Bytes::from_static(b"last")));
        tracked.close_all().await;
        assert_eq!(std::fs::read(directory.path().join("own")).expect("is there"), b"last");
        assert!(disk.length(own).await.is_err() && disk.length(other).await.is_ok());
    }
}
