//! The connection of a process to its disk. Calls are executed in order.
//!
//! A call that takes no simulated time is executed immediately, unless an earlier one is still
//! waiting. All others go through a task, which executes them one after the other even if the
//! caller has stopped waiting.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mainstay_world::{self as world, Disk, DiskFuture, FileId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};

use crate::simulated::disk::{SharedDisk, directory::Inode, state::DiskState};

/// The connection of one process.
pub(super) struct DiskHandle {
    jobs: mpsc::UnboundedSender<QueuedDiskCall>,
    state: Arc<DiskHandleState>,
}

struct DiskHandleState {
    shared: Arc<SharedDisk>,
    process: u64,
    open: Mutex<BTreeMap<FileId, Inode>>,
    next_file: AtomicU64,
    waiting: AtomicU64,
}

/// A queued call.
struct QueuedDiskCall {
    /// The file or directory to sync before `work` is executed.
    sync: Option<FsyncTarget>,
    work: Work,
}

#[derive(Debug, Clone, Copy)]
enum FsyncTarget {
    File(FileId),
    Directory,
}

type Work = Box<dyn FnOnce(&DiskHandleState, io::Result<()>) + Send>;

impl DiskHandle {
    pub(super) fn start(shared: Arc<SharedDisk>) -> Self {
        let process = shared.disk_state.lock().process();
        let state = Arc::new(DiskHandleState {
            shared,
            process,
            open: Mutex::default(),
            next_file: AtomicU64::new(1),
            waiting: AtomicU64::new(0),
        });
        let (jobs, queue) = mpsc::unbounded_channel();
        world::spawn(serve(Arc::clone(&state), queue));
        Self { jobs, state }
    }

    /// Executes `work` immediately if no earlier call is waiting; otherwise it is queued.
    fn submit<T: Send + 'static>(
        &self,
        work: impl FnOnce(&DiskHandleState) -> io::Result<T> + Send + 'static,
    ) -> DiskFuture<T> {
        if self.state.waiting.load(Ordering::Relaxed) == 0 {
            return Box::pin(std::future::ready(
                self.state.alive().and_then(|()| work(&self.state)),
            ));
        }
        self.queue(None, move |state, _synced| work(state))
    }

    fn sync(&self, what: FsyncTarget) -> DiskFuture<()> {
        self.queue(Some(what), |_state, synced| synced)
    }

    fn queue<T: Send + 'static>(
        &self,
        sync: Option<FsyncTarget>,
        work: impl FnOnce(&DiskHandleState, io::Result<()>) -> io::Result<T> + Send + 'static,
    ) -> DiskFuture<T> {
        let (reply, outcome) = oneshot::channel();
        let work: Work = Box::new(move |state, synced| {
            // The work is done even if the caller has stopped waiting.
            let _ = reply.send(work(state, synced));
        });
        self.state.waiting.fetch_add(1, Ordering::Relaxed);
        let sent = self.jobs.send(QueuedDiskCall { sync, work });
        Box::pin(async move {
            sent.map_err(|_closed| gone())?;
            outcome.await.map_err(|_closed| gone())?
        })
    }
}

/// Executes the queued calls.
async fn serve(state: Arc<DiskHandleState>, mut queue: mpsc::UnboundedReceiver<QueuedDiskCall>) {
    while let Some(job) = queue.recv().await {
        let synced = match job.sync {
            Some(what) => state.sync(what).await,
            None => Ok(()),
        };
        state.waiting.fetch_sub(1, Ordering::Relaxed);
        let outcome = state.alive().and(synced);
        (job.work)(&state, outcome);
    }
}

impl DiskHandleState {
    /// Returns an error if the process has ended.
    fn alive(&self) -> io::Result<()> {
        if self.shared.disk_state.lock().process() == self.process { Ok(()) } else { Err(gone()) }
    }

    async fn sync(&self, what: FsyncTarget) -> io::Result<()> {
        self.alive()?;
        let inode = match what {
            FsyncTarget::File(file) => Some(self.inode(file)?),
            FsyncTarget::Directory => None,
        };
        let (number, duration) = {
            let mut disk_state = self.shared.disk_state.lock();
            (disk_state.newest_number(), disk_state.sync_duration())
        };
        if !duration.is_zero() {
            tokio::time::sleep(duration).await;
        }
        loop {
            let woken = self.shared.unstalled.notified();
            if !self.shared.disk_state.lock().faults().stalled {
                break;
            }
            woken.await;
        }
        self.alive()?;
        let synced = match inode {
            Some(inode) => self.shared.disk_state.lock().finish_sync(inode, number),
            None => {
                self.shared.disk_state.lock().finish_directory_sync(number);
                Ok(())
            }
        };
        self.trace("sync", &[inode.unwrap_or(0), number, u64::from(synced.is_ok())], &[]);
        synced
    }

    fn read_now(&self, file: FileId, offset: u64, len: usize) -> io::Result<Bytes> {
        self.alive()?;
        let inode = self.inode(file)?;
        self.disk_state().read(inode, offset, len)
    }

    fn inode(&self, file: FileId) -> io::Result<Inode> {
        self.open.lock().get(&file).copied().ok_or_else(|| io::Error::other("the file is closed"))
    }

    fn new_file_id(&self, inode: Inode) -> FileId {
        let file = FileId(self.next_file.fetch_add(1, Ordering::Relaxed));
        self.open.lock().insert(file, inode);
        file
    }

    fn disk_state(&self) -> MutexGuard<'_, DiskState> {
        self.shared.disk_state.lock()
    }

    fn trace(&self, kind: &'static str, numbers: &[u64], bytes: &[u8]) {
        self.shared.trace.record(kind, self.shared.node, numbers, bytes);
    }
}

impl Disk for DiskHandle {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.submit(move |state| {
            state.trace("create", &[], name.as_bytes());
            let inode = state.disk_state().create(&name)?;
            Ok(state.new_file_id(inode))
        })
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.submit(move |state| {
            let inode = state.disk_state().open(&name)?;
            Ok(state.new_file_id(inode))
        })
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.submit(move |state| {
            state.open.lock().remove(&file);
            Ok(())
        })
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.submit(move |state| {
            let inode = state.inode(file)?;
            state.trace("write", &[inode, offset], &data);
            state.disk_state().write(inode, offset, data)
        })
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.submit(move |state| {
            let inode = state.inode(file)?;
            state.disk_state().read(inode, offset, len)
        })
    }

    /// It takes a millisecond, so that the store can change while a value is loaded.
    fn read_unordered(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        let state = Arc::clone(&self.state);
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            state.read_now(file, offset, len)
        })
    }

    /// The page cache has every other sector.
    fn read_cached(&self, file: FileId, offset: u64, len: usize) -> Option<Bytes> {
        let is_cached = (offset / 512).is_multiple_of(2);
        is_cached
            .then(|| self.state.read_now(file, offset, len).ok())
            .flatten()
            .filter(|read| read.len() == len)
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.submit(move |state| {
            let inode = state.inode(file)?;
            state.disk_state().len(inode)
        })
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.submit(move |state| {
            let inode = state.inode(file)?;
            state.trace("allocate", &[inode, len], &[]);
            state.disk_state().allocate(inode, len)
        })
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.sync(FsyncTarget::File(file))
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.sync(FsyncTarget::Directory)
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.submit(move |state| {
            state.trace("rename", &[], to.as_bytes());
            state.disk_state().rename(&from, &to)
        })
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        let name = name.to_owned();
        self.submit(move |state| {
            state.trace("remove", &[], name.as_bytes());
            state.disk_state().remove(&name)
        })
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.submit(|state| state.disk_state().list())
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        self.submit(|state| Ok(state.disk_state().free_bytes()))
    }
}

fn gone() -> io::Error {
    io::Error::other("the process that used this disk has ended")
}
