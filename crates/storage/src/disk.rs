//! Helpers on top of a [`mainstay_world::Disk`]: retries, files that are replaced atomically, and
//! the probe of an idle disk.

pub(crate) mod lenient_read;
pub(crate) mod probe;
pub(crate) mod record_file;
pub(crate) mod retrying_disk;

use std::{fmt, io, sync::Arc};

use mainstay_world::{Buggify, Disk, FileId, planted};

/// The unit that a disk writes atomically, in bytes; every frame starts at a multiple of it.
pub(crate) const SECTOR_LEN: usize = 512;

/// Makes the names of created and renamed files durable.
pub(crate) async fn sync_directory(buggify: &Buggify, disk: &Arc<dyn Disk>) -> io::Result<()> {
    planted!(buggify, SkipDirSync, return Ok(()));
    disk.sync_directory().await
}

/// An open file, which is closed when this is dropped.
pub(crate) struct OpenFile {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) id: FileId,
}

impl OpenFile {
    /// Opens a file for reads from the device.
    pub(crate) async fn uncached(disk: &Arc<dyn Disk>, name: &str) -> io::Result<Self> {
        let id = disk.open(name).await?;
        disk.bypass_cache(id);
        Ok(Self { disk: Arc::clone(disk), id })
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        drop(self.disk.close(self.id));
    }
}

impl fmt::Debug for OpenFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("OpenFile").field(&self.id).finish()
    }
}
