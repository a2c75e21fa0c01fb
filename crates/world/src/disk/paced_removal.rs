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
    disk::real::free_bytes, process_limits::open_files_max,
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
        let has_room = self.waiting.load(Relaxed) < WAITING_MAX;
        let large = has_room.then(|| open_if_large(path)).flatten();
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
fn open_if_large(path: &Path) -> Option<File> {
    let is_large = fs::symlink_metadata(path).ok()?.len() >= LEN_MIN;
    let may_wait =
        is_large && open_files_max() >= OPEN_FILES_MIN && free_bytes(path).ok()? >= FREE_BYTES_MIN;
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
    use super::*;

    #[test]
    fn large_files_lose_their_names_at_once_however_many_they_are() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, mut removal) = (directory.path().join("large"), PacedRemoval::default());
        for _ in 0..2 * WAITING_MAX {
            File::create_new(&path).and_then(|file| file.set_len(LEN_MIN)).expect("is new");
            removal.remove(&path).expect("removes");
            assert!(removal.waiting.load(Relaxed) <= WAITING_MAX);
        }
        assert_eq!(removal.remove(&path).expect_err("is gone").kind(), io::ErrorKind::NotFound);
    }
}
