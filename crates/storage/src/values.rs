//! Value files: the values of the store that are not in memory.
//!
//! `values-<id>` is a file header and then batches of bytes, each from a sector boundary. The file
//! has no structure of its own: the layers above know the place, the length and the digest of each
//! value. A batch is durable before its place is known, so nothing refers to unsynced bytes.
//!
//! A file is removed when the last reference to it is dropped: that of a [`ValueExtent`], of its
//! writer, or of a snapshot that was replaced. The file of a snapshot that may be the newest one on
//! disk is never removed. What a crash leaves unreferenced is removed at the next start.

pub(crate) mod writer;

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileKind};
use mainstay_world::{Disk, FileId};
use tokio::sync::Semaphore;

use crate::{
    error::{corruption::CorruptionKind, open::OpenError},
    identity::Identity,
};

const PREFIX: &str = "values-";

/// The newest format of value files that this program can read; it writes this format.
const VALUES_FORMAT: u16 = 1;

/// The reads that wait for the disk at the same time, each on a thread.
const DISK_READS_MAX: usize = 16;

type OnUnreadable = Box<dyn Fn(&str, u64) + Send + Sync>;

/// The value files of a directory. Clones are handles to the same files.
#[derive(Clone)]
pub struct ValueFiles(Arc<Shared>);

struct Shared {
    disk: Arc<dyn Disk>,
    identity: Identity,
    files: Mutex<BTreeMap<u64, Weak<ValueFile>>>,
    /// Above the ids of all value files in the directory.
    next_id: AtomicU64,
    /// Set when the directory may have another owner: no file is created or removed any more.
    is_closed: AtomicBool,
    disk_reads: Semaphore,
    on_unreadable: OnceLock<OnUnreadable>,
    cached_reads_total: AtomicU64,
    disk_reads_total: AtomicU64,
}

/// One open value file.
pub struct ValueFile {
    shared: Arc<Shared>,
    id: u64,
    handle: FileId,
    /// The durable length.
    bytes: AtomicU64,
    /// The sum of its extents.
    live_bytes: AtomicU64,
    /// The snapshots that refer to it and may be the newest one on disk, or still have a reader.
    snapshots: AtomicU64,
    is_being_written: AtomicBool,
}

/// Bytes of a value file that are in use; the file exists as long as this does.
#[derive(Debug)]
pub struct ValueExtent {
    file: Arc<ValueFile>,
    len: u32,
}

/// The size and the use of the value files of a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ValueFileStats {
    /// The number of files.
    pub files: u64,
    /// The sum of their lengths.
    pub bytes: u64,
    /// Reads that the page cache served at once, since the start.
    pub cached_reads: u64,
    /// Reads that were left to a thread, since the start.
    pub disk_reads: u64,
}

/// The name of the value file with this id.
#[must_use]
pub fn value_file_name(id: u64) -> String {
    format!("{PREFIX}{id:020}")
}

/// The id of the value file with this name.
#[must_use]
pub fn value_file_id(name: &str) -> Option<u64> {
    let id = name.strip_prefix(PREFIX)?.parse().ok()?;
    (value_file_name(id) == name).then_some(id)
}

impl ValueFiles {
    /// For a directory that has no value files yet, or only some with ids below `next_id`.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, identity: Identity, next_id: u64) -> Self {
        Self(Arc::new(Shared {
            disk,
            identity,
            files: Mutex::default(),
            next_id: AtomicU64::new(next_id),
            is_closed: AtomicBool::new(false),
            disk_reads: Semaphore::new(DISK_READS_MAX),
            on_unreadable: OnceLock::new(),
            cached_reads_total: AtomicU64::new(0),
            disk_reads_total: AtomicU64::new(0),
        }))
    }

    /// For a directory in which nothing may be created or removed.
    pub(crate) fn read_only(disk: Arc<dyn Disk>, identity: Identity) -> Self {
        let files = Self::new(disk, identity, u64::MAX);
        files.close();
        files
    }

    /// Opens a file that a durable snapshot refers to, which had `len` bytes then. It reads the
    /// header and no value.
    pub(crate) async fn open(&self, id: u64, len: u64) -> Result<Arc<ValueFile>, OpenError> {
        let (disk, name) = (&self.0.disk, value_file_name(id));
        let handle = disk.open(&name).await.map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => OpenError::damaged(&name, 0, CorruptionKind::ValuesMissing),
            _ => OpenError::file("open", &name, source),
        })?;
        let file = self.register(id, handle, 1);
        let failed = |source| OpenError::file("read", &name, source);
        let found = disk.length(handle).await.map_err(failed)?;
        if found < len {
            return Err(OpenError::damaged(&name, found, CorruptionKind::ValuesShort { len }));
        }
        let header = disk.read_at(handle, 0, FILE_HEADER_LEN).await.map_err(failed)?;
        let checked = self.0.identity.check(&header, FileKind::Values, VALUES_FORMAT);
        // A damaged header costs nothing, since each value is verified by its digest.
        if let Some(source) = checked.err().filter(|source| !source.is_damage()) {
            return Err(OpenError::foreign(&name, source));
        }
        file.bytes.store(found, Relaxed);
        Ok(file)
    }

    fn register(&self, id: u64, handle: FileId, snapshots: u64) -> Arc<ValueFile> {
        let file = Arc::new(ValueFile {
            shared: Arc::clone(&self.0),
            id,
            handle,
            bytes: AtomicU64::new(0),
            live_bytes: AtomicU64::new(0),
            snapshots: AtomicU64::new(snapshots),
            is_being_written: AtomicBool::new(false),
        });
        self.0.files().insert(id, Arc::downgrade(&file));
        file
    }

    /// The files, by id.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ValueFile>> {
        self.0.files().values().filter_map(Weak::upgrade).collect()
    }

    /// Whether `file` is one of these.
    #[must_use]
    pub fn contains(&self, file: &ValueFile) -> bool {
        Arc::ptr_eq(&self.0, &file.shared)
    }

    /// Their size and use.
    #[must_use]
    pub fn stats(&self) -> ValueFileStats {
        let files = self.all();
        ValueFileStats {
            files: files.len() as u64,
            bytes: files.iter().map(|file| file.bytes()).sum(),
            cached_reads: self.0.cached_reads_total.load(Relaxed),
            disk_reads: self.0.disk_reads_total.load(Relaxed),
        }
    }

    /// The free space of their disk in bytes.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn free_bytes(&self) -> io::Result<u64> {
        self.0.disk.free_bytes().await
    }

    /// Sets what [`ValueFile::report_unreadable`] calls with the name and the offset; only the
    /// first call counts.
    pub fn on_unreadable(&self, report: impl Fn(&str, u64) + Send + Sync + 'static) {
        let _first = self.0.on_unreadable.set(Box::new(report));
    }

    /// Leaves the directory as it is from now on; values can still be read.
    pub fn close(&self) {
        self.0.is_closed.store(true, SeqCst);
    }
}

impl Shared {
    fn files(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<ValueFile>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ValueFile {
    /// Its id.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// Its length in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// The bytes of its extents.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Relaxed)
    }

    /// Whether a writer may still append to it.
    #[must_use]
    pub fn is_being_written(&self) -> bool {
        self.is_being_written.load(Relaxed)
    }

    /// Marks `len` bytes at `offset` as used; `None` if the file ends before.
    #[must_use]
    pub fn extent(self: &Arc<Self>, offset: u32, len: u32) -> Option<ValueExtent> {
        (u64::from(offset) + u64::from(len) <= self.bytes()).then(|| {
            self.live_bytes.fetch_add(len.into(), Relaxed);
            ValueExtent { file: Arc::clone(self), len }
        })
    }

    /// Reads without blocking, if the bytes are in the page cache. They are not verified.
    #[must_use]
    pub fn read_cached(&self, offset: u64, len: usize) -> Option<Bytes> {
        let read = self.shared.disk.read_cached(self.handle, offset, len)?;
        self.shared.cached_reads_total.fetch_add(1, Relaxed);
        Some(read)
    }

    /// Reads up to `len` bytes, without waiting for writes to the disk. They are not verified.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let _permit = self.shared.disk_reads.acquire().await;
        self.shared.disk_reads_total.fetch_add(1, Relaxed);
        self.shared.disk.read_unordered(self.handle, offset, len).await
    }

    /// Drops `len` bytes at `offset` from the page cache, so that the next read reaches the device.
    pub async fn drop_cached(&self, offset: u64, len: u64) {
        self.shared.disk.drop_cached(self.handle, offset, len);
        // Calls are executed in order, so this returns after it.
        drop(self.shared.disk.length(self.handle).await);
    }

    /// Tells the owner of the directory that the value at `offset` is lost.
    pub fn report_unreadable(&self, offset: u64) {
        if let Some(report) = self.shared.on_unreadable.get() {
            report(&value_file_name(self.id), offset);
        }
    }

    /// Keeps the file for a snapshot, also beyond the end of the process.
    pub(crate) fn pin(&self) {
        self.snapshots.fetch_add(1, SeqCst);
    }

    /// Ends that, after a newer snapshot is durable.
    pub(crate) fn unpin(&self) {
        self.snapshots.fetch_sub(1, SeqCst);
    }
}

impl Drop for ValueFile {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.files().remove(&self.id);
        // The calls submit both operations; a file that remains is removed at the next start.
        drop(shared.disk.close(self.handle));
        if *self.snapshots.get_mut() == 0 && !shared.is_closed.load(SeqCst) {
            drop(shared.disk.remove(&value_file_name(self.id)));
        }
    }
}

impl ValueExtent {
    /// Its file.
    #[must_use]
    pub const fn file(&self) -> &Arc<ValueFile> {
        &self.file
    }
}

impl Drop for ValueExtent {
    fn drop(&mut self) {
        self.file.live_bytes.fetch_sub(self.len.into(), Relaxed);
    }
}

impl fmt::Debug for ValueFiles {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("ValueFiles").field(&self.stats()).finish()
    }
}

impl fmt::Debug for ValueFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&value_file_name(self.id))
    }
}
