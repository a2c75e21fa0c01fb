//! A named pipe as the destination of a node's log, whose reader is controlled by the test.

use std::{
    fs::{File, OpenOptions},
    io::{ErrorKind, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

/// Writes up to this size are atomic (`PIPE_BUF` is at least this).
const WHOLE: usize = 512;

/// A named pipe. Dropping it closes its reader.
#[derive(Debug)]
pub struct LogPipe {
    path: PathBuf,
    reader: File,
}

impl LogPipe {
    /// Creates a pipe at `path`.
    ///
    /// # Panics
    /// If that fails.
    #[must_use]
    pub fn make(path: &Path) -> Self {
        let made = Command::new("mkfifo").arg(path).status().expect("every system has mkfifo");
        assert!(made.success(), "no pipe at {}", path.display());
        // A blocking open would wait for a writer.
        let mut options = OpenOptions::new();
        let reader = options.read(true).custom_flags(libc::O_NONBLOCK).open(path);
        Self { path: path.to_owned(), reader: reader.expect("it was made just now") }
    }

    /// The path of the pipe.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fills the pipe with empty lines, so that the next write blocks.
    ///
    /// # Panics
    /// If writing fails.
    pub fn fill(&self) {
        let mut options = OpenOptions::new();
        let writer = options.write(true).custom_flags(libc::O_NONBLOCK).open(&self.path);
        let mut writer = writer.expect("it has a reader");
        for len in [WHOLE, 1] {
            let lines = vec![b'\n'; len];
            loop {
                match writer.write(&lines) {
                    Ok(_written) => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => panic!("{}: {error}", self.path.display()),
                }
            }
        }
    }

    /// Reads the current content.
    ///
    /// # Panics
    /// If reading fails.
    pub fn read(&mut self) -> String {
        let mut bytes = Vec::new();
        match self.reader.read_to_end(&mut bytes) {
            Ok(_all) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => panic!("{}: {error}", self.path.display()),
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }
}
