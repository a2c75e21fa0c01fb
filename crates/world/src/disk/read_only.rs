//! A read-only disk, to inspect the data of a stopped node.
//!
//! No call can create, change, rename or remove a file. So the data, which may be the only copy
//! left, is safe, and the directory may be on a file system that is mounted read-only. Syncs do
//! nothing and succeed. The number of bytes read is reported, for a progress bar.

use std::{io, path::Path, sync::Arc};

use bytes::Bytes;

use crate::disk::{Disk, DiskFuture, FileId, real::RealDisk};

/// Called with the number of bytes of each read.
pub type OnRead = Arc<dyn Fn(u64) + Send + Sync>;

/// A directory of the file system, read-only.
pub struct ReadOnlyDisk {
    disk: RealDisk,
    on_read: OnRead,
}

impl ReadOnlyDisk {
    /// Starts the thread for `directory`, which must exist. `on_read` is called with the length of
    /// each read.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(directory: &Path, thread_name: &'static str, on_read: OnRead) -> io::Result<Self> {
        Ok(Self { disk: RealDisk::start_reading(directory, thread_name)?, on_read })
    }
}

fn refused<T: Send + 'static>() -> DiskFuture<T> {
    let text = "the directory is open for reading only";
    Box::pin(async move { Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, text)) })
}

impl Disk for ReadOnlyDisk {
    fn create(&self, _name: &str) -> DiskFuture<FileId> {
        refused()
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        self.disk.open(name)
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.disk.close(file)
    }

    fn write_at(&self, _file: FileId, _offset: u64, _data: Bytes) -> DiskFuture<()> {
        refused()
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        let read = self.disk.read_at(file, offset, len);
        let on_read = Arc::clone(&self.on_read);
        Box::pin(async move {
            let bytes = read.await?;
            on_read(bytes.len() as u64);
            Ok(bytes)
        })
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.disk.length(file)
    }

    fn allocate(&self, _file: FileId, _len: u64) -> DiskFuture<()> {
        refused()
    }

    fn sync_data(&self, _file: FileId) -> DiskFuture<()> {
        Box::pin(async { Ok(()) })
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        Box::pin(async { Ok(()) })
    }

    fn rename(&self, _from: &str, _to: &str) -> DiskFuture<()> {
        refused()
    }

    fn remove(&self, _name: &str) -> DiskFuture<()> {
        refused()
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
    use std::sync::atomic::{AtomicU64, Ordering};

    #[tokio::test]
    async fn nothing_in_the_directory_can_be_changed() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("file"), b"what it holds").expect("is written");
        let read = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&read);
        let on_read: OnRead = Arc::new(move |bytes| {
            counter.fetch_add(bytes, Ordering::Relaxed);
        });
        let disk = ReadOnlyDisk::start(directory.path(), "test", on_read).expect("a thread");
        let file = disk.open("file").await.expect("opens");
        assert_eq!(disk.read_at(file, 8, 100).await.expect("reads"), "holds");
        assert_eq!(read.load(Ordering::Relaxed), 5);
        assert!(disk.create("other").await.is_err());
        assert!(disk.write_at(file, 0, Bytes::from_static(b"x")).await.is_err());
        assert!(disk.allocate(file, 100).await.is_err());
        assert!(disk.rename("file", "other").await.is_err());
        assert!(disk.remove("file").await.is_err());
        disk.sync_data(file).await.expect("nothing to do");
        assert_eq!(disk.list().await.expect("lists"), ["file"]);
        let content = std::fs::read(directory.path().join("file")).expect("reads");
        assert_eq!(content, b"what it holds");
    }
}
