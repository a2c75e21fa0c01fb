//! Helpers on top of a [`mainstay_world::Disk`]: retries, files that are replaced atomically, and
//! the probe of an idle disk.

pub(crate) mod probe;
pub(crate) mod record_file;
pub(crate) mod retrying_disk;
