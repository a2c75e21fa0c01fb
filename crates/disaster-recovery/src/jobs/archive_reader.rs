//! Reads the archive for a job of a node, in a child process.
//!
//! Verifying or restoring builds a second store. In a process of its own with low priority, that
//! takes neither a thread nor the memory budget of the node, and it can be cancelled at any moment.
//!
//! The node writes one [`Request`] to the child's standard input. The child, which is the same binary,
//! writes one [`ArchiveMessage`] a line to its standard output, and waits while the pipe is full.

mod child;

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
    process::Stdio,
};

use bytes::Bytes;
use mainstay_api::{As, BackupVerification, Base64, JobProgress, Pair};
use mainstay_kv::KeyValue;
use mainstay_replica::memory_limit::ChildReservation;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
};

pub use self::child::run_archive_reader;
use crate::{
    Sites,
    jobs::{own_command, reserve_restore},
};

/// How a node starts the child process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ArchiveReaderOptions {
    /// The binary, whose command `read-archive` calls [`run_archive_reader`].
    pub program: PathBuf,
    /// Where the archive is, as for `restore --from`.
    pub url: String,
    /// The keys of the archive, if it is encrypted.
    pub key_file: Option<PathBuf>,
    /// The directory for values that do not fit into memory; it is removed afterwards.
    pub scratch: PathBuf,
}

/// What to read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ArchiveTask {
    /// Reads everything, and compares every state hash.
    Verify,
    /// Restores a point, and sends its pairs below the prefixes, which are sorted and do not overlap.
    ReadKeys {
        /// The point.
        at: PastPoint,
        /// The prefixes.
        #[serde(with = "As::<Vec<Base64>>")]
        prefixes: Vec<Bytes>,
    },
}

/// A point in the history of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PastPoint {
    /// A revision.
    Revision(u64),
    /// A time in milliseconds since 1970.
    Time(u64),
}

/// What the child process reports.
#[derive(Debug, Serialize, Deserialize)]
pub enum ArchiveMessage {
    /// How far it has come.
    Progress(JobProgress),
    /// The last message of a verification.
    Verified(BackupVerification),
    /// The point is restored, and its pairs follow.
    Restored {
        /// Its revision.
        revision: u64,
        /// Whether the wanted time lies after the last archived entry.
        is_after_archive: bool,
    },
    /// The next pairs, by key.
    Pairs(#[serde(with = "As::<Vec<Pair>>")] Vec<KeyValue>),
    /// All pairs were sent.
    EndOfPairs,
    /// The last message after an error.
    Failed(String),
}

#[derive(Serialize, Deserialize)]
struct Request {
    options: ArchiveReaderOptions,
    history_id: u64,
    current_chain: Option<u64>,
    task: ArchiveTask,
}

/// The running child process; it is killed when this is dropped.
#[derive(Debug)]
pub struct ArchiveReader {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    scratch: PathBuf,
    _memory: ChildReservation,
}

impl ArchiveReaderOptions {
    /// Why the node of `sites`, which uses `resident_bytes` of memory, should not start a reader.
    #[must_use]
    pub fn obstacle(&self, sites: &Sites, resident_bytes: Option<u64>) -> Option<String> {
        reserve_restore(sites, resident_bytes, &self.scratch).err()
    }

    /// Starts reading the archive of `sites`. One reader at a time may run with these options.
    ///
    /// # Errors
    /// There is an [obstacle](Self::obstacle), or the scratch directory or the process cannot be
    /// created.
    pub async fn start(
        &self,
        sites: &Sites,
        resident_bytes: Option<u64>,
        task: ArchiveTask,
    ) -> io::Result<ArchiveReader> {
        let memory =
            reserve_restore(sites, resident_bytes, &self.scratch).map_err(io::Error::other)?;
        let request = Request {
            options: self.clone(),
            history_id: sites.cluster().history_id(),
            current_chain: Some(sites.archiver().status().chain).filter(|chain| *chain != 0),
            task,
        };
        let request = serde_json::to_vec(&request)?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.scratch)?;
        let mut command = own_command(&self.program);
        command.arg("read-archive").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn()?;
        memory.started(child.id());
        let mut input = child.stdin.take().expect("is piped");
        let output = BufReader::new(child.stdout.take().expect("is piped")).lines();
        let reader =
            ArchiveReader { child, output, scratch: self.scratch.clone(), _memory: memory };
        input.write_all(&request).await?;
        Ok(reader)
    }
}

impl ArchiveReader {
    /// The next message. It is [`ArchiveMessage::Failed`] if the process has ended unexpectedly.
    pub async fn next(&mut self) -> ArchiveMessage {
        let why = match self.output.next_line().await {
            Ok(Some(line)) => match serde_json::from_str(&line) {
                Ok(message) => return message,
                Err(error) => format!("its output cannot be read: {error}"),
            },
            Ok(None) => match self.child.wait().await {
                Ok(status) => format!("it has ended early, with {status}"),
                Err(error) => error.to_string(),
            },
            Err(error) => error.to_string(),
        };
        ArchiveMessage::Failed(format!("the process that reads the archive has failed: {why}"))
    }
}

impl Drop for ArchiveReader {
    fn drop(&mut self) {
        let _has_ended = self.child.start_kill();
        // The value files have no names, so at worst an empty directory remains.
        let _removed = fs::remove_dir_all(&self.scratch);
    }
}
