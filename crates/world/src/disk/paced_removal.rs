//! Frees the space of large removed files gradually.
//!
//! Freeing blocks keeps a device busy, especially if the file system discards them, and the syncs of
//! the log wait meanwhile. A snapshot makes hundreds of MiB obsolete at once. So a large file loses
//! its name at once, but is kept open, and a thread closes one such file after the other.
//!
//! A file is freed at once if space or descriptors are short, or too many wait.

use std::{
    fs::{self, File},
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
        mpsc,
    },
    time::Duration,
};

use crate::{
    disk::space::free_bytes, process_limits::open_files_max,
    task::supervision::spawn_critical_thread,
};

const MIB: u64 = 1024 * 1024;

/// Smaller files are freed at once.
const LEN_MIN: u64 = 8 * MIB;

/// With less free space than this, files are freed at once.
const FREE_BYTES_MIN: u64 = 4 * 1024 * MIB;

/// The files that may wait, each with a descriptor.
const WAITING_MAX: u32 = 48;

/// With a lower limit of open files, none waits.
const OPEN_FILES_MIN: u64 = 4_096;

/// The pause after a file is this time divided by the number of those that wait, up to a limit.
const DRAIN_TIME: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_millis(400);

/// Removes the files of one directory. Its thread starts with the first large file.
#[derive(Debug, Default)]
pub(super) struct PacedRemoval {
    queue: Option<mpsc::Sender<File>>,
    waiting: Arc<AtomicU32>,
}

impl PacedRemoval {
    /// Removes the name `path`.
    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.remove_given(path, || Some((open_files_max(), free_bytes(path).ok()?)))
    }

    /// `resources` returns the limit of open files and the free bytes.
    fn remove_given(
        &mut self,
        path: &Path,
        resources: impl FnOnce() -> Option<(u64, u64)>,
    ) -> io::Result<()> {
        let has_room = self.waiting.load(Relaxed) < WAITING_MAX;
        let large = has_room.then(|| open_if_large(path, resources)).flatten();
        fs::remove_file(path)?;
        if let Some(file) = large {
            self.queue = self.queue.take().or_else(|| start_thread(Arc::clone(&self.waiting)).ok());
            self.waiting.fetch_add(1, Relaxed);
            // Without a thread, the file is closed here.
            let _queued = self.queue.as_ref().map(|queue| queue.send(file));
        }
        Ok(())
    }
}

/// The file, if it should be freed later.
fn open_if_large(path: &Path, resources: impl FnOnce() -> Option<(u64, u64)>) -> Option<File> {
    let is_large = fs::symlink_metadata(path).ok()?.len() >= LEN_MIN;
    let (open_files, free) = is_large.then(resources)??;
    let may_wait = open_files >= OPEN_FILES_MIN && free >= FREE_BYTES_MIN;
    may_wait.then(|| File::open(path))?.ok()
}

fn start_thread(waiting: Arc<AtomicU32>) -> io::Result<mpsc::Sender<File>> {
    let (queue, files) = mpsc::channel();
    spawn_critical_thread("removed-files", move || {
        for file in files {
            drop(file);
            let count = waiting.fetch_sub(1, Relaxed);
            std::thread::sleep((DRAIN_TIME / count).min(PAUSE_MAX));
        }
    })?;
    Ok(queue)
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read as _,
        os::{fd::OwnedFd, unix::net::UnixStream},
        time::Instant,
    };

    use super::*;

    const ENOUGH: (u64, u64) = (OPEN_FILES_MIN, FREE_BYTES_MIN);

    /// Removes `count` files of `len` bytes while none is closed, and returns how many stay open.
    fn kept_open(count: u32, len: u64, resources: (u64, u64)) -> u32 {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("file");
        let (queue, files) = mpsc::channel();
        let mut removal = PacedRemoval { queue: Some(queue), waiting: Arc::default() };
        for _ in 0..count {
            File::create_new(&path).and_then(|file| file.set_len(len)).expect("is new");
            removal.remove_given(&path, || Some(resources)).expect("removes");
        }
        assert_eq!(removal.remove(&path).expect_err("is gone").kind(), io::ErrorKind::NotFound);
        files.try_iter().count().try_into().expect("they are few")
    }

    #[test]
    fn large_files_lose_their_names_at_once_and_a_bounded_number_stays_open() {
        assert_eq!(kept_open(1, LEN_MIN, ENOUGH), 1);
        assert_eq!(kept_open(2 * WAITING_MAX, LEN_MIN, ENOUGH), WAITING_MAX);
    }

    #[test]
    fn a_file_is_freed_at_once_if_it_is_small_or_descriptors_or_space_are_short() {
        assert_eq!(kept_open(1, LEN_MIN - 1, ENOUGH), 0);
        assert_eq!(kept_open(1, LEN_MIN, (OPEN_FILES_MIN - 1, FREE_BYTES_MIN)), 0);
        assert_eq!(kept_open(1, LEN_MIN, (OPEN_FILES_MIN, FREE_BYTES_MIN - 1)), 0);
    }

    /// Sockets stand in for files, because the other end sees when one is closed.
    #[test]
    fn waiting_files_are_closed_with_a_pause_between_them() {
        let (began, waiting) = (Instant::now(), Arc::new(AtomicU32::new(2)));
        let queue = start_thread(Arc::clone(&waiting)).expect("a thread");
        let other_ends = [(); 2].map(|()| {
            let (queued, other_end) = UnixStream::pair().expect("two sockets");
            queue.send(OwnedFd::from(queued).into()).expect("the thread runs");
            other_end
        });
        for mut other_end in other_ends {
            assert_eq!(other_end.read(&mut [0]).expect("is closed"), 0);
        }
        assert!(began.elapsed() >= PAUSE_MAX);
        assert!(waiting.load(Relaxed) < 2, "a closed file makes room for another");
    }
}
