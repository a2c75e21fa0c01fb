//! An in-memory disk that simulates power loss and failures.
//!
//! Written data is visible at once and durable after a sync, as with a page cache. A power loss
//! keeps, drops or garbles each sector of every unsynced write independently, and keeps any subset
//! of the name changes since the last sync of the directory. After a failed sync the data stays
//! visible, but later syncs do not make it durable, as on Linux.

mod state;

use std::{collections::VecDeque, io, sync::Arc};

use bytes::Bytes;
use mainstay_world::{Disk, DiskFuture, FileId, sleep};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

pub(crate) use state::{Call, Directory, InjectedError};

/// The disk of a directory, shared by its lanes and the test.
#[derive(Clone)]
pub(crate) struct FaultyDisk {
    shared: Arc<SharedDisk>,
}

struct SharedDisk {
    directory: Mutex<Directory>,
    died: Notify,
}

/// One lane: its calls run in order, and all wait behind a stalled one.
struct Lane {
    shared: Arc<SharedDisk>,
    /// Lanes from before a restart have no effect any more.
    run_process: u64,
    name: &'static str,
    stalled: Arc<Mutex<VecDeque<Job>>>,
}

type Job = Box<dyn FnOnce(&mut Directory) + Send>;

impl FaultyDisk {
    pub(crate) fn new(seed: u64) -> Self {
        let directory = Mutex::new(Directory::new(seed));
        Self { shared: Arc::new(SharedDisk { directory, died: Notify::new() }) }
    }

    pub(crate) fn directory(&self) -> MutexGuard<'_, Directory> {
        self.shared.directory.lock()
    }

    /// The lane named `log` or `side`, valid until the next restart.
    pub(crate) fn lane(&self, name: &'static str) -> Arc<dyn Disk> {
        let stalled = Arc::new(Mutex::new(VecDeque::new()));
        let mut directory = self.directory();
        directory.lanes.push((name, Arc::clone(&stalled)));
        Arc::new(Lane {
            shared: Arc::clone(&self.shared),
            run_process: directory.run_process,
            name,
            stalled,
        })
    }

    /// Returns when the disk has stopped.
    pub(crate) async fn died(&self) {
        loop {
            let died = self.shared.died.notified();
            if self.directory().is_dead() {
                return;
            }
            died.await;
        }
    }

    /// Lets stalled calls continue.
    pub(crate) fn release(&self) {
        let lanes = {
            let mut directory = self.directory();
            directory.stall_next_sync = None;
            directory.lanes.clone()
        };
        for (_name, stalled) in lanes {
            loop {
                let Some(job) = stalled.lock().pop_front() else { break };
                job(&mut self.directory());
            }
        }
    }
}

impl Lane {
    fn call<T: Send + 'static>(
        &self,
        call: Call,
        work: impl FnOnce(&mut Directory) -> io::Result<T> + Send + 'static,
    ) -> DiskFuture<T> {
        let mut directory = self.shared.directory.lock();
        if directory.run_process != self.run_process || directory.is_dead() {
            return Box::pin(std::future::pending());
        }
        let is_sync = matches!(call, Call::SyncData(_));
        let is_stalled = is_sync && directory.stall_next_sync == Some(self.name);
        if is_stalled || !self.stalled.lock().is_empty() {
            let (sender, outcome) = oneshot::channel();
            self.stalled.lock().push_back(Box::new(move |directory| {
                let _ = sender
                    .send(directory.call(call, work).unwrap_or(Err(io::ErrorKind::Other.into())));
            }));
            return Box::pin(async move { outcome.await.expect("stalled calls are kept") });
        }
        let latency = directory.latency();
        let outcome = directory.call(call, work);
        drop(directory);
        let Some(outcome) = outcome else {
            self.shared.died.notify_waiters();
            return Box::pin(std::future::pending());
        };
        Box::pin(async move {
            if let Some(latency) = latency {
                sleep(latency).await;
            }
            outcome
        })
    }
}

impl Disk for Lane {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.call(Call::Create(name.clone()), move |directory| directory.create(&name))
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        let name = name.to_owned();
        self.call(Call::Open(name.clone()), move |directory| directory.open(&name))
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.call(Call::Close, move |directory| directory.close(file))
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.call(Call::Write(file), move |directory| directory.write(file, offset, &data))
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.call(Call::Read(file), move |directory| directory.read(file, offset, len))
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.call(Call::Read(file), move |directory| directory.length(file))
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.call(Call::Allocate(file), move |directory| directory.allocate(file, len))
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.call(Call::SyncData(file), move |directory| directory.sync_data(file))
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.call(Call::SyncDirectory, Directory::sync_directory)
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        let (from, to) = (from.to_owned(), to.to_owned());
        self.call(Call::Rename(to.clone()), move |directory| directory.rename(&from, &to))
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        let name = name.to_owned();
        self.call(Call::Remove(name.clone()), move |directory| directory.remove(&name))
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.call(Call::List, |directory| Ok(directory.names()))
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        self.call(Call::FreeBytes, |directory| Ok(directory.free_bytes()))
    }
}
