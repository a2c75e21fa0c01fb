//! The history of a production node, stored in sled.
//!
//! sled's calls block, so only one thread makes them. The records that are kept, a few megabytes at
//! most, are in memory as well: reads are served from there, and records wait there while the disk
//! fails. The thread sleeps until there is a record to write.
//!
//! sled has further limits, for which the copy in memory makes up:
//!
//! - After one failed write, sled rejects all others. The database is then reopened, and gets the
//!   records that it lacks from memory.
//! - sled writes when it opens a database, so on a full disk a start reads a temporary copy.
//! - sled may panic on a damaged database. Its files are then set aside.
//! - sled takes damage near the end of its file for a torn write, and silently drops the later records.
//!
//! `docs/internals/storage-format.md#local-history` describes the files.

mod database;
mod directory;
mod records_file;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, io, mem, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use mainstay_world::{
    History, HistoryRecord, spawn_critical_thread, spawn_restarted_thread, timeout,
};
use parking_lot::{Condvar, Mutex};
use tokio::sync::{Notify, oneshot};
use tracing::{info, warn};

use self::{database::RecordsByKind, directory::HistoryDirectory};

/// The time limit for reading the history at a start.
const LOAD_MAX: Duration = Duration::from_secs(10);

/// The pause after a write, so that a flood of records shares few syncs. A record of another kind
/// ends it.
const WRITE_PAUSE: Duration = Duration::from_millis(500);

/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The time limit for writing the last records, so that a hanging disk does not hold up a stop.
const CLOSE_MAX: Duration = Duration::from_secs(2);

/// A [`History`] that survives restarts.
pub struct SledHistory {
    shared: Arc<WriterShared>,
}

#[derive(Default)]
struct WriterShared {
    state: Mutex<WriterState>,
    /// Wakes the thread for a write or for its end.
    changed: Condvar,
    /// Notified when nothing more will be written.
    ended: Notify,
}

#[derive(Default)]
struct WriterState {
    kinds: RecordsByKind,
    /// The kinds with records that need a write, and those of the last write.
    unwritten_kinds: BTreeSet<&'static str>,
    last_written_kinds: BTreeSet<&'static str>,
    /// Whether a deferred record waits for a write.
    has_deferred: bool,
    /// Whether any record was worth a write. If not, the node failed to start, and the files of an
    /// earlier release are left for it.
    is_used: bool,
    is_closed: bool,
}

impl SledHistory {
    /// Reads or creates the history in `directory`. A damaged database is set aside. If the
    /// directory cannot be read, this run's history is kept in memory only.
    pub async fn open(directory: &Path) -> Self {
        let shared = Arc::new(WriterShared::default());
        if let Err(error) = start(directory, &shared).await {
            warn!(
                %error,
                directory = %directory.display(),
                "the history cannot be read, so this run's is kept in memory only; if that \
                 recurs, delete the directory while the node is stopped"
            );
            shared.ended.notify_one();
        }
        Self { shared }
    }

    /// Writes the remaining records and closes the database. Later records are not stored.
    pub async fn close(&self) {
        self.shared.close();
        if timeout(CLOSE_MAX, self.shared.ended.notified()).await.is_err() {
            warn!("the last records of the history were not written in time");
        }
    }
}

async fn start(path: &Path, shared: &Arc<WriterShared>) -> io::Result<()> {
    let (path, (sender, loaded)) = (path.to_owned(), oneshot::channel());
    spawn_critical_thread("history-load", move || drop(sender.send(HistoryDirectory::load(path))))?;
    let loaded = timeout(LOAD_MAX, loaded).await.or(Err(io::ErrorKind::TimedOut))?;
    let (mut directory, kinds) = loaded.map_err(io::Error::other)??;
    shared.state.lock().kinds = kinds;
    let shared = Arc::clone(shared);
    spawn_restarted_thread("history", move || write_until_closed(&mut directory, &shared))
}

fn write_until_closed(directory: &mut HistoryDirectory, shared: &WriterShared) {
    let mut is_failing = false;
    while let Some(is_last) = shared.next_write(is_failing) {
        let written = directory.write(|stored| stored.missing(&shared.state.lock().kinds));
        match &written {
            Ok(()) if is_failing => info!("the history is complete on disk again"),
            Err(error) if !is_failing => {
                warn!(%error, "the history cannot be written; it is kept in memory meanwhile");
            }
            _ => {}
        }
        is_failing = written.is_err();
        if is_last {
            break;
        }
        let pause = if is_failing { RETRY_PAUSE } else { WRITE_PAUSE };
        let goes_on = |state: &mut WriterState| {
            let is_same_flood = state.unwritten_kinds.is_subset(&state.last_written_kinds);
            !state.is_closed && (is_failing || is_same_flood)
        };
        shared.changed.wait_while_for(&mut shared.state.lock(), goes_on, pause);
    }
    directory.close();
    shared.ended.notify_one();
}

impl WriterShared {
    /// Waits until a write is due, and returns whether it is the last. `None` if the history is
    /// closed and complete on disk.
    fn next_write(&self, is_retry: bool) -> Option<bool> {
        let is_idle = |state: &mut WriterState| {
            !is_retry && state.unwritten_kinds.is_empty() && !state.is_closed
        };
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, is_idle);
        state.last_written_kinds = mem::take(&mut state.unwritten_kinds);
        let has_deferred = mem::take(&mut state.has_deferred) && state.is_used;
        let is_due = is_retry || !state.last_written_kinds.is_empty() || has_deferred;
        is_due.then_some(state.is_closed)
    }

    fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }
}

impl History for SledHistory {
    fn append(&self, kind: &'static str, record: Bytes, keep: usize) {
        self.append_deferred(kind, record, keep);
        let mut state = self.shared.state.lock();
        state.unwritten_kinds.insert(kind);
        state.is_used = true;
        self.shared.changed.notify_one();
    }

    fn append_deferred(&self, kind: &'static str, record: Bytes, keep: usize) {
        let mut state = self.shared.state.lock();
        state.kinds.entry(kind.to_owned()).or_default().append(record, keep);
        state.has_deferred = true;
    }

    fn newest(&self, kind: &'static str, limit: usize) -> Vec<HistoryRecord> {
        self.shared.state.lock().kinds.get(kind).map(|kind| kind.newest(limit)).unwrap_or_default()
    }
}

impl Drop for SledHistory {
    fn drop(&mut self) {
        self.shared.close();
    }
}
