//! A disk with an interposer, which lets each call pass, fail or wait.
//!
//! It is for tests and measurements that need faults on a real disk: a disk that hangs, is full or
//! fails. It injects no faults by itself, and production nodes do not use it.

use std::{future::Future, io, pin::Pin, sync::Arc};

use bytes::Bytes;

use crate::disk::{Disk, DiskFuture, FileId};

/// The kind of a disk call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskCall {
    /// [`Disk::create`], [`Disk::open`], [`Disk::close`], [`Disk::rename`] or [`Disk::remove`].
    Name,
    /// [`Disk::read_at`], [`Disk::length`] or [`Disk::list`].
    Read,
    /// [`Disk::write_at`] or [`Disk::allocate`].
    Write,
    /// [`Disk::sync_data`].
    SyncData,
    /// [`Disk::sync_directory`].
    SyncDirectory,
    /// [`Disk::free_bytes`]; if the interposer fails it with `StorageFull`, the result is 0.
    FreeBytes,
}

/// What to do with a call.
pub enum DiskIntervention {
    /// Pass the call to the disk.
    Pass,
    /// Return this error without calling the disk.
    Fail(io::Error),
    /// Pass the call to the disk, but return its result only after this future completes.
    Wait(Pin<Box<dyn Future<Output = ()> + Send>>),
}

/// Decides what to do with each call, at the time of the call.
pub trait DiskInterposer: Send + Sync + 'static {
    /// What to do with this call.
    fn intervene(&self, call: DiskCall) -> DiskIntervention;
}

/// A disk that asks an [`DiskInterposer`] whether each call passes, fails or waits.
pub struct InterposedDisk<I> {
    disk: Arc<dyn Disk>,
    interposer: I,
}

impl<I: DiskInterposer> InterposedDisk<I> {
    /// Puts `interposer` in front of `disk`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, interposer: I) -> Self {
        Self { disk, interposer }
    }

    fn call<T: Send + 'static>(
        &self,
        call: DiskCall,
        make: impl FnOnce(&dyn Disk) -> DiskFuture<T>,
    ) -> DiskFuture<T> {
        match self.interposer.intervene(call) {
            DiskIntervention::Pass => make(self.disk.as_ref()),
            DiskIntervention::Fail(error) => Box::pin(std::future::ready(Err(error))),
            DiskIntervention::Wait(wait) => {
                let done = make(self.disk.as_ref());
                Box::pin(async move {
                    wait.await;
                    done.await
                })
            }
        }
    }
}

impl<I: DiskInterposer> Disk for InterposedDisk<I> {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        self.call(DiskCall::Name, |disk| disk.create(name))
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        self.call(DiskCall::Name, |disk| disk.open(name))
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.call(DiskCall::Name, |disk| disk.close(file))
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.call(DiskCall::Write, |disk| disk.write_at(file, offset, data))
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.call(DiskCall::Read, |disk| disk.read_at(file, offset, len))
    }

    fn bypass_cache(&self, file: FileId) {
        self.disk.bypass_cache(file);
    }

    fn read_unordered(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.call(DiskCall::Read, |disk| disk.read_unordered(file, offset, len))
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.call(DiskCall::Read, |disk| disk.length(file))
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.call(DiskCall::Write, |disk| disk.allocate(file, len))
    }

    fn reserve(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.call(DiskCall::Write, |disk| disk.reserve(file, len))
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.call(DiskCall::SyncData, |disk| disk.sync_data(file))
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.call(DiskCall::SyncDirectory, Disk::sync_directory)
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        self.call(DiskCall::Name, |disk| disk.rename(from, to))
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        self.call(DiskCall::Name, |disk| disk.remove(name))
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.call(DiskCall::Read, Disk::list)
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        let free = self.call(DiskCall::FreeBytes, Disk::free_bytes);
        Box::pin(async move {
            match free.await {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(0),
                free => free,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;
    use crate::disk::real::RealDisk;

    /// Writes fail because the disk is full; syncs wait until they are released.
    struct FullAndSlow(watch::Receiver<bool>);

    impl DiskInterposer for FullAndSlow {
        fn intervene(&self, call: DiskCall) -> DiskIntervention {
            match call {
                DiskCall::Write | DiskCall::FreeBytes => {
                    DiskIntervention::Fail(io::ErrorKind::StorageFull.into())
                }
                DiskCall::SyncData => {
                    let mut go_on = self.0.clone();
                    DiskIntervention::Wait(Box::pin(async move {
                        drop(go_on.wait_for(|go_on| *go_on).await);
                    }))
                }
                _ => DiskIntervention::Pass,
            }
        }
    }

    #[tokio::test]
    async fn calls_pass_fail_or_wait_as_the_interposer_decides() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk: Arc<dyn Disk> =
            Arc::new(RealDisk::start(directory.path(), "disk").expect("starts"));
        let (go_on, waiting) = watch::channel(false);
        let disk = InterposedDisk::new(disk, FullAndSlow(waiting));
        let file = disk.create("a").await.expect("creates");
        let refused = disk.write_at(file, 0, Bytes::from_static(b"x")).await;
        assert_eq!(refused.expect_err("full").kind(), io::ErrorKind::StorageFull);
        assert_eq!(disk.length(file).await.expect("reads"), 0, "it got to the disk");
        assert_eq!(disk.free_bytes().await.expect("tells"), 0);
        let mut sync = disk.sync_data(file);
        tokio::select! {
            biased;
            _ended = &mut sync => panic!("the sync did not wait"),
            () = tokio::task::yield_now() => {}
        }
        go_on.send_replace(true);
        sync.await.expect("syncs");
    }
}
