//! A disk in memory without faults, for the files of a data directory.

use std::{
    collections::BTreeMap,
    future::ready,
    io,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use mainstay_world::{Disk, DiskFuture, FileId};

/// The contents of files by their names.
pub(crate) type Files = BTreeMap<String, Vec<u8>>;

pub(crate) struct MemoryDisk(Mutex<State>);

struct State {
    /// The position of each file in `contents`, which is also its id.
    names: BTreeMap<String, usize>,
    contents: Vec<Vec<u8>>,
}

impl MemoryDisk {
    pub(crate) fn with(files: Files) -> Arc<Self> {
        let names = files.keys().cloned().zip(0..).collect();
        Arc::new(Self(Mutex::new(State { names, contents: files.into_values().collect() })))
    }

    pub(crate) fn files(&self) -> Files {
        let state = self.0.lock().expect("a panic ends the program");
        state.names.iter().map(|(name, at)| (name.clone(), state.contents[*at].clone())).collect()
    }

    /// Runs an operation, for which `None` means that the file does not exist.
    fn run<T: Send + 'static>(&self, run: impl FnOnce(&mut State) -> Option<T>) -> DiskFuture<T> {
        let done = run(&mut self.0.lock().expect("a panic ends the program"));
        Box::pin(ready(done.ok_or_else(|| io::ErrorKind::NotFound.into())))
    }

    fn on<T: Send + 'static>(
        &self,
        file: FileId,
        run: impl FnOnce(&mut Vec<u8>) -> T,
    ) -> DiskFuture<T> {
        self.run(|state| state.contents.get_mut(file.0 as usize).map(run))
    }
}

impl Disk for MemoryDisk {
    fn create(&self, name: &str) -> DiskFuture<FileId> {
        self.run(|state| {
            state.names.insert(name.to_owned(), state.contents.len());
            state.contents.push(Vec::new());
            Some(FileId(state.contents.len() as u64 - 1))
        })
    }

    fn open(&self, name: &str) -> DiskFuture<FileId> {
        self.run(|state| state.names.get(name).map(|at| FileId(*at as u64)))
    }

    fn close(&self, file: FileId) -> DiskFuture<()> {
        self.on(file, |_content| ())
    }

    fn write_at(&self, file: FileId, offset: u64, data: Bytes) -> DiskFuture<()> {
        self.on(file, |content| {
            let (start, end) = (offset as usize, offset as usize + data.len());
            content.resize(content.len().max(end), 0);
            content[start..end].copy_from_slice(&data);
        })
    }

    fn read_at(&self, file: FileId, offset: u64, len: usize) -> DiskFuture<Bytes> {
        self.on(file, |content| {
            let rest = content.get(offset as usize..).unwrap_or_default();
            Bytes::copy_from_slice(&rest[..len.min(rest.len())])
        })
    }

    fn length(&self, file: FileId) -> DiskFuture<u64> {
        self.on(file, |content| content.len() as u64)
    }

    fn allocate(&self, file: FileId, len: u64) -> DiskFuture<()> {
        self.on(file, |content| content.resize(content.len().max(len as usize), 0))
    }

    fn sync_data(&self, file: FileId) -> DiskFuture<()> {
        self.on(file, |_content| ())
    }

    fn sync_directory(&self) -> DiskFuture<()> {
        self.run(|_state| Some(()))
    }

    fn rename(&self, from: &str, to: &str) -> DiskFuture<()> {
        self.run(|state| {
            let at = state.names.remove(from)?;
            state.names.insert(to.to_owned(), at);
            Some(())
        })
    }

    fn remove(&self, name: &str) -> DiskFuture<()> {
        self.run(|state| state.names.remove(name).map(drop))
    }

    fn list(&self) -> DiskFuture<Vec<String>> {
        self.run(|state| Some(state.names.keys().cloned().collect()))
    }

    fn free_bytes(&self) -> DiskFuture<u64> {
        self.run(|_state| Some(1 << 40))
    }
}
