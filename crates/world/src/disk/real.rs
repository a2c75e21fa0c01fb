//! The production disk: a directory of the file system, accessed by one dedicated thread.
//!
//! Calls never block the async runtime: each one becomes a job in the thread's queue, and its
//! result is returned through a oneshot channel. A single thread executes the calls in order, as
//! [`Disk`] requires. The queue is not limited by itself; its users limit it by waiting for their
//! calls. Only [`Disk::read_unordered`] and [`Disk::read_cached`] bypass the thread.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    sync::{Arc, mpsc},
};

use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use tokio::sync::oneshot;

use crate::disk::{
    Disk, DiskFuture, FileId, data_dir_lock::FILE_MODE, directory::DiskDirectory,
    paced_removal::PacedRemoval, space::free_bytes,
};

#[cfg(target_os = "linux")]
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

/// The zeros that are written per call to allocate a file.
static ZEROS: AlignedZeros = AlignedZeros([0; 1024 * 1024]);

/// Zeros, aligned for direct I/O.
#[repr(align(4096))]
struct AlignedZeros([u8; 1024 * 1024]);

/// The alignment of offsets and lengths for direct I/O, in bytes.
const BLOCK: u64 = 4096;

type Job = Box<dyn FnOnce(&mut DiskThread) + Send>;

/// The open files. The lock is never held during a system call.
#[derive(Debug, Default)]
struct OpenFiles(RwLock<BTreeMap<FileId, Arc<File>>>);

/// The state of the thread.
struct DiskThread {
    directory: Arc<DiskDirectory>,
    files: Arc<OpenFiles>,
    /// The files that are read with direct I/O.
    direct: BTreeSet<FileId>,
    next_file: u64,
    /// Whether files are opened read-only.
    is_read_only: bool,
    removal: PacedRemoval,
}

/// A directory of the file system.
#[derive(Debug)]
pub struct RealDisk {
    jobs: mpsc::Sender<Job>,
    files: Arc<OpenFiles>,
}

impl RealDisk {
    /// Starts the thread for `directory`, which must exist.
    ///
    /// # Errors
    /// If the directory cannot be opened or the thread cannot be started.
    pub fn start(directory: &Path, thread_name: &'static str) -> io::Result<Self> {
        Self::start_thread(Arc::new(DiskDirectory::open(directory, None)?), thread_name, false)
    }

    /// As [`Self::start`], for two disks that share `directory`.
    ///
    /// With `data_dir`, which is the directory or one of its parents, they survive its deletion: the
    /// next call that needs the directory creates and locks an empty one, as if only its files had
    /// been deleted. One that was moved or unmounted is not created again, because its files still exist.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_pair(
        directory: &Path,
        data_dir: Option<&Path>,
        thread_names: [&'static str; 2],
    ) -> io::Result<[Self; 2]> {
        let directory = Arc::new(DiskDirectory::open(directory, data_dir)?);
        let start = |name| Self::start_thread(Arc::clone(&directory), name, false);
        Ok([start(thread_names[0])?, start(thread_names[1])?])
    }

    /// As [`Self::start`], but opens files read-only; see [`crate::ReadOnlyDisk`].
    pub(crate) fn start_reading(directory: &Path, thread_name: &'static str) -> io::Result<Self> {
        Self::start_thread(Arc::new(DiskDirectory::open(directory, None)?), thread_name, true)
    }

    fn start_thread(
        directory: Arc<DiskDirectory>,
        thread_name: &'static str,
        is_read_only: bool,
    ) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let files = Arc::<OpenFiles>::default();
        let mut directory = DiskThread {
            directory,
            files: Arc::clone(&files),
            direct: BTreeSet::new(),
            next_file: 0,
            is_read_only,
            removal: PacedRemoval::default(),
        };
        crate::spawn_critical_thread(thread_name, move || {
            while let Ok(job) = queue.recv() {
                job(&mut directory);
            }
        })?;
        Ok(Self { jobs, files })
    }

    /// Queues `work` for the thread, and returns its result.
    fn submit<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut DiskThread) -> io::Result<T> + Send + 'static,
    ) -> DiskFuture<T> {
        let (sender, outcome) = oneshot::channel();
        // If the thread has ended, the job is dropped, which fails the call.
        drop(self.jobs.send(Box::new(move |directory| {
            // The caller may have stopped waiting; the call is executed anyway.
            let _ = sender.send(work(directory));
        })));
        let gone = |_closed| io::Error::other("the disk thread has ended");
        Box::pin(async move { outcome.await.map_err(gone)? })
    }
}

impl Disk for RealDisk {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.submit(move |thread| {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create_new(true).mode(FILE_MODE);
            thread.open(&name, &options)
        })
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.submit(move |thread| {
            let writes = !thread.is_read_only;
            thread.open(&name, OpenOptions::new().read(true).write(writes))
        })
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.submit(move |thread| {
            let closed = thread.files.0.write().remove(&file);
            drop(closed);
            thread.direct.remove(&file);
            Ok(())
        })
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.submit(move |thread| thread.files.get(file)?.write_all_at(&data, offset))
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.submit(move |thread| {
            let read = if thread.direct.contains(&file) { read_blocks } else { read_up_to };
            read(&*thread.files.get(file)?, offset, len)
        })
    }

    fn read_unordered(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        let file = self.files.get(file);
        crate::offload(move || read_up_to(&*file?, offset, len))
    }

    #[cfg(target_os = "linux")]
    fn read_cached(&self, file: FileId, offset: u64, len: usize) -> Option<Bytes> {
        use rustix::io::{ReadWriteFlags, preadv2};

        let file = self.files.get(file).ok()?;
        let mut buffer = vec![0; len];
        let slices = &mut [io::IoSliceMut::new(&mut buffer)];
        let count = preadv2(&*file, slices, offset, ReadWriteFlags::NOWAIT).ok()?;
        (count == len).then(|| buffer.into())
    }

    #[cfg(target_os = "linux")]
    fn bypass_cache(&self, file: FileId) {
        drop(self.submit(move |thread| {
            let open = thread.files.get(file)?;
            fcntl_setfl(&*open, fcntl_getfl(&*open)? | OFlags::DIRECT)?;
            thread.direct.insert(file);
            Ok(())
        }));
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.submit(move |thread| Ok(thread.files.get(file)?.metadata()?.len()))
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.submit(move |thread| extend_with_zeros(&*thread.files.get(file)?, len))
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.submit(move |thread| {
            let file = thread.files.get(file)?;
            // File systems refuse it in many ways, and writing zeros finds any real fault again.
            rustix::fs::fallocate(&*file, rustix::fs::FallocateFlags::empty(), 0, len)
                .or_else(|_refused| extend_with_zeros(&file, len))
        })
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.submit(move |thread| sync_data(&*thread.files.get(file)?))
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.submit(|thread| thread.directory.sync())
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.submit(move |thread| {
            let path = thread.directory.path()?;
            std::fs::rename(path.join(from), path.join(to))
        })
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        let name = name.to_owned();
        self.submit(move |thread| {
            let path = thread.directory.path()?.join(name);
            thread.removal.remove(&path)
        })
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.submit(|thread| {
            let mut names = Vec::new();
            for entry in std::fs::read_dir(thread.directory.path()?)? {
                let entry = entry?;
                if entry.file_type()?.is_file() {
                    names.push(entry.file_name().to_string_lossy().into_owned());
                }
            }
            names.sort_unstable();
            Ok(names)
        })
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        self.submit(|thread| free_bytes(thread.directory.unchecked_path()))
    }
}

impl DiskThread {
    fn open(&mut self, name: &str, options: &OpenOptions) -> io::Result<FileId> {
        let file = options.open(self.directory.path()?.join(name))?;
        let id = FileId(self.next_file);
        self.next_file += 1;
        self.files.0.write().insert(id, Arc::new(file));
        Ok(id)
    }
}

impl OpenFiles {
    fn get(&self, id: FileId) -> io::Result<Arc<File>> {
        let file = self.0.read().get(&id).cloned();
        file.ok_or_else(|| io::Error::other(format!("file {} is closed", id.0)))
    }
}

fn read_up_to(file: &File, offset: u64, len: usize) -> io::Result<Bytes> {
    let mut buffer = BytesMut::zeroed(len);
    let mut filled = 0;
    while filled < len {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer.freeze())
}

/// As [`read_up_to`] with direct I/O, which reads whole blocks into aligned memory.
fn read_blocks(file: &File, offset: u64, len: usize) -> io::Result<Bytes> {
    let [block, skipped] = [BLOCK, offset % BLOCK].map(|it| usize::try_from(it).unwrap_or(0));
    let wanted = (skipped + len).next_multiple_of(block);
    let mut buffer = vec![0; wanted + block];
    let start = buffer.as_ptr().addr().wrapping_neg() % block;
    let mut filled = 0;
    // A part of a block is read only at the end of the file.
    while filled < wanted && filled.is_multiple_of(block) {
        let at = offset - offset % BLOCK + filled as u64;
        match file.read_at(&mut buffer[start + filled..start + wanted], at) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Bytes::from(buffer).slice(start + skipped.min(filled)..start + filled.min(skipped + len)))
}

fn extend_with_zeros(file: &File, len: u64) -> io::Result<()> {
    let filled = fill_past_the_cache(file, file.metadata()?.len(), len)?;
    fill(file, filled, len)
}

/// Writes zeros from `at` up to `end`.
fn fill(file: &File, mut at: u64, end: u64) -> io::Result<()> {
    while at < end {
        let part = usize::try_from(end - at).unwrap_or(usize::MAX).min(ZEROS.0.len());
        file.write_all_at(&ZEROS.0[..part], at)?;
        at += part as u64;
    }
    Ok(())
}

/// Writes zeros to the whole blocks between `at` and `end` with direct I/O, bypassing the page
/// cache: copying them into it takes a tenth of the CPU of a node under load. Returns the offset
/// reached, which is `at` if the file system does not support direct I/O.
#[cfg(target_os = "linux")]
fn fill_past_the_cache(file: &File, at: u64, end: u64) -> io::Result<u64> {
    let blocks_end = end - end % BLOCK;
    if !at.is_multiple_of(BLOCK) || at >= blocks_end {
        return Ok(at);
    }
    let flags = fcntl_getfl(file)?;
    if fcntl_setfl(file, flags | OFlags::DIRECT).is_err() {
        return Ok(at);
    }
    let filled = fill(file, at, blocks_end);
    fcntl_setfl(file, flags)?;
    match filled {
        Ok(()) => Ok(blocks_end),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(at),
        Err(error) => Err(error),
    }
}

#[cfg(not(target_os = "linux"))]
fn fill_past_the_cache(_file: &File, at: u64, _end: u64) -> io::Result<u64> {
    Ok(at)
}

/// Calls `fdatasync` once. The standard library retries a sync that was interrupted by a signal,
/// but a file must not be synced again after a failed sync.
#[cfg(target_os = "linux")]
fn sync_data(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fdatasync(file)?)
}

#[cfg(not(target_os = "linux"))]
fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> (tempfile::TempDir, RealDisk) {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::start(directory.path(), "disk").expect("a thread");
        (directory, disk)
    }

    #[tokio::test]
    async fn a_write_that_is_not_awaited_is_executed_before_any_later_call() {
        let (_directory, disk) = disk();
        let file = disk.create("a").await.expect("creates");
        let first = disk.write_at(file, 0, Bytes::from_static(b"ab"));
        let second = disk.write_at(file, 1, Bytes::from_static(b"cd"));
        assert_eq!(disk.read_at(file, 0, 9).await.expect("reads"), "acd");
        first.await.and(second.await).expect("both are written");
    }

    #[tokio::test]
    async fn files_are_for_their_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let (directory, disk) = disk();
        disk.create("a").await.expect("creates");
        let mode = std::fs::metadata(directory.path().join("a")).expect("is there").permissions();
        assert_eq!(mode.mode() & 0o077, 0, "{mode:?}");
    }

    #[tokio::test]
    async fn a_removed_directory_is_not_found_although_another_has_its_path() {
        let (directory, disk) = disk();
        std::fs::remove_dir(directory.path()).expect("is removed");
        std::fs::create_dir(directory.path()).expect("is created");
        let errors = [disk.list().await.err(), disk.sync_directory().await.err()];
        assert_eq!(errors.map(|error| Some(error?.kind())), [Some(io::ErrorKind::NotFound); 2]);
    }

    #[tokio::test]
    async fn a_directory_that_has_taken_the_place_of_the_own_is_not_changed() {
        let around = tempfile::tempdir().expect("a directory");
        let [own, moved] = ["own", "moved"].map(|name| around.path().join(name));
        std::fs::create_dir(&own).expect("is created");
        let disk = RealDisk::start(&own, "disk").expect("a thread");
        std::fs::rename(&own, moved).and_then(|()| std::fs::create_dir(&own)).expect("is replaced");
        std::fs::write(own.join("a"), "").expect("is written");
        assert!(disk.create("b").await.is_err() && disk.open("a").await.is_err());
        assert!(disk.rename("a", "b").await.is_err() && disk.remove("a").await.is_err());
        assert!(own.join("a").exists());
    }

    #[tokio::test]
    async fn written_data_is_read_back_and_reads_stop_at_the_end() {
        let (_directory, disk) = disk();
        let file = disk.create("a").await.expect("creates");
        disk.write_at(file, 3, Bytes::from_static(b"abc")).await.expect("writes");
        assert_eq!(disk.read_at(file, 2, 100).await.expect("reads"), &b"\0abc"[..]);
        assert_eq!(disk.length(file).await.expect("has a length"), 6);
    }

    #[tokio::test]
    async fn reads_past_the_cache_need_no_alignment_and_stop_at_the_end() {
        let (_directory, disk) = disk();
        let content: Bytes = (0..10_000_u32).map(|at| at.to_le_bytes()[0] % 251).collect();
        let written = disk.create("a").await.unwrap();
        disk.write_at(written, 0, content.clone()).await.unwrap();
        let file = disk.open("a").await.unwrap();
        disk.bypass_cache(file);
        for (offset, len) in [(0, 1), (4_095, 2), (777, 9_000), (9_990, 100), (10_000, 5)] {
            let read = disk.read_at(file, offset as u64, len).await.unwrap();
            assert_eq!(read, content[offset..(offset + len).min(10_000)], "{len} at {offset}");
        }
    }

    #[tokio::test]
    async fn calls_are_executed_in_the_order_they_are_made_even_if_nobody_waits() {
        let (_directory, disk) = disk();
        let file = disk.create("a").await.expect("creates");
        drop(disk.write_at(file, 0, Bytes::from_static(b"first")));
        drop(disk.write_at(file, 0, Bytes::from_static(b"second")));
        assert_eq!(disk.read_at(file, 0, 6).await.expect("reads"), &b"second"[..]);
    }

    #[tokio::test]
    async fn names_are_listed_in_order_and_an_existing_name_is_not_created_again() {
        let (_directory, disk) = disk();
        for name in ["b", "a"] {
            disk.create(name).await.expect("creates");
        }
        disk.rename("b", "c").await.expect("renames");
        disk.sync_directory().await.expect("syncs");
        assert_eq!(disk.list().await.expect("lists"), ["a", "c"]);
        let error = disk.create("a").await.expect_err("the name is taken");
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        disk.remove("a").await.expect("removes");
        assert_eq!(disk.list().await.expect("lists"), ["c"]);
    }

    #[tokio::test]
    async fn an_allocated_or_reserved_file_is_zeros_of_the_wanted_length() {
        for extend in [RealDisk::allocate, RealDisk::reserve] {
            let (_directory, disk) = disk();
            let file = disk.create("a").await.expect("creates");
            let len = ZEROS.0.len() as u64 + 5;
            extend(&disk, file, len).await.expect("extends");
            assert_eq!(disk.length(file).await.expect("has a length"), len);
            let tail = disk.read_at(file, len - 7, 100).await.expect("reads");
            assert_eq!(tail, vec![0; 7]);
        }
    }

    #[tokio::test]
    async fn reads_beside_the_thread_return_what_was_written_and_never_a_part() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::start(directory.path(), "disk").expect("starts");
        let file = disk.create("file").await.expect("creates");
        disk.write_at(file, 0, Bytes::from_static(b"a value")).await.expect("writes");
        assert_eq!(disk.read_unordered(file, 2, 9).await.expect("reads"), "value");
        // Not every file system can tell what is cached.
        assert!(disk.read_cached(file, 2, 5).is_none_or(|read| read == "value"));
        assert_eq!(disk.read_cached(file, 2, 6), None);
    }
}
