//! The files that hold disk space for the log while its spare segment is smaller than a full one.
//!
//! Free space is no reserve, because another program can take it. So the space is allocated to a few
//! files, without writing to them. On a full disk, one of them after the other is renamed to become
//! the next segment. A start removes those that are left, which gives it room for its own segment.

use std::{io, sync::Arc};

use mainstay_world::Disk;

use crate::{
    disk::{SECTOR_LEN, record_file::TEMPORARY},
    options::SEGMENT_BYTES_MIN,
};

const PREFIX: &str = "reserve-";

/// The number of files that together are as large as a full segment.
const FILES_PER_SEGMENT: u64 = 8;

/// Whether this is the name of such a file, without its ending.
pub(crate) fn is_reserve_name(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(|number| number.parse::<u64>().is_ok())
}

fn file_name(number: u64) -> String {
    format!("{PREFIX}{number}{TEMPORARY}")
}

/// The files, which are numbered from 1 to `count`.
pub(crate) struct ReserveFiles {
    disk: Arc<dyn Disk>,
    file_bytes: u64,
    count: u64,
}

impl ReserveFiles {
    /// No files yet, for a log whose full segments have `segment_bytes`.
    pub(crate) fn new(disk: Arc<dyn Disk>, segment_bytes: u64) -> Self {
        let file_bytes = (segment_bytes / FILES_PER_SEGMENT).next_multiple_of(SECTOR_LEN as u64);
        Self { disk, file_bytes: file_bytes.max(SEGMENT_BYTES_MIN), count: 0 }
    }

    /// Creates or removes files until there are just enough to hold `bytes`. It creates none that
    /// would leave less than `free_bytes_min` on the disk.
    pub(crate) async fn hold(&mut self, bytes: u64, free_bytes_min: u64) -> io::Result<()> {
        let wanted = bytes.div_ceil(self.file_bytes);
        while self.count > wanted {
            self.remove_last().await;
        }
        while self.count < wanted {
            let free = self.disk.free_bytes().await.unwrap_or(u64::MAX);
            if free < free_bytes_min.saturating_add(self.file_bytes) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.count += 1;
            if let Err(error) = self.create_last().await {
                self.remove_last().await;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Gives up the space for a segment of at least `bytes_min`. Returns the name of a file that has
    /// all or a part of that space, and the length for the segment; `None` if too little is left.
    pub(crate) async fn take(&mut self, bytes_min: u64) -> Option<(String, u64)> {
        let needed = bytes_min.div_ceil(self.file_bytes).max(1);
        let left = self.count.checked_sub(needed)?;
        while self.count > left + 1 {
            self.remove_last().await;
        }
        self.count = left;
        Some((file_name(left + 1), needed * self.file_bytes))
    }

    async fn create_last(&self) -> io::Result<()> {
        let file = self.disk.create(&file_name(self.count)).await?;
        let reserved = self.disk.reserve(file, self.file_bytes).await;
        drop(self.disk.close(file));
        reserved
    }

    /// If the removal fails, the next start removes the file.
    async fn remove_last(&mut self) {
        drop(self.disk.remove(&file_name(self.count)).await);
        self.count -= 1;
    }
}
