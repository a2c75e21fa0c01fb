//! Helpers on top of a [`mainstay_world::Disk`]: retries, files that are replaced atomically, and
//! the probe of an idle disk.

pub(crate) mod lenient_read;
pub(crate) mod probe;
pub(crate) mod record_file;
pub(crate) mod retrying_disk;

use std::{io, sync::Arc};

use mainstay_world::{Buggify, Disk, planted};

/// The unit that a disk writes atomically, in bytes; every frame starts at a multiple of it.
pub(crate) const SECTOR_LEN: usize = 512;

/// Makes the names of created and renamed files durable.
pub(crate) async fn sync_directory(buggify: &Buggify, disk: &Arc<dyn Disk>) -> io::Result<()> {
    planted!(buggify, SkipDirSync, return Ok(()));
    disk.sync_directory().await
}
