//! The disk: one directory with flat names, positional reads and writes, and two kinds of sync.
//!
//! The trait is deliberately small, because a simulated disk must be able to inject faults into all
//! of it. A call is *submitted when it is made*, not when its future is first polled, and the calls
//! on one disk value are executed in order. So a caller can submit a write and its sync together
//! and wait once. Dropping a future does not cancel the call.
//!
//! The content of a file is durable after [`Disk::sync_data`] on it has returned; its name
//! (created, renamed or removed) after [`Disk::sync_directory`] has returned. Nothing else is
//! durable. After a failed sync, the state of the file is unknown: it must not be written or synced
//! again (Rebello et al., "Can Applications Recover from fsync Failures?", 2020).

pub(crate) mod data_dir_lock;
mod directory;
pub(crate) mod interposed;
pub(crate) mod ownership;
mod paced_removal;
pub(crate) mod read_only;
pub(crate) mod real;
pub(crate) mod space;
pub(crate) mod tracked;

use std::{future::Future, io, pin::Pin};

use bytes::Bytes;

/// The future of a call that is already submitted.
pub type DiskFuture<T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// An open file; valid only for the [`Disk`] value that returned it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

/// One directory of files. Names are plain file names without separators.
///
/// Errors are those of the operating system, with `raw_os_error` set if available. Callers use
/// [`ErrorClass`](crate::ErrorClass) to distinguish temporary errors from a failing disk.
pub trait Disk: Send + Sync + 'static {
    /// Creates an empty file for reading and writing; `AlreadyExists` if the name is taken.
    fn create(&self, name: &str) -> DiskFuture<FileId>;

    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> DiskFuture<FileId>;

    /// Closes a file, without syncing it.
    fn close(&self, file: FileId) -> DiskFuture<()>;

    /// Writes all of `data` at `offset`, extending the file if needed.
    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()>;

    /// Reads up to `len` bytes from `offset`; fewer only at the end of the file.
    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes>;

    /// Makes [`Self::read_at`] of this open file reach the device, if the file system has direct
    /// I/O. The file must only be read from then on. Nothing waits for it, and it cannot fail.
    fn bypass_cache(&self, _file: FileId) {}

    /// As [`Self::read_at`], for data whose write has returned: the read need not wait for earlier
    /// calls.
    fn read_unordered(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.read_at(file, offset, len)
    }

    /// Reads exactly `len` bytes in the caller's thread, if that needs no I/O because they are in the
    /// page cache.
    fn read_cached(&self, _file: FileId, _offset: u64, _len: usize) -> Option<Bytes> {
        None
    }

    /// The length of the file in bytes.
    fn length(&self, file: FileId) -> DiskFuture<u64>;

    /// Extends the file to `len` bytes of zeros, with allocated and written blocks. Later writes in
    /// this range need no new space, and syncing them needs no metadata update. Call it before any
    /// write. On a copy-on-write file system, later writes need new space anyway, so they or their
    /// sync can still find the disk full.
    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()>;

    /// As [`Self::allocate`], but the blocks need not be written: the file reads as zeros, and a
    /// sync of later writes also updates its metadata.
    fn reserve(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.allocate(file, len)
    }

    /// Makes the file's content durable (`fdatasync`).
    fn sync_data(&self, file: FileId) -> DiskFuture<()>;

    /// Makes created, renamed and removed names durable.
    fn sync_directory(&self) -> DiskFuture<()>;

    /// Renames a file, replacing the target.
    fn rename(&self, from: &str, to: &str) -> DiskFuture<()>;

    /// Removes a file; `NotFound` if there is none. While there is plenty of space, that of a large
    /// file may be freed a few seconds later.
    fn remove(&self, name: &str) -> DiskFuture<()>;

    /// The names of all files, sorted.
    fn list(&self) -> DiskFuture<Vec<String>>;

    /// The free space in bytes.
    fn free_bytes(&self) -> DiskFuture<u64>;
}
