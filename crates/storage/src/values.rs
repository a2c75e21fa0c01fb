//! Value files: the values of the store that are not in memory.
//!
//! `values-<id>` is a file header and then batches of bytes, each from a sector boundary. The file
//! has no structure of its own: the layers above know the place, the length and the digest of each
//! value. A batch is durable before its place is known, so nothing refers to unsynced bytes.
//!
//! A file is removed when the last reference to it is dropped: that of a [`ValueExtent`], of its
//! writer, or of a snapshot that was replaced. The file of a snapshot that may be the newest one on
//! disk is never removed. What a crash leaves unreferenced is removed at the next start.
//!
//! Files stay open up to a limit. Beyond it, the one that was read longest ago is closed, and opened
//! again by its name for its next read.

pub(crate) mod writer;

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt, io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use bytes::Bytes;
use mainstay_codec::{FILE_HEADER_LEN, FileKind};
use mainstay_world::{Disk, FileId};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    disk::OpenFile,
    error::{
        corruption::CorruptionKind,
        open::{FileAction, OpenError},
    },
    identity::Identity,
};

const PREFIX: &str = "values-";

/// The newest format of value files that this program can read; it writes this format.
const VALUES_FORMAT: u16 = 1;

/// The reads that wait for the disk at the same time, each on a thread.
const DISK_READS_MAX: usize = 16;

/// A file takes at most this part of all live values, unless that is less than [`FULL_BYTES_MIN`].
const FILES_MIN: u64 = 24;
const FULL_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// The keys of lost values that a file remembers.
const LOST_KEYS_MAX: usize = 1_000;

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
    open_files_max: AtomicU64,
    /// Counts the uses of descriptors, to order the files by their last one.
    uses: AtomicU64,
    on_unreadable: OnceLock<OnUnreadable>,
    cached_reads_total: AtomicU64,
    disk_reads_total: AtomicU64,
}

/// One value file.
pub struct ValueFile {
    shared: Arc<Shared>,
    id: u64,
    /// `None` while the file is closed. A read or a writer keeps its own reference.
    descriptor: Mutex<Option<Arc<OpenFile>>>,
    last_use: AtomicU64,
    /// The durable length.
    bytes: AtomicU64,
    /// What an earlier process wrote after its last snapshot, and may not have synced.
    unsynced_bytes: AtomicU64,
    /// The sum of its extents.
    live_bytes: AtomicU64,
    /// The snapshots that refer to it and may be the newest one on disk, or still have a reader.
    snapshots: AtomicU64,
    is_being_written: AtomicBool,
    is_retired: AtomicBool,
    /// By offset.
    lost_keys: Mutex<BTreeMap<u64, Bytes>>,
}

/// A value file that is open for reads past the page cache.
#[derive(Debug)]
pub struct DeviceReader(OpenFile);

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
            open_files_max: AtomicU64::new(mainstay_world::open_value_files_max()),
            uses: AtomicU64::new(0),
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
            _ => OpenError::file(FileAction::Open, &name, source),
        })?;
        let (file, _descriptor) = self.register(id, handle, 1);
        let failed = |source| OpenError::file(FileAction::Read, &name, source);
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
        file.unsynced_bytes.store(found - len, Relaxed);
        Ok(file)
    }

    /// As [`Self::open`] without a look at the file. What is not in it fails when it is read.
    pub(crate) fn assume(&self, id: u64, len: u64) -> Arc<ValueFile> {
        let file = self.register_closed(id, 1);
        file.bytes.store(len, Relaxed);
        file
    }

    fn register(&self, id: u64, handle: FileId, snapshots: u64) -> (Arc<ValueFile>, Arc<OpenFile>) {
        let file = self.register_closed(id, snapshots);
        let descriptor = file.keep_open(handle);
        (file, descriptor)
    }

    fn register_closed(&self, id: u64, snapshots: u64) -> Arc<ValueFile> {
        let file = Arc::new(ValueFile {
            shared: Arc::clone(&self.0),
            id,
            descriptor: Mutex::default(),
            last_use: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            unsynced_bytes: AtomicU64::new(0),
            live_bytes: AtomicU64::new(0),
            snapshots: AtomicU64::new(snapshots),
            is_being_written: AtomicBool::new(false),
            is_retired: AtomicBool::new(false),
            lost_keys: Mutex::default(),
        });
        self.0.files.lock().insert(id, Arc::downgrade(&file));
        file
    }

    /// Sets how many files stay open; the default follows the limit of the process.
    pub fn limit_open_files(&self, count: u64) {
        self.0.open_files_max.store(count, Relaxed);
        self.0.close_beyond_limit();
    }

    /// The number of files that are kept open.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.all().iter().filter(|file| file.descriptor.lock().is_some()).count()
    }

    /// The files, by id.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ValueFile>> {
        self.0.all()
    }

    /// The bytes of their extents.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.all().iter().map(|file| file.live_bytes()).sum()
    }

    /// The size at which a file is full, at most `file_bytes`. Space is freed in whole files, so a
    /// small store has smaller ones.
    #[must_use]
    pub fn full_bytes(&self, file_bytes: u64) -> u64 {
        (self.live_bytes() / FILES_MIN).max(FULL_BYTES_MIN).min(file_bytes)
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
    fn all(&self) -> Vec<Arc<ValueFile>> {
        self.files.lock().values().filter_map(Weak::upgrade).collect()
    }

    fn close_beyond_limit(&self) {
        let limit = usize::try_from(self.open_files_max.load(Relaxed)).unwrap_or(usize::MAX);
        if self.files.lock().len() <= limit {
            return;
        }
        let mut open = self.all();
        // A retired file may have lost its name, so that its descriptor is the only way to it.
        open.retain(|file| !file.is_retired() && file.descriptor.lock().is_some());
        open.sort_by_cached_key(|file| Reverse(file.last_use.load(Relaxed)));
        open.iter().skip(limit).for_each(|file| *file.descriptor.lock() = None);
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

    /// The length that a loss of power cannot shorten.
    pub(crate) fn durable_bytes(&self) -> u64 {
        self.bytes() - self.unsynced_bytes.load(Relaxed)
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
        let read = self.shared.disk.read_cached(self.descriptor()?.id, offset, len)?;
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
        let disk = &self.shared.disk;
        let descriptor = match self.descriptor() {
            Some(descriptor) => descriptor,
            None => self.keep_open(disk.open(&value_file_name(self.id)).await?),
        };
        disk.read_unordered(descriptor.id, offset, len).await
    }

    /// Its descriptor for one use, if it is open.
    fn descriptor(&self) -> Option<Arc<OpenFile>> {
        self.last_use.store(self.shared.uses.fetch_add(1, Relaxed), Relaxed);
        self.descriptor.lock().clone()
    }

    /// Makes `handle` its descriptor, and closes another file if too many are open then.
    fn keep_open(&self, handle: FileId) -> Arc<OpenFile> {
        let descriptor = Arc::new(OpenFile { disk: Arc::clone(&self.shared.disk), id: handle });
        *self.descriptor.lock() = Some(Arc::clone(&descriptor));
        self.last_use.store(self.shared.uses.fetch_add(1, Relaxed), Relaxed);
        self.shared.close_beyond_limit();
        descriptor
    }

    /// Opens the file again by its name, as a start would, for reads from the device.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn open_on_device(&self) -> io::Result<DeviceReader> {
        OpenFile::uncached(&self.shared.disk, &value_file_name(self.id)).await.map(DeviceReader)
    }

    /// Ends the writes to a file that is damaged or has lost its name, and whose values are moved.
    pub fn retire(&self) {
        self.is_retired.store(true, Relaxed);
    }

    /// Whether [`Self::retire`] was called.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Relaxed)
    }

    /// Notes that no copy of the value at `offset` was found, and whose it is. The first thousand
    /// are remembered.
    pub fn note_lost(&self, offset: u64, key: Bytes) {
        let mut lost_keys = self.lost_keys.lock();
        if lost_keys.len() < LOST_KEYS_MAX {
            lost_keys.insert(offset, key);
        }
    }

    /// The key that [`Self::note_lost`] was given for `offset`.
    #[must_use]
    pub fn lost_key(&self, offset: u64) -> Option<Bytes> {
        self.lost_keys.lock().get(&offset).cloned()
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
        assert!(
            self.snapshots.fetch_sub(1, SeqCst) > 0,
            "a snapshot unpins only what it has pinned"
        );
    }
}

impl Drop for ValueFile {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.files.lock().remove(&self.id);
        assert_eq!(self.live_bytes(), 0, "a file outlives its values");
        *self.descriptor.lock() = None;
        if self.snapshots.load(SeqCst) == 0 && !shared.is_closed.load(SeqCst) {
            // The call submits the operation; a file that remains is removed at the next start.
            drop(shared.disk.remove(&value_file_name(self.id)));
        }
    }
}

impl DeviceReader {
    /// Reads up to `len` bytes. They are not verified.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.0.disk.read_at(self.0.id, offset, len).await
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
