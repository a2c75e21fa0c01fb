//! A small separate file system, which a test can fill without affecting others.
//!
//! It is a `tmpfs`, which only a privileged user can mount.

use std::{
    fs::{self, OpenOptions},
    io::{ErrorKind, Write as _},
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

/// The initial size of the writes that fill the disk.
const BLOCK: usize = 1024 * 1024;

/// A mounted file system, which is unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk {
    directory: TempDir,
}

impl SmallDisk {
    /// Mounts a file system with this size.
    ///
    /// # Errors
    /// The reason to skip, if it cannot be mounted.
    ///
    /// # Panics
    /// If there is no temporary directory.
    pub fn mount(mebibytes: u64) -> Result<Self, String> {
        let directory = tempfile::tempdir().expect("the system has a temporary directory");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "mainstay-tests"])
            .arg(directory.path())
            .output()
            .map_err(|error| format!("`mount` does not start: {error}"))?;
        if mounted.status.success() {
            return Ok(Self { directory });
        }
        let error = String::from_utf8_lossy(&mounted.stderr);
        Err(format!("mounting a tmpfs needs root ({})", error.lines().next().unwrap_or_default()))
    }

    /// The path of the file system.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Fills the remaining space.
    ///
    /// # Panics
    /// If a write fails for another reason than a full disk.
    pub fn fill(&self) {
        let path = self.filling();
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut block = BLOCK;
        while block > 0 {
            match file.write_all(&vec![1; block]) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => block /= 2,
                Err(error) => panic!("{}: {error}", path.display()),
            }
        }
    }

    /// Frees the space again.
    ///
    /// # Panics
    /// If the disk was not filled.
    pub fn empty(&self) {
        fs::remove_file(self.filling()).expect("it was filled");
    }

    fn filling(&self) -> PathBuf {
        self.path().join("filling")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount, because nodes that are still shutting down have open files.
        let _unmounted = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}
