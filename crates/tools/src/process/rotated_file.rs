//! A log file that is renamed when it has grown, so that it uses a bounded part of the disk.
//!
//! `audit.log` becomes `audit.log.1`, that becomes `audit.log.2`, and the oldest is removed. Only
//! the user of the process may read the files.
//!
//! If another program, such as logrotate, moves or removes the file, the next line creates a new
//! one.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// A file is renamed before it grows past this size.
const BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The number of renamed files that are kept.
const KEPT: u32 = 9;

/// A log file that is rotated by size. Each call of `write` passes whole lines.
pub struct RotatedFile {
    path: PathBuf,
    file: File,
    bytes_max: u64,
}

impl RotatedFile {
    /// Opens the file and continues at its end; creates it if it is missing.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_path_buf(), file: open(path)?, bytes_max: BYTES_MAX })
    }

    /// Changes to the file that has the path now, and returns its size. Returns `None` if that
    /// cannot be opened: lines in the moved file are better than none.
    fn follow_path(&mut self) -> Option<u64> {
        if let (Ok(opened), Ok(named)) = (self.file.metadata(), fs::metadata(&self.path))
            && (opened.dev(), opened.ino()) == (named.dev(), named.ino())
        {
            return Some(opened.len());
        }
        self.file = open(&self.path).ok()?;
        Some(self.file.metadata().ok()?.len())
    }

    fn rotate(&mut self) -> io::Result<()> {
        for number in (1..KEPT).rev() {
            ignore_missing(fs::rename(self.renamed(number), self.renamed(number + 1)))?;
        }
        // Missing if somebody else has moved the file away.
        ignore_missing(fs::rename(&self.path, self.renamed(1)))?;
        self.file = open(&self.path)?;
        Ok(())
    }

    fn renamed(&self, number: u32) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(format!(".{number}"));
        path.into()
    }
}

impl Write for RotatedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if self
            .follow_path()
            .is_some_and(|size| size > 0 && size.saturating_add(len) > self.bytes_max)
        {
            self.rotate()?;
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

fn ignore_missing(renamed: io::Result<()>) -> io::Result<()> {
    match renamed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_to_the_path_after_a_move_and_to_the_moved_file_while_that_fails() {
        let directory = tempfile::tempdir().expect("a directory");
        let (path, moved) = (directory.path().join("audit.log"), directory.path().join("moved"));
        let mut file = RotatedFile::open(&path).expect("opens");
        fs::rename(&path, &moved).expect("moves");
        fs::create_dir(&path).expect("blocks the path");
        file.write_all(b"1\n").expect("writes");
        fs::remove_dir(&path).expect("frees the path");
        file.write_all(b"2\n").expect("writes");
        let text = |path| fs::read_to_string(path).expect("reads");
        assert_eq!([text(&moved), text(&path)], ["1\n", "2\n"]);
    }

    #[test]
    fn a_full_file_is_renamed_and_the_oldest_is_removed() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("audit.log");
        fs::write(&path, "0000\n").expect("writes");
        let mut file = RotatedFile::open(&path).expect("opens");
        file.bytes_max = 10;
        for number in 1..=30 {
            file.write_all(format!("{number:04}\n").as_bytes()).expect("writes");
        }
        let text = |number| fs::read_to_string(file.renamed(number));
        assert_eq!(fs::read_to_string(&path).expect("reads"), "0030\n");
        assert_eq!(text(1).expect("reads"), "0028\n0029\n");
        assert_eq!(text(KEPT).expect("reads"), "0012\n0013\n");
        assert!(text(KEPT + 1).is_err());
    }
}
