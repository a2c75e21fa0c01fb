//! The state of a disk: files, directory entries and unsynced changes.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use mainstay_world::Rng;

use crate::simulated::disk::{
    damage::{DiskDamage, FilePlace},
    directory::{Directory, Inode},
    faults::{DiskFaults, take_failure},
    file::File,
};

/// Linux error numbers.
const EINTR: i32 = 4;
const EIO: i32 = 5;
const ENOMEM: i32 = 12;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;
const ENOSPC: i32 = 28;

/// Counters of a disk, for coverage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskCounters {
    /// Successful file syncs.
    pub syncs: u64,
    /// Failed syncs.
    pub failed_syncs: u64,
    /// Unsynced writes that were lost in a power loss.
    pub dropped_writes: u64,
    /// Unsynced writes that were torn by a power loss.
    pub torn_writes: u64,
    /// Unsynced directory changes that were lost in a power loss.
    pub lost_names: u64,
    /// Calls that failed because the disk was full.
    pub refused_for_space: u64,
    /// Failed reads and writes.
    pub failed_calls: u64,
    /// Calls that failed with a temporary error.
    pub transient_errors: u64,
}

/// The content of a disk at one moment, with what was not synced yet.
#[derive(Debug, Clone)]
pub struct DiskImage {
    files: BTreeMap<Inode, File>,
    names: Directory,
    used_bytes: u64,
    next_inode: Inode,
    next_number: u64,
}

impl DiskImage {
    /// The synced content of a file.
    #[must_use]
    pub fn synced_file(&self, name: &str) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(self.files.get(&self.names.find(name)?)?.durable()))
    }
}

/// The files and the directory of a disk, with their unsynced changes.
pub(super) struct DiskState {
    files: BTreeMap<Inode, File>,
    names: Directory,
    used_bytes: u64,
    /// The number of bytes written since the last sync started.
    unsynced_bytes: u64,
    /// A planted bug: temporary errors are reported as permanent ones.
    errors_are_permanent: bool,
    next_inode: Inode,
    next_number: u64,
    process: u64,
    faults: DiskFaults,
    rng: Rng,
    counters: DiskCounters,
}

impl DiskState {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            files: BTreeMap::new(),
            names: Directory::default(),
            used_bytes: 0,
            unsynced_bytes: 0,
            errors_are_permanent: false,
            next_inode: 1,
            next_number: 1,
            process: 0,
            faults: DiskFaults::default(),
            rng,
            counters: DiskCounters::default(),
        }
    }

    pub(super) const fn faults(&self) -> &DiskFaults {
        &self.faults
    }

    pub(super) const fn faults_mut(&mut self) -> &mut DiskFaults {
        &mut self.faults
    }

    pub(super) const fn counters(&self) -> DiskCounters {
        self.counters
    }

    pub(super) const fn make_errors_permanent(&mut self) {
        self.errors_are_permanent = true;
    }

    /// The process whose calls are accepted.
    pub(super) const fn process(&self) -> u64 {
        self.process
    }

    pub(super) fn kill(&mut self) {
        self.process += 1;
        self.forget_unreachable();
    }

    pub(super) fn lose_power(&mut self) -> [u64; 3] {
        self.process += 1;
        let mut losses = [0; 3];
        for file in self.files.values_mut() {
            let of_file = file.lose_power(&mut self.rng);
            losses[0] += of_file.dropped;
            losses[1] += of_file.torn;
        }
        losses[2] = self.names.lose_power(&mut self.rng);
        self.counters.dropped_writes += losses[0];
        self.counters.torn_writes += losses[1];
        self.counters.lost_names += losses[2];
        self.forget_unreachable();
        losses
    }

    pub(super) fn lose_everything(&mut self) {
        self.process += 1;
        self.files.clear();
        self.names = Directory::default();
        self.used_bytes = 0;
    }

    pub(super) fn image(&self) -> DiskImage {
        let Self { used_bytes, next_inode, next_number, .. } = *self;
        let (files, names) = (self.files.clone(), self.names.clone());
        DiskImage { files, names, used_bytes, next_inode, next_number }
    }

    pub(super) fn put_back(&mut self, image: DiskImage) {
        (self.files, self.names, self.used_bytes) = (image.files, image.names, image.used_bytes);
        self.next_inode = self.next_inode.max(image.next_inode);
        self.next_number = self.next_number.max(image.next_number);
        self.kill();
    }

    pub(super) fn flip_bit(&mut self) -> Option<FilePlace> {
        let candidates: Vec<(Inode, u64)> = self
            .names
            .inodes()
            .into_iter()
            .filter_map(|inode| Some((inode, self.files.get(&inode)?.durable_len())))
            .filter(|(_inode, len)| *len > 0)
            .collect();
        if candidates.is_empty() {
            return None;
        }
        let (inode, len) = *self.rng.pick(&candidates);
        let offset = self.rng.below(len);
        let bit = u8::try_from(self.rng.below(8)).unwrap_or(0);
        self.files.get_mut(&inode)?.flip_bit(offset, bit);
        Some(FilePlace { file: self.names.name_of(inode)?.to_owned(), offset })
    }

    pub(super) fn synced_files(&self, prefix: &str) -> Vec<(String, Bytes)> {
        let names = self.names.list().into_iter().filter(|name| name.starts_with(prefix));
        let with_content = |name: String| {
            let content = self.files.get(&self.names.find(&name)?)?.durable();
            Some((name, Bytes::copy_from_slice(content)))
        };
        names.filter_map(with_content).collect()
    }

    pub(super) fn random_place(&mut self, prefix: &str) -> Option<FilePlace> {
        let files = self.synced_files(prefix);
        let mut places = Vec::new();
        for (name, content) in &files {
            let used = (0_u64..).zip(content.iter()).filter(|(_offset, byte)| **byte != 0);
            places.extend(used.map(|(offset, _byte)| (name, offset)));
        }
        let (file, offset) = (!places.is_empty()).then(|| *self.rng.pick(&places))?;
        Some(FilePlace { file: file.clone(), offset })
    }

    pub(super) fn damage(&mut self, damage: DiskDamage, place: &FilePlace) {
        if let Some(inode) = self.names.find(&place.file)
            && let Some(file) = self.files.get_mut(&inode)
        {
            file.damage(damage, place.offset, &mut self.rng);
        }
    }

    pub(super) fn replace(&mut self, name: &str, content: Option<&[u8]>) {
        let Some(file) = self.names.find(name).and_then(|inode| self.files.get_mut(&inode)) else {
            return;
        };
        let len = content.map_or(0, <[u8]>::len) as u64;
        self.used_bytes = self.used_bytes.saturating_sub(file.len()) + len;
        match content {
            Some(content) => file.overwrite(content),
            None => self.names.delete(name),
        }
    }

    pub(super) fn create(&mut self, name: &str) -> io::Result<Inode> {
        self.take_descriptor()?;
        if self.names.find(name).is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.files.insert(inode, File::default());
        let number = self.number();
        self.names.link(number, name, inode);
        Ok(inode)
    }

    pub(super) fn open(&mut self, name: &str) -> io::Result<Inode> {
        self.take_descriptor()?;
        self.find(name)
    }

    fn find(&self, name: &str) -> io::Result<Inode> {
        self.names.find(name).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn take_descriptor(&mut self) -> io::Result<()> {
        if self.faults.refuses_files {
            return Err(self.transient_error(&[EMFILE, ENFILE, ENOMEM]));
        }
        Ok(())
    }

    fn transient_error(&mut self, numbers: &[i32]) -> io::Error {
        self.counters.transient_errors += 1;
        let number = *self.rng.pick(numbers);
        io::Error::from_raw_os_error(if self.errors_are_permanent { EIO } else { number })
    }

    pub(super) fn write(&mut self, inode: Inode, offset: u64, data: Bytes) -> io::Result<()> {
        if take_failure(&mut self.faults.failing_writes) {
            self.counters.failed_calls += 1;
            // A failed write may have written a part of the data.
            let part = self.rng.index(data.len() + 1);
            self.put(inode, offset, data.slice(..part))?;
            return Err(io::Error::from_raw_os_error(EIO));
        }
        if take_failure(&mut self.faults.transient_failures) {
            let part = self.rng.index(data.len() + 1);
            self.put(inode, offset, data.slice(..part))?;
            return Err(self.transient_error(&[ENOMEM, EINTR, ENOSPC]));
        }
        self.put(inode, offset, data)
    }

    fn put(&mut self, inode: Inode, offset: u64, data: Bytes) -> io::Result<()> {
        self.take_space(inode, offset + data.len() as u64)?;
        let number = self.number();
        self.unsynced_bytes += data.len() as u64;
        self.file(inode)?.write(number, offset, data);
        Ok(())
    }

    pub(super) fn allocate(&mut self, inode: Inode, len: u64) -> io::Result<()> {
        self.take_space(inode, len)?;
        let number = self.number();
        self.file(inode)?.extend_with_zeros(number, len);
        Ok(())
    }

    pub(super) fn read(&mut self, inode: Inode, offset: u64, len: usize) -> io::Result<Bytes> {
        if take_failure(&mut self.faults.failing_reads)
            || self.file(inode)?.is_unreadable(offset, len)
        {
            self.counters.failed_calls += 1;
            return Err(io::Error::from_raw_os_error(EIO));
        }
        Ok(self.file(inode)?.read(offset, len))
    }

    pub(super) fn len(&mut self, inode: Inode) -> io::Result<u64> {
        Ok(self.file(inode)?.len())
    }

    /// The number of the last change that a sync started now will cover.
    pub(super) const fn newest_number(&self) -> u64 {
        self.next_number - 1
    }

    pub(super) fn sync_duration(&mut self) -> std::time::Duration {
        let written = std::mem::take(&mut self.unsynced_bytes);
        self.faults.sync_duration(written, &mut self.rng)
    }

    pub(super) fn finish_sync(&mut self, inode: Inode, number: u64) -> io::Result<()> {
        if take_failure(&mut self.faults.failing_syncs) {
            self.fail_sync(inode, number);
            return Err(io::Error::from_raw_os_error(EIO));
        }
        if take_failure(&mut self.faults.transient_failures) {
            self.fail_sync(inode, number);
            return Err(self.transient_error(&[ENOMEM, EINTR]));
        }
        self.counters.syncs += 1;
        self.file(inode)?.sync(number);
        Ok(())
    }

    fn fail_sync(&mut self, inode: Inode, number: u64) {
        self.counters.failed_syncs += 1;
        let Self { files, rng, .. } = self;
        if let Some(file) = files.get_mut(&inode) {
            file.fail_sync(number, rng);
        }
    }

    pub(super) fn finish_directory_sync(&mut self, number: u64) {
        self.names.sync(number);
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let number = self.number();
        if self.names.rename(number, from, to) {
            Ok(())
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        let number = self.number();
        let inode = self.find(name)?;
        self.names.remove(number, name);
        self.used_bytes = self.used_bytes.saturating_sub(self.file(inode)?.len());
        Ok(())
    }

    pub(super) fn list(&mut self) -> io::Result<Vec<String>> {
        self.take_descriptor()?;
        Ok(self.names.list())
    }

    pub(super) const fn free_bytes(&self) -> u64 {
        self.faults.capacity_bytes.saturating_sub(self.used_bytes)
    }

    pub(super) const fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    fn take_space(&mut self, inode: Inode, end: u64) -> io::Result<()> {
        let len = self.file(inode)?.len();
        let more = end.saturating_sub(len);
        if more > self.free_bytes() {
            self.counters.refused_for_space += 1;
            return Err(io::Error::from_raw_os_error(ENOSPC));
        }
        self.used_bytes += more;
        Ok(())
    }

    fn file(&mut self, inode: Inode) -> io::Result<&mut File> {
        self.files.get_mut(&inode).ok_or_else(|| io::Error::other("the file is gone"))
    }

    const fn number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        number
    }

    /// Drops files without a directory entry. No process has them open at this time.
    fn forget_unreachable(&mut self) {
        let Self { files, names, .. } = self;
        files.retain(|inode, _file| names.refer_to(*inode));
        let shown: Vec<_> = names.inodes();
        self.used_bytes = shown.iter().filter_map(|inode| files.get(inode)).map(File::len).sum();
    }
}
