//! Helpers on top of a [`mainstay_world::Disk`]: retries, files that are replaced atomically, and
//! the probe of an idle disk.

pub(crate) mod lenient_read;
pub(crate) mod probe;
pub(crate) mod record_file;
pub(crate) mod retrying_disk;

/// The unit that a disk writes atomically, in bytes; every frame starts at a multiple of it.
pub(crate) const SECTOR_LEN: usize = 512;
